package simulation

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/redlock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// A map world puts the servers of a quorum and its processes at a few sites, so
// each process has near and distant servers. At most a minority has a fault. On
// top of the usual invariants:
//
//   - no call fails, unless its lock or its refusal depends on a lost server;
//   - the work never stands still for long, unless a holder needs a lost server;
//   - while all servers are well, every process gets its turn, and nothing is logged.

// A workload is what the processes of a map world do.
type workload string

const (
	exclusiveWork workload = "writers"  // wait for one name
	readWriteWork workload = "readers"  // likewise, two in three as readers
	setWork       workload = "pairs"    // wait for two of three names
	tryWork       workload = "tries"    // try one name again and again
	standbyWork   workload = "leader"   // share a scheduled job and an election
	arrivalWork   workload = "arrivals" // wait for one name with deadlines, near a majority
	linkWork      workload = "links"    // wait for one name over broken links; see links_test.go
)

// A siteMap says where the servers are, and how far apart the sites.
type siteMap struct {
	RoundTrips [][]time.Duration // by site and site
	Servers    []int             // the site of each
	Work       workload
	Jitter     time.Duration // the most that a host adds to each write
}

func (p *plan) siteMap(r rng) {
	p.deploy(r, quorum)
	if r.chance(0.3) {
		p.Clocks = append(p.Clocks, clockPlan{r.upTo(time.Minute), 1}, clockPlan{r.upTo(time.Minute), 1})
	}
	if newRNG(p.Seed, "slow minority").chance(0.1) {
		p.slowMinority(r)
		return
	}
	if newRNG(p.Seed, "lost links").chance(0.15) {
		p.brokenLinks(r)
		return
	}
	sites := 2 + r.IntN(3)
	p.Map = &siteMap{Work: pick(r, exclusiveWork, readWriteWork, readWriteWork, setWork, tryWork, standbyWork)}
	for a := range sites {
		p.Map.RoundTrips = append(p.Map.RoundTrips, make([]time.Duration, sites))
		p.Map.RoundTrips[a][a] = time.Millisecond
		for b := range a {
			d := r.between(10*time.Millisecond, 300*time.Millisecond)
			p.Map.RoundTrips[a][b], p.Map.RoundTrips[b][a], p.Latency = d, d, max(p.Latency, d/2)
		}
	}
	for range p.Clocks {
		p.Map.Servers = append(p.Map.Servers, r.IntN(sites))
	}

	// The default node timeout, a tenth of this TTL, covers the longest round trip.
	q := processPlan{Workers: 2, TTL: r.between(max(2*time.Second, 15*p.roundTrip()), 30*time.Second)}
	q.Hold = r.between(100*time.Millisecond, time.Second)
	q.Pause, p.Length = pick(r, 0, q.Hold), 3*p.standstill()+10*q.Hold
	switch p.Map.Work {
	case readWriteWork:
		p.Modes = []mode{{}, {Shared: true}, {Shared: true}}
	case setWork:
		p.Names = 3
	case tryWork:
		q.Pause = q.Hold
	case standbyWork:
		period := (2 * p.standstill()).Truncate(time.Millisecond)
		p.Names, p.Length, q.Workers, q.Pause, q.Hold = 2, 5*period, 1, period, period/4
	}
	p.addProcesses(r, 2+r.IntN(3), q)
	for i := range p.Processes {
		p.Processes[i].Site, p.Processes[i].Start = r.IntN(sites), time.Millisecond+r.upTo(q.Hold)
	}

	kind := pick(r, "", faultOldKey, faultOldKey, faultRefuse, faultPartition)
	if kind == "" {
		return
	}
	for _, server := range r.Perm(len(p.Clocks))[:1+r.IntN(len(p.Clocks)/2)] {
		f := fault{Kind: kind, Length: p.Length, Process: all, Server: server}
		if kind != faultOldKey {
			f.Start = r.upTo(p.Length / 2)
		}
		p.Faults = append(p.Faults, f)
	}
}

