package simulation

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/sibling"
)

// A process has a Locker, workers that use it, and its own link to each server.
type process struct {
	world   *world
	checker *checker
	plan    processPlan
	id      string
	ctx     context.Context // ends with the world, a shutdown or a kill
	cancel  context.CancelFunc
	links   []*link // by server
	clients []redis.UniversalClient
	locker  *redislock.Locker
	dials   atomic.Int64

	mu       sync.Mutex
	rng      rng // for the network and hooks
	faults   []*fault
	dropped  bool          // the current faultDropReply has struck
	frozenAt time.Time     // zero unless frozen
	freezes  int           // so far
	thaw     chan struct{} // closed when the freeze ends
}

func newProcess(w *world, q processPlan) *process {
	p := &process{world: w, checker: w.checker, plan: q, id: fmt.Sprint("p", q.ID)}
	p.rng = newRNG(w.plan.Seed, p.id+" network")
	for i, s := range w.servers {
		n := memnet.New(s.serve)
		n.SetFate(func([]byte) memnet.Fate { return p.fate(i) })
		n.SetLatency(func() time.Duration { return p.latency(i) })
		p.links = append(p.links, &link{net: n})
	}
	p.locker = p.newLocker(newRNG(w.plan.Seed, p.id))
	clocksOf(p.locker).Now = p.now
	return p
}

// run runs the workers until p.ctx ends.
func (p *process) run() {
	if p.plan.Stop > 0 {
		time.AfterFunc(p.plan.Stop, p.cancel)
		defer p.exit()
	}
	sleep(p.ctx, p.plan.Start)
	var wg sync.WaitGroup
	for i := range p.plan.Workers {
		w := p.newWorker(fmt.Sprint(p.id, ".", i))
		wg.Go(func() { scenarios[p.world.plan.Kind].work(w) })
	}
	if p.plan.Nagging {
		wg.Go(p.newWorker(p.id + ".nagging").runNagging)
	}
	wg.Wait()
}

// exit completes the documented shutdown. It calls Drain only if a withdrawal
// may not fit into the time that a canceled call has.
func (p *process) exit() {
	if p.world.plan.Latency > time.Millisecond {
		ctx, cancel := sibling.WithTimeout(context.Background(), 5*time.Second)
		defer cancel()
		if err := p.locker.Drain(ctx); err != nil {
			p.checker.report("", "%s cannot drain: %v", p.id, err)
		}
	}
	p.close()
	p.checker.log(nameOf(0), p.id, "exits", "", "")
	time.Sleep(p.world.plan.roundTrip()) // requests in flight still arrive
	p.checker.exited(p)
}

func (p *process) close() {
	p.cancel()
	for _, client := range p.clients {
		_ = client.Close()
	}
	for _, l := range p.links {
		l.net.Close()
	}
}

// now returns the time that the Locker sees. A frozen process's timers cannot be
// stopped, so its clock stops instead and they appear to fire early. Setting it
// back by 100 ms keeps a timer that is almost due from spinning.
func (p *process) now() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.frozenAt.IsZero() {
		return p.frozenAt.Add(-100 * time.Millisecond)
	}
	return time.Now()
}

// awaitThaw blocks while p is frozen.
func (p *process) awaitThaw() {
	p.mu.Lock()
	thaw := p.thaw
	p.mu.Unlock()
	if thaw != nil {
		<-thaw
	}
}

func (p *process) beginFault(f *fault) {
	p.mu.Lock()
	p.faults, p.dropped = append(p.faults, f), false
	if f.Kind == faultFreeze && p.frozenAt.IsZero() {
		p.frozenAt, p.thaw = time.Now(), make(chan struct{})
		p.freezes++
	}
	p.mu.Unlock()
	p.applyFaults()
}

func (p *process) endFault(f *fault) {
	if f.Kind == faultKill {
		return
	}
	p.mu.Lock()
	p.faults = without(p.faults, f)
	for i, l := range p.links {
		if f.affects(i) {
			l.lastFault = time.Now()
		}
	}
	if !p.frozenAt.IsZero() && !p.has(faultFreeze, all) {
		close(p.thaw)
		p.frozenAt, p.thaw = time.Time{}, nil
	}
	p.mu.Unlock()
	p.applyFaults()
}

