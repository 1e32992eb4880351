package cleanup

import (
	"slices"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// State records what a token may have on one server, now or in the future.
type State struct {
	MayExist bool              // a lock or ticket may exist
	Lost     bool              // a request got no reply and may still run at any time
	Ending   bool              // a release may have been sent
	Calls    []*transport.Call // requests in flight
	Grant    Grant             // earlier attempts need no cleanup
	Latest   int64             // server time of the latest known grant, in µs
}

// A Grant records when the token got the lock. The zero Grant means unknown.
type Grant struct {
	Fence   int64
	Server  int64     // server time in µs
	Arrival time.Time // local time
}

// Track adds a request that can create a lock or ticket.
func (s *State) Track(c *transport.Call) {
	s.Calls = append(s.Calls, c)
	s.Update()
}

// Update folds finished requests into s, which bounds its size during a long
// outage.
func (s *State) Update() {
	if len(s.Calls) == 0 {
		return
	}
	s.Calls = slices.DeleteFunc(s.Calls, func(c *transport.Call) bool {
		switch {
		case c.InFlight():
			return false
		case !c.HasReply():
			s.Lost = true
		default:
			left, r := protocol.LeftBy(c)
			if left && !s.ranBeforeGrant(r, c.Sent) {
				s.MayExist = true
			}
			if left {
				s.Latest = max(s.Latest, r.Server)
			}
		}
		return true
	})
}

// ranBeforeGrant reports whether the attempt with reply r ran before s.Grant.
// Server times alone can mislead, because a slot can move to a node with a
// slower clock. Before the release, that matters only if the lock was lost,
// which the release detects. Afterward, the fences must agree too.
func (s *State) ranBeforeGrant(r protocol.AcquireReply, sent time.Time) bool {
	g := s.Grant
	if s.Ending && !namesEarlierHolder(r, g.Fence) {
		return false
	}
	// If the attempt seems to have run before it was sent, the clock went back.
	const tolerance = time.Millisecond // for clock drift
	older := time.Duration(g.Server-r.Server) * time.Microsecond
	return r.Server > 0 && older > 0 && older <= g.Arrival.Sub(sent)+tolerance
}

// namesEarlierHolder reports whether r was refused before fence was minted. It
// returns false for a shared lock, whose replies carry its first holder's fence.
func namesEarlierHolder(r protocol.AcquireReply, fence int64) bool {
	shared, _ := protocol.ParseValue(r.Value).Shared()
	return !r.Acquired && shared == 0 && 0 < r.Fence && r.Fence < fence
}

// Settled reports whether no request can still take effect.
func (s *State) Settled() bool { return len(s.Calls) == 0 && !s.Lost }

// Clean reports whether s is settled and needs no cleanup.
func (s *State) Clean() bool { return s.Settled() && !s.MayExist }

// InFlight reports whether any request is still awaiting its reply.
func (s *State) InFlight() bool { return slices.ContainsFunc(s.Calls, (*transport.Call).InFlight) }