// slowMinority puts a bare majority and all processes into neighboring sites, and
// the other servers far away. The load would fit easily without those.
func (p *plan) slowMinority(r rng) {
	const ms = time.Millisecond
	near, far := r.between(ms, 3*ms), r.between(100*ms, 400*ms)
	p.Map = &siteMap{Work: arrivalWork, Jitter: r.upTo(ms), RoundTrips: [][]time.Duration{{ms, near, far}, {near, ms, far}, {far, far, ms}}}
	for _, i := range r.Perm(len(p.Clocks)) {
		if i <= len(p.Clocks)/2 {
			p.Map.Servers = append(p.Map.Servers, i%2)
		} else {
			p.Map.Servers = append(p.Map.Servers, 2)
		}
	}
	p.Latency, p.Length = far/2, 6*time.Second
	processes, interval := 2+r.IntN(3), r.between(25*ms, 40*ms)
	p.addProcesses(r, processes, processPlan{
		Workers: 1, TTL: 30 * time.Second, Hold: 5 * ms, Timeout: time.Second, Pause: time.Duration(processes) * interval,
	})
	for i := range p.Processes {
		p.Processes[i].Site = r.IntN(2)
	}
}

// standstill returns how long a map world may be without a section. That allows
// for connecting and subscribing, and for two servers that freeze.
func (p *plan) standstill() time.Duration { return 2*time.Second + 12*p.roundTrip() }

// lost reports whether a server of a map world has died or frozen by now.
func (w *world) lost(server int) bool {
	return slices.ContainsFunc(w.plan.Faults, func(f fault) bool {
		return f.Kind != faultOldKey && f.Server == server && f.Start <= w.age()
	})
}

// allWell reports whether a map world has lost no server so far.
func (w *world) allWell() bool {
	return !slices.ContainsFunc(w.servers, func(s *redisServer) bool { return w.lost(s.id) })
}

// plantOldKeys gives s what a missed release of each name leaves behind.
func (s *redisServer) plantOldKeys(lease time.Duration) {
	i := s.lock()
	defer i.running.Unlock()
	for n := range s.plan.Names {
		token, now := uuid.NewString(), s.clock.now()
		i.restore(lockPrefix+nameOf(n), entry{text: token, until: now.Add(lease)})
		i.restore(companionKey(nameOf(n), ":fence"), entry{text: fmt.Sprint(now.UnixMicro()), until: now.Add(lease)})
	}
	s.checker.restarted(s, i.readAll())
}

func (w *worker) runOnMap() {
	p := &w.world.plan
	switch p.Map.Work {
	case standbyWork:
		w.runStandby()
		return
	case arrivalWork:
		w.runArrivalsOnMap()
		return
	case linkWork:
		w.runOnLinks()
		return
	}
	for sleep(w.ctx, w.rng.upTo(w.plan.Pause)) {
		r, length := w.newRequest(w.plan.TTL), w.rng.upTo(w.plan.Hold)
		if r.try = p.Map.Work == tryWork; p.Map.Work == setWork {
			r.names = append(r.names, w.randomName())
		}
		if w.rng.chance(0.02) {
			length = r.ttl / 2 // long enough for a renewal
		}
		voters := make(votersByToken)
		err := w.withLock(w.ctx, r, func(ctx context.Context) {
			w.checker.addVoters(voters, w)
			sleep(ctx, length)
			w.checker.addVoters(voters, w)
		})
		switch {
		case err == nil, w.ctx.Err() != nil, w.checker.neededLostServer(voters):
		case r.try && len(voters) == 0 && (errors.Is(err, redislock.ErrNotAcquired) || w.world.lostServerDecides(err)):
		default:
			w.checker.report(r.names[0], "%s fails although a majority is well: %v", w.id, err)
		}
	}
}

// runArrivalsOnMap starts calls at a fixed mean rate. Each must meet its deadline.
func (w *worker) runArrivalsOnMap() {
	var calls sync.WaitGroup
	defer calls.Wait()
	for sleep(w.ctx, scale(w.plan.Pause, w.rng.ExpFloat64())) {
		r := w.newRequest(w.plan.TTL)
		calls.Go(func() {
			ctx, cancel := sibling.WithTimeout(w.ctx, w.plan.Timeout)
			defer cancel()
			err := w.withLock(ctx, r, func(ctx context.Context) { sleep(ctx, w.plan.Hold) })
			if err != nil && w.ctx.Err() == nil {
				w.checker.report(r.names[0], "%s fails although a majority is near: %v", w.id, err)
			}
		})
	}
}