// applyFaults configures the links for the current faults.
func (p *process) applyFaults() {
	killed := p.killed()
	for i, l := range p.links {
		p.mu.Lock()
		refuse := killed || p.has(faultRefuse, i)
		silent := p.has(faultPartition, i) || p.has(faultFreeze, all)
		deaf := p.has(faultDeaf, i)
		p.mu.Unlock()
		l.net.Hold(silent, memnet.ToServer)
		l.net.Hold(silent || deaf, memnet.ToClient)
		l.net.Refuse(refuse)
		if refuse {
			l.net.Cut()
		}
	}
	if killed {
		p.close() // also ends the calls that have no limit
	}
}

// has reports whether a fault affects the link to server. p.mu must be held.
func (p *process) has(kind faultKind, server int) bool {
	return slices.ContainsFunc(p.faults, func(f *fault) bool { return f.Kind == kind && f.affects(server) })
}

// strength is like has, but returns the fault's strength, or 0.
func (p *process) strength(kind faultKind, server int) (s float64) {
	for _, f := range p.faults {
		if f.Kind == kind && f.affects(server) {
			s = max(s, f.Strength)
		}
	}
	return s
}

// recoveryTime is how long after a fault the client's timeouts may leave
// requests and subscriptions hanging.
const recoveryTime = 15 * time.Second

// recoveries returns when each link recovered, or the earliest that it can.
func (p *process) recoveries() []time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	times := make([]time.Time, len(p.links))
	for i, l := range p.links {
		switch {
		case slices.ContainsFunc(p.faults, func(f *fault) bool { return f.affects(i) }):
			times[i] = time.Now().Add(recoveryTime)
		case !l.lastFault.IsZero():
			times[i] = l.lastFault.Add(recoveryTime)
		}
	}
	return times
}

// healthySince returns when the links that p needs had recovered: a majority on
// a quorum, and otherwise all.
func (p *process) healthySince() time.Time {
	times := p.recoveries()
	if p.world.plan.Deployment != quorum {
		return latest(times...)
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[len(times)/2]
}

// linkHealthySince is like healthySince, for one server of a quorum.
func (p *process) linkHealthySince(server int) time.Time {
	if p.world.plan.Deployment != quorum {
		return p.healthySince()
	}
	return p.recoveries()[server]
}

func (p *process) killed() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.has(faultKill, all)
}

// halted reports whether p is frozen or killed.
func (p *process) halted() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.frozenAt.IsZero() || p.has(faultKill, all)
}

func (p *process) timesFrozen() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.freezes
}

// latency returns the delay of one write: 0.1 to 1.1 times the nominal latency,
// or within 5% of the distance on a map, plus its jitter.
func (p *process) latency(server int) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if m := p.world.plan.Map; m != nil {
		return scale(m.RoundTrips[p.plan.Site][m.Servers[server]]/2, 0.95+p.rng.Float64()/10) + p.rng.upTo(m.Jitter)
	}
	nominal := p.world.plan.Latency + scale(100*time.Millisecond, p.strength(faultSlow, server))
	return nominal/10 + p.rng.upTo(nominal)
}

func (p *process) fate(server int) memnet.Fate {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.has(faultDropReply, server) && !p.dropped {
		p.dropped = true
		return memnet.Fate{Kind: memnet.CutReply}
	}
	if !p.rng.chance(p.strength(faultLossy, server) / 2) {
		return memnet.Fate{}
	}
	switch kind := pick(p.rng, memnet.LoseReply, memnet.CutReply, memnet.CutRequest, memnet.LateRequest, memnet.LateReply, stranded); kind {
	case stranded:
		return p.links[server].strand(p.delay())
	case memnet.LateRequest, memnet.LateReply:
		return memnet.Fate{Kind: kind, Until: p.delay()}
	default:
		return memnet.Fate{Kind: kind}
	}
}

// stranded stands for link.strand among the kinds of fate.
const stranded memnet.Kind = -1

// delay returns a channel that is closed after a random time. p.mu must be held.
func (p *process) delay() <-chan struct{} {
	over := make(chan struct{})
	time.AfterFunc(p.rng.between(time.Millisecond, longestFault), func() { close(over) })
	return over
}
