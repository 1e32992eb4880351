package simulation

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// In some map worlds all servers are well, but each process loses its links to
// some of them for a while. Whoever reaches a majority must be served meanwhile,
// and the others once their links are back.

// linkProcess is a process of such a world. Its lease is short, since a holder
// that loses its links keeps the name for that long.
var linkProcess = processPlan{Workers: 1, TTL: 5 * time.Second, Hold: time.Second}

// linkOutage is how long a link stays broken. It is well above linkWait.
const linkOutage = 50 * time.Second

func (p *plan) brokenLinks(r rng) {
	p.linkMap(r, 3+r.IntN(2), r.between(time.Millisecond, 40*time.Millisecond))
	if r.chance(0.3) {
		p.Modes = []mode{{}, {}, {Shared: true}}
	}
	kinds := pick(r, []faultKind{faultRefuse}, []faultKind{faultPartition}, []faultKind{faultRefuse, faultPartition})
	servers, minority := len(p.Clocks), len(p.Clocks)/2
	for id := range p.Processes {
		broken := r.IntN(servers)
		switch id {
		case 0:
			broken = minority + 1 + r.IntN(minority)
		case 1:
			broken = r.IntN(minority + 1)
		}
		start := r.upTo(5 * time.Second) // most have queued by then
		for _, server := range r.Perm(servers)[:broken] {
			p.breakLinks(pick(r, kinds...), start, id, server)
		}
	}
}

// linkMap adds n processes that are all one roundTrip from the servers.
func (p *plan) linkMap(r rng, n int, roundTrip time.Duration) {
	p.Map = &siteMap{Work: linkWork, RoundTrips: [][]time.Duration{{roundTrip}}, Servers: make([]int, len(p.Clocks))}
	p.Latency, p.Length = roundTrip/2, linkOutage+35*time.Second
	p.addProcesses(r, n, linkProcess)
}

func (p *plan) breakLinks(kind faultKind, start time.Duration, process int, servers ...int) {
	for _, server := range servers {
		p.Faults = append(p.Faults, fault{Kind: kind, Start: start, Length: linkOutage - start, Process: process, Server: server})
	}
}

// linkWait bounds the wait of a process that reaches a majority. It allows for one
// lease that its holder cannot release, and a section for each process. Over a
// silent link, an attempt keeps its votes until it times out, and that can
// precede each section.
func (p *plan) linkWait() time.Duration {
	turn := linkProcess.Hold + 3*p.roundTrip()
	if slices.ContainsFunc(p.Faults, func(f fault) bool { return f.Kind == faultPartition }) {
		turn += backend.MaxReplyTimeout
	}
	return p.standstill() + linkProcess.TTL + time.Duration(len(p.Processes))*turn
}

// runOnLinks loops over sections. Calls may fail, as when a link breaks under
// their lock, but not once all links have recovered.
func (w *worker) runOnLinks() {
	for w.ctx.Err() == nil {
		err := w.withLock(w.ctx, w.newRequest(w.plan.TTL), func(ctx context.Context) { sleep(ctx, w.plan.Hold) })
		if err != nil && sleep(w.ctx, w.plan.Hold) && w.world.age() > linkOutage+recoveryTime {
			w.checker.report(nameOf(0), "%s fails although its links are back: %v", w.id, err)
		}
	}
}

// reachesMajority reports whether p has working links to most servers now.
func (p *process) reachesMajority() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.faults) <= len(p.links)/2 // each fault breaks one link
}

// watchLinks checks each process's longest wait while it reaches a majority.
func (w *world) watchLinks() {
	c, cutOff := w.checker, make([]time.Time, len(w.processes))
	for sleep(w.ctx, 100*time.Millisecond) {
		for i, p := range w.processes {
			if !p.reachesMajority() {
				cutOff[i] = time.Now()
			}
			c.mu.Lock()
			r := c.record(nameOf(0))
			if d := time.Since(latest(w.began, cutOff[i], r.lastTurn[p])); d > w.plan.linkWait() {
				c.fail(r, "%s reaches a majority, but has had no turn for %s", p.id, d)
			}
			c.mu.Unlock()
		}
	}
}

func TestRandomBrokenLinks(t *testing.T) {
	redisserver.SkipIfShort(t)
	requireSeedsPass(t, string(linkWork), 1, 2, 3, 4, 5, 6)
}

// The first process reaches only server 0, which the third needs for its majority.
func TestWaiterWithMinorityBlocksNobody(t *testing.T) {
	redisserver.SkipIfShort(t)
	for _, kind := range []faultKind{faultRefuse, faultPartition} {
		t.Run(string(kind), func(t *testing.T) {
			p, r := plan{Kind: mapWorld, Names: 1, Modes: []mode{{}}}, newRNG(0, "plan")
			p.deploy(r, quorum)
			p.linkMap(r, 3, time.Millisecond)
			p.Processes[0].Start, p.Processes[2].Start = 100*time.Millisecond, 200*time.Millisecond
			p.breakLinks(kind, 500*time.Millisecond, 0, 1, 2)
			p.breakLinks(kind, 0, 2, 2)
			if r := simulate(t, p); len(r.violations) > 0 {
				t.Error(r.violations[0])
			}
		})
	}
}