// votersByToken has the servers on which the locks of one call were seen.
type votersByToken map[string]map[int]bool

// addVoters adds the servers that hold each of w's locks now.
func (c *checker) addVoters(voters votersByToken, w *worker) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.records {
		for _, h := range r.working {
			if token := h.lock.Token(); h.by == w {
				servers := r.voters(token)
				maps.Copy(servers, voters[token])
				voters[token] = servers
			}
		}
	}
}

// neededLostServer reports whether the majority of any lock included a lost server.
// A vote for an earlier attempt does not count if a late handback has returned it.
func (c *checker) neededLostServer(voters votersByToken) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	for token, servers := range voters {
		maps.DeleteFunc(servers, func(server int, _ bool) bool { return c.token(token).handedBack[server] })
		if c.world.lostMajority(servers) {
			return true
		}
	}
	return false
}

// voters returns the servers on which token has the lock.
func (r *record) voters(token string) map[int]bool {
	servers := make(map[int]bool)
	for i, n := range r.nodes {
		if findGrant(n.live(), token) != nil {
			servers[i] = true
		}
	}
	return servers
}

// lostMajority reports whether voters need a lost server for their majority.
func (w *world) lostMajority(voters map[int]bool) bool {
	left := 0
	for server := range voters {
		if !w.lost(server) {
			left++
		}
	}
	return left < len(voters) && left <= len(w.servers)/2
}

// lostServerDecides reports whether a try failed because the servers that are left
// disagree. They cannot tell a holder, or a rival's vote, from an old key.
func (w *world) lostServerDecides(err error) bool {
	var tie *redlock.Error
	return errors.As(err, &tie) && tie.Heard() && !w.allWell()
}

// stranded reports whether r's holder has a bare majority that has lost a server.
// It can neither renew nor release, so the name may stay taken for its lease.
func (w *world) stranded(r *record) bool {
	for _, n := range r.nodes {
		for _, g := range slices.Clone(n.live()) {
			if voters := r.voters(g.token); len(voters) > len(w.servers)/2 && w.lostMajority(voters) {
				return true
			}
		}
	}
	return false
}

// watchMap checks that the sections of a map world keep coming.
func (w *world) watchMap() {
	c, moved, limit := w.checker, time.Now(), w.plan.standstill()
	if w.plan.Map.Work == setWork {
		// A set waits for its names in turn, and may give one back meanwhile.
		limit = max(limit, 6*time.Second)
	}
	for w.plan.Map.Work != standbyWork && sleep(w.ctx, 50*time.Millisecond) {
		c.mu.Lock()
		for _, r := range c.records {
			moved = latest(append(slices.Collect(maps.Values(r.lastTurn)), moved)...)
			if len(r.working) > 0 || w.stranded(r) {
				moved = time.Now()
			}
		}
		if d := time.Since(moved); d > limit {
			c.fail(c.record(nameOf(0)), "nobody has been served for %s", d)
		}
		c.mu.Unlock()
	}
}

// watchTurns checks each process's longest wait while all servers are well. The
// limit allows one section and one handoff for each other process.
func (w *world) watchTurns() {
	p, c := &w.plan, w.checker
	if p.Map.Work != exclusiveWork && p.Map.Work != readWriteWork {
		return // tries and sets have no turns, and arrivals have deadlines
	}
	const step = 50 * time.Millisecond
	section := p.Processes[0].Hold
	limit := p.standstill() + time.Duration(len(p.Processes)-1)*(section+3*p.roundTrip())
	waited := make(map[*process]time.Duration)
	for sleep(w.ctx, step) && w.allWell() {
		c.mu.Lock()
		r := c.record(nameOf(0))
		overlong := slices.ContainsFunc(r.working, func(h *hold) bool { return time.Since(h.acquired) > section })
		for _, q := range w.processes {
			if time.Since(r.lastTurn[q]) <= step {
				waited[q] = 0
			} else if !overlong {
				waited[q] += step
			}
			if waited[q] > limit {
				c.fail(r, "%s has had no turn for %s", q.id, waited[q])
			}
		}
		c.mu.Unlock()
	}
}

