package simulation

import (
	"bytes"
	"runtime"
	"slices"
	"strings"
	"time"
)

// cleanupTime is how long the library may take to withdraw a failed call and to
// close an unused subscription.
const cleanupTime = 40 * time.Second

// watchOrphan checks that a grant either reaches a caller or is freed in time.
// The library stops trying at expiry, even if the server's clock was set back.
func (c *checker) watchOrphan(r *record, server int, g grant, expiry time.Time) {
	call := c.calls[g.call]
	if call == nil || isMarker(g.token) {
		return
	}
	time.AfterFunc(cleanupTime, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		current, t := findGrant(r.node(server).live(), g.token), c.token(g.token)
		impaired := func(p *process) bool {
			return p.halted() || time.Since(p.linkHealthySince(server)) < cleanupTime-recoveryTime
		}
		switch {
		case current == nil, !current.since.Equal(g.since), time.Now().After(expiry), t.returned, t.abandoned, t.revoked:
		case len(call.names) > 1 && (call.returned.IsZero() || time.Since(call.returned) < cleanupTime),
			slices.ContainsFunc(call.owners, impaired):
			c.watchOrphan(r, server, g, expiry) // a set holds some names while it waits
		default:
			c.fail(r, "%.8s has held the lock for %s without reaching a caller", g.token, cleanupTime)
		}
	})
}

// exited checks that a process that has shut down gracefully holds no lock.
func (c *checker) exited(p *process) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.records {
		for _, n := range r.nodes {
			for _, g := range n.live() {
				if call := c.calls[g.call]; call != nil && call.by.process == p {
					c.fail(r, "%s has shut down and left %.8s behind", p.id, g.token)
				}
			}
		}
	}
}

// checkLeftovers checks what a server has at the end of the world. Only killed
// processes and abandoned tokens may have left anything.
func (c *checker) checkLeftovers(s snapshot, subscriptions []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	excused := func(token, id string) bool {
		call := c.calls[id]
		return c.token(token).abandoned || call != nil && slices.ContainsFunc(call.owners, (*process).killed)
	}
	for n := range c.world.plan.Names {
		r := c.record(nameOf(n))
		for _, g := range s.grants(r.name) {
			// A marker lasts longer if the clock was set back.
			if !excused(g.token, g.call) && !(c.rewound && isMarker(g.token)) {
				c.fail(r, "the lock of %.8s (%s) is left at the end", g.token, g.call)
			}
		}
		tickets := s.tickets(r.name)
		for token, id := range tickets {
			if waiter, isProxy := strings.CutPrefix(token, rollMarker); isProxy {
				token, id = waiter, tickets[waiter]
			}
			if !excused(token, id) {
				c.fail(r, "the ticket of %.8s (%s) is left at the end", token, id)
			}
		}
	}
	for _, channel := range subscriptions {
		c.fail(c.record(""), "%s still has a subscriber", channel)
	}
}

// libraryGoroutines counts the goroutines of the library and its clients, apart
// from those of their callers.
func libraryGoroutines() (n int) {
	stacks := make([]byte, 256<<10)
	for runtime.Stack(stacks, true) == len(stacks) {
		stacks = make([]byte, 4*len(stacks))
	}
	for stack := range bytes.SplitSeq(stacks, []byte("\n\n")) {
		mentions := func(text string) bool { return bytes.Contains(stack, []byte(text)) }
		if mentions("synctest bubble") && !mentions("/simulation.") && !mentions("miniredis") {
			n++
		}
	}
	return n
}
