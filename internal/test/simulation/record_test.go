package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A grant is the lease of one token or marker on one server.
type grant struct {
	token   string
	call    string // the metadata, which identifies the call
	revoked bool
	until   time.Time // on the server's clock
	since   time.Time // likewise
}

// A node is the state of a name on one server. In a cluster a name has only
// one, which follows the slot.
type node struct {
	clock  *clock
	grants []grant
	freed  time.Time // when a grant last ended
}

// live drops expired grants and returns the rest.
func (n *node) live() []grant {
	now := n.clock.now()
	n.grants = slices.DeleteFunc(n.grants, func(g grant) bool {
		if now.Before(g.until) {
			return false
		}
		n.freed = latest(n.freed, time.Now().Add(-n.clock.since(g.until)))
		return true
	})
	return n.grants
}

// replace installs grants that were copied from elsewhere, and returns the
// tokens that are new.
func (n *node) replace(grants []grant) (added []string) {
	if len(n.live()) > 0 {
		n.freed = time.Now()
	}
	for i, g := range grants {
		if old := findGrant(n.grants, g.token); old != nil {
			grants[i].since = old.since
		} else {
			added = append(added, g.token)
		}
	}
	n.grants = grants
	return added
}

// findGrant returns the grant of token, or nil.
func findGrant(grants []grant, token string) *grant {
	if i := slices.IndexFunc(grants, func(g grant) bool { return g.token == token }); i >= 0 {
		return &grants[i]
	}
	return nil
}

// A record holds what the checker knows about one name.
type record struct {
	name    string
	nodes   []*node
	holds   []*hold // handles that may be valid
	working []*hold // handles whose section is running, valid or not
	waiters []*call // in order of arrival

	fenced     []*hold       // recent handles, whose fences later ones must exceed
	fenceEpoch int           // checker.epoch at the last of them
	rewound    time.Duration // how far clocks have been set back since
	advanced   time.Time     // when the name's clock last jumped ahead

	idleSince time.Time              // since when every waiter would fit, or zero
	lastTurn  map[*process]time.Time // when a section last began or ended

	events [120]event // a ring
	logged int
}

func (r *record) majority() int { return len(r.nodes)/2 + 1 }

// votes returns the number of nodes that token holds.
func (r *record) votes(token string) (votes int) {
	for _, n := range r.nodes {
		if findGrant(n.live(), token) != nil {
			votes++
		}
	}
	return votes
}

func (r *record) heldBy(token string) bool { return r.votes(token) >= r.majority() }

// majorityLease returns for how long a majority keeps token or its minimum hold,
// if no more requests arrive.
func (r *record) majorityLease(token string) time.Duration {
	leases := make([]time.Duration, len(r.nodes))
	for i, n := range r.nodes {
		if g := cmp.Or(findGrant(n.live(), token), findGrant(n.live(), keptMarker+token)); g != nil {
			leases[i] = g.until.Sub(n.clock.now())
		}
	}
	slices.Sort(leases)
	return leases[len(leases)-r.majority()]
}

// freeSince reports whether a majority of the nodes is free, and since when.
func (r *record) freeSince() (since time.Time, free bool) {
	var times []time.Time
	for _, n := range r.nodes {
		if len(n.live()) == 0 {
			times = append(times, n.freed)
		}
	}
	if len(times) < r.majority() {
		return since, false
	}
	slices.SortFunc(times, time.Time.Compare)
	return times[r.majority()-1], true
}

// An event is a line of the history that is printed with a violation.
type event struct {
	at               time.Duration
	who, what, token string
	detail           any
}

func (r *record) history() (lines []string) {
	for i := max(0, r.logged-len(r.events)); i < r.logged; i++ {
		e := r.events[i%len(r.events)]
		lines = append(lines, fmt.Sprintf("%-14s %-10s %-16s %-8.8s %v", e.at, e.who, e.what, e.token, e.detail))
	}
	return lines
}

func latest(times ...time.Time) time.Time { return slices.MaxFunc(times, time.Time.Compare) }

// without removes v from s in place.
func without[T comparable](s []T, v T) []T {
	return slices.DeleteFunc(s, func(other T) bool { return other == v })
}
