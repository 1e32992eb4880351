package cleanup

import (
	"slices"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// State records what a token may have on one server, now or in the future.
type State struct {
	MayExist     bool              // a lock or ticket may exist
	Lost         bool              // a request got no reply and may still run at any time
	Calls        []*transport.Call // requests in flight
	GrantTime    int64             // server time of the grant in µs; earlier attempts left nothing
	GrantArrival time.Time         // local time at which that grant arrived
	Latest       int64             // server time of the latest known grant, in µs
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
			left, at := protocol.LeftBy(c)
			if left && !s.isOvertaken(c, at) {
				s.MayExist = true
			}
			if left {
				s.Latest = max(s.Latest, at)
			}
		}
		return true
	})
}

// isOvertaken reports whether c, executed at the given server time, ran before
// the grant and so left nothing. It cannot precede the grant by more than the
// local time from sending c to receiving the grant. If it seems to, the
// server's clock was set back and c may have run after the release.
func (s *State) isOvertaken(c *transport.Call, at int64) bool {
	const tolerance = time.Millisecond // for clock drift
	older := time.Duration(s.GrantTime-at) * time.Microsecond
	return at > 0 && older > 0 && older <= s.GrantArrival.Sub(c.Sent)+tolerance
}

// Settled reports whether no request can still take effect.
func (s *State) Settled() bool { return len(s.Calls) == 0 && !s.Lost }

// Clean reports whether s is settled and needs no cleanup.
func (s *State) Clean() bool { return s.Settled() && !s.MayExist }

// InFlight reports whether any request is still awaiting its reply.
func (s *State) InFlight() bool { return slices.ContainsFunc(s.Calls, (*transport.Call).InFlight) }
