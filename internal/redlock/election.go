package redlock

import (
	"cmp"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// An election is a ballot for an acquisition, with what the nodes replied.
type election struct {
	*ballot
	take     int // its number among the claim's takes
	refusals []protocol.Vote
	occupied []*node       // refused because of another caller of this library
	server   int64         // the latest server time, in µs
	pauseIn  time.Duration // the greatest Vote.PauseIn
	holders  int           // the greatest number of shared holders
	revoked  bool          // a vote for an earlier attempt has been revoked

	recounted bool // another election follows, instead of a wait for slow nodes
}

func (e *election) record(n *node, reply string) (bool, error) {
	v, err := protocol.ParseVote(reply)
	if err != nil {
		return false, err
	}
	e.server, e.pauseIn, e.holders = max(e.server, v.Server), max(e.pauseIn, v.PauseIn), max(e.holders, v.Holders)
	e.revoked = e.revoked || v.Revoked
	if v.Acquired {
		e.grant(n, v.Fence)
		return true, nil
	}
	e.refusals = append(e.refusals, v)
	if v.Rival != "" || v.Reserved {
		e.occupied = append(e.occupied, n)
	}
	return false, nil
}

// refused returns the number of refusals that match.
func (e *election) refused(match func(protocol.Vote) bool) (n int) {
	for _, v := range e.refusals {
		if match(v) {
			n++
		}
	}
	return n
}

// contested reports whether the election may have failed only because callers
// split the votes among them. A rival is not expected to hand back a vote that
// is older than maxAge.
func (e *election) contested(maxAge time.Duration) bool {
	majority, open := e.quorum.majority(), e.yes+e.pending
	for _, v := range e.refusals {
		switch {
		case v.Rival == "":
		case e.refused(func(other protocol.Vote) bool { return other.Rival == v.Rival }) >= majority:
			return false
		case v.Server-v.Fence < maxAge.Microseconds():
			open++
		}
	}
	return open >= majority && open > e.yes+e.pending && !e.revoked
}

// restIgnored reports whether the missing votes are not worth waiting for.
func (e *election) restIgnored() bool { return e.recounted || e.onlySuspectsLeft() }

// waitKnown reports whether the election is decided, and more votes could not
// shorten the wait by much. If one node is held for an hour and another for a
// second, it is the third that says when to check again.
//
// A node that is reserved for an earlier waiter shows that the name is changing
// hands. The caller may be woken at any moment, and must be free to answer.
func (e *election) waitKnown() bool {
	behindWaiter := func(v protocol.Vote) bool { return v.Reserved && v.Stagger > 0 }
	otherLease := func(v protocol.Vote) bool {
		first := e.refusals[0].Left
		return (v.Left < 0) != (first < 0) || (v.Left-first).Abs() > e.quorum.baseDelay()
	}
	return e.decided() && (e.refused(behindWaiter) > 0 || e.refused(otherLease) == 0)
}

// lastPlace returns the greatest place that a node gave the ticket, or 0.
func (e *election) lastPlace() (place int64) {
	for _, v := range e.refusals {
		place = max(place, v.Place)
	}
	return place
}

// refusal returns the quorum's reply when too few nodes are free. Left is the
// time until enough leases have ended for a majority.
//
// It names the holder if a majority reports the same metadata. The holder's
// fence stays unknown, because a node that voted late has a greater record.
func (e *election) refusal() protocol.AcquireReply {
	majority := e.quorum.majority()
	slices.SortFunc(e.refusals, func(a, b protocol.Vote) int { return compareLeases(a.Left, b.Left) })
	missing := min(max(majority-e.yes, 1), len(e.refusals))
	last := e.refusals[missing-1]
	r := protocol.AcquireReply{Left: last.Left, Stagger: last.Stagger, Server: e.server, Revoked: e.revoked}
	for _, v := range e.refusals {
		alike := func(other protocol.Vote) bool {
			return other.Value == v.Value || isShared(v.Value) && isShared(other.Value)
		}
		if v.Value != "" && e.refused(alike) >= majority {
			r.HolderKnown, r.Value, r.Age = true, v.Value, max(r.Age, v.Age)
		}
	}
	return r
}

func isShared(value string) bool {
	holders, _ := protocol.ParseValue(value).Shared()
	return holders > 0
}

// compareLeases orders remaining leases. A negative one never ends.
func compareLeases[T ~int64](a, b T) int { return cmp.Compare(uint64(a), uint64(b)) }