// A mapLog is a process's log handler in a map world.
type mapLog struct {
	slog.Handler // for the methods that the library does not call
	*process
}

func (mapLog) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelWarn }

func (l mapLog) Handle(_ context.Context, r slog.Record) error {
	line := r.Message
	for a := range r.Attrs {
		line += " " + a.String()
	}
	if l.checker.log(nameOf(0), l.id, "logs", "", line); l.world.allWell() && l.ctx.Err() == nil {
		l.checker.report(nameOf(0), "%s logs although all servers are well: %s", l.id, line)
	}
	return nil
}

// TestMaps runs the same few maps every time, since TestSimulation meets few. In
// map 390 a set ties, in map 10 the nodes disagree on whose turn it is, and map
// 525 has a slow minority.
func TestMaps(t *testing.T) {
	redisserver.SkipIfShort(t)
	requireSeedsPass(t, string(mapWorld), 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 390, 525)
}

// requireSeedsPass runs a world with the given tag for each seed.
func requireSeedsPass(t *testing.T, tag string, seeds ...uint64) {
	s := settings{tags: []string{tag}}
	for _, seed := range seeds {
		p := s.plan(t, seed)
		if r := simulate(t, p); len(r.violations) > 0 {
			t.Errorf("seed %d %v: %s\n%s", p.Seed, p.tags(), r.violations[0], toJSON(t, p))
		}
	}
}

// TestChosenMaps runs layouts that are common in practice, but rare among the seeds.
func TestChosenMaps(t *testing.T) {
	redisserver.SkipIfShort(t)
	const ms = time.Millisecond
	twoSites := func(d time.Duration) [][]time.Duration { return [][]time.Duration{{ms, d}, {d, ms}} }
	reader := processPlan{Hold: time.Second, Modes: []mode{{Shared: true}}}
	mixed := []mode{{}, {Shared: true}, {Shared: true}}
	service := processPlan{Hold: 5 * ms, Pause: 84 * ms, Timeout: time.Second}
	for name, p := range map[string]plan{
		"distant process": {
			Map:       &siteMap{RoundTrips: twoSites(280 * ms), Servers: []int{0, 0, 1}, Work: exclusiveWork},
			Processes: []processPlan{{Hold: 2 * time.Second}, {Hold: 2 * time.Second}, {Hold: 2 * time.Second, Site: 1}},
			Length:    time.Minute,
		},
		"distant writer": {
			Map:       &siteMap{RoundTrips: twoSites(200 * ms), Servers: []int{0, 0, 0}, Work: readWriteWork},
			Processes: []processPlan{reader, reader, {Hold: time.Second, Site: 1}},
			Length:    time.Minute,
		},
		// Each process needs both other servers, which can disagree on the turn.
		"old key": {
			Map: &siteMap{
				RoundTrips: [][]time.Duration{{30 * ms, 204 * ms, 71 * ms}, {11 * ms, 86 * ms, ms}},
				Servers:    []int{0, 1, 2}, Work: readWriteWork,
			},
			Processes: []processPlan{
				{Hold: 200 * ms, Pause: 200 * ms, Modes: mixed, Start: 14 * ms, Workers: 2},
				{Hold: 200 * ms, Pause: 200 * ms, Modes: mixed, Start: 86 * ms, Site: 1},
			},
			Faults: []fault{{Kind: faultOldKey, Length: 16 * time.Second, Process: all, Server: 2}},
			Length: 16 * time.Second,
		},
		"slow server": {
			Map:       &siteMap{RoundTrips: [][]time.Duration{{ms, 2 * ms, 300 * ms}}, Servers: []int{0, 1, 2}, Work: arrivalWork, Jitter: ms},
			Processes: []processPlan{service, service, service},
			Length:    12 * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			p.Kind, p.Names, p.Modes, p.Latency = mapWorld, 1, []mode{{}}, slices.Max(p.Map.RoundTrips[0])/2
			p.deploy(newRNG(p.Seed, "plan"), quorum)
			for i := range p.Processes {
				q := &p.Processes[i]
				q.ID, q.Workers, q.TTL = i, max(q.Workers, 1), 30*time.Second
			}
			if r := simulate(t, p); len(r.violations) > 0 {
				t.Error(r.violations[0])
			}
		})
	}
}
