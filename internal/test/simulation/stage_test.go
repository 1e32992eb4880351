package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/memnet"
)

// A stage is a world in which a scene plays under a director.
type stage struct {
	*world
	*director
	mode mode // of Q's lock

	// P holds the name before and after the scene. Q is the scene's holder, and R is
	// whoever else it needs.
	p, q, r *worker

	// checker.mu guards the rest.
	expiries  [3]*time.Timer // the next on each server
	kept      string         // a token whose minimum hold is running
	keptUntil time.Time
}

var (
	// stageName is the only name that scenes lock.
	stageName = nameOf(0)
	// stageLatencies are one way, from the slowest server on.
	stageLatencies = []time.Duration{5 * time.Millisecond, 1100 * time.Microsecond, 1700 * time.Microsecond}
)

func newStage(ctx context.Context, v variant, d *director, beat *heartbeat) *stage {
	// P never reaches A, whose clock is ahead by more than a scene lasts. Its last fence
	// is therefore too small unless Q has recorded its own on a majority.
	p := plan{
		Deployment: quorum, Names: 1, Processes: make([]processPlan, 3),
		Clocks: []clockPlan{{3 * time.Minute, 1}, {0, 1}, {time.Minute, 1}}[:v.servers],
	}
	if v.servers == 1 {
		p.Deployment = single
	}
	s := &stage{world: newWorld(p, beat), director: d, mode: v.mode}
	s.began = time.Now()
	s.ctx, s.stop = context.WithCancel(ctx)
	for _, server := range s.servers {
		i := server.lock()
		i.afterScript = func(script string) { s.scriptRan(server.id, script) }
		for _, script := range libraryScripts {
			i.scripts[script.Digest()] = script.Source()
		}
		i.running.Unlock()
	}
	s.p = s.cast(s.processes[0], "P", v.slowest)
	s.q = s.cast(s.processes[1], "Q", v.slowest)
	s.r = s.cast(s.processes[2], "R", v.slowest+1) // so that a race with Q splits the votes
	if v.servers > 1 {
		s.p.links[0].net.Close()
	}
	return s
}

// cast puts the links of p under the director, and returns its only worker.
func (s *stage) cast(p *process, id string, slowest int) *worker {
	p.id = id
	p.ctx, p.cancel = context.WithCancel(s.ctx)
	for i, l := range p.links {
		l.lastFault = time.Now().Add(forever) // so that the checker expects no progress
		latency := stageLatencies[(i-slowest+len(p.links))%len(p.links)]
		l.net.SetLatency(func() time.Duration { return latency })
		l.net.SetFate(func(request []byte) memnet.Fate { return s.fate(p, i, request) })
	}
	return p.newWorker(id)
}

// scriptRan checks the leases now, and when one of those on the server expires.
func (s *stage) scriptRan(server int, script string) {
	s.checkLeases()
	s.stepOn(server, script)
	s.checker.mu.Lock()
	defer s.checker.mu.Unlock()
	n := s.checker.record(stageName).node(server)
	if old := s.expiries[server]; old != nil {
		old.Stop()
	}
	if grants := n.live(); len(grants) > 0 {
		first := slices.MinFunc(grants, func(a, b grant) int { return a.until.Compare(b.until) })
		s.expiries[server] = time.AfterFunc(first.until.Sub(n.clock.now()), func() { s.scriptRan(server, "expiry") })
	}
}

// expectMinHold makes checkLeases cover the minimum hold of h, which has just been
// acquired. Each server counts from its own grant, so the earliest decides.
func (s *stage) expectMinHold(h *hold) {
	s.checker.mu.Lock()
	defer s.checker.mu.Unlock()
	var age time.Duration
	for _, n := range s.checker.record(stageName).nodes {
		if g := findGrant(n.live(), h.lock.Token()); g != nil {
			age = max(age, n.clock.since(g.since))
		}
	}
	s.kept, s.keptUntil = h.lock.Token(), time.Now().Add(h.minHold-age)
}

// longestLease returns how long it takes until every server is free.
func (s *stage) longestLease() (left time.Duration) {
	s.checker.mu.Lock()
	defer s.checker.mu.Unlock()
	for _, n := range s.checker.record(stageName).nodes {
		for _, g := range n.live() {
			left = max(left, g.until.Sub(n.clock.now()))
		}
	}
	return left
}

// did ends a step of the scene.
func (s *stage) did(what string) {
	s.checkLeases()
	s.step(what)
}

// checkLeases checks that each valid handle has its majority. Every link could break
// right now, so the leases must already last for as long as the handle is valid.
// The same goes for a minimum hold.
func (s *stage) checkLeases() {
	c := s.checker
	c.mu.Lock()
	defer c.mu.Unlock()
	r := c.record(stageName)
	for _, h := range r.holds {
		valid, left := time.Until(h.lock.Until()), r.majorityLease(h.lock.Token())
		if valid > left && c.trusted(h) {
			c.fail(r, "%s's handle is valid for %s, but has its majority for %s", h.by.id, valid, left)
		}
	}
	if due, left := time.Until(s.keptUntil), r.majorityLease(s.kept); due > left {
		c.fail(r, "a minimum hold has %s to go, but has its majority for %s", due, left)
	}
}
