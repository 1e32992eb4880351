package cleanup

import (
	"slices"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// State records what a token may have on one server, now or in the future.
type State struct {
	MayExist   bool              // a lock or ticket may exist
	Unanswered bool              // a request got no reply and may still run at any time
	Calls      []*transport.Call // requests that had not ended at the last Update
	LastGrant  int64             // server time of the latest known grant, in µs
}

// Track adds a request that can create a lock or ticket.
func (s *State) Track(c *transport.Call) {
	s.Calls = append(s.Calls, c)
	s.Update()
}

// Update folds the requests that have ended into s. A release that is sent after
// it removes whatever they have left, unless they are Unanswered.
func (s *State) Update() {
	s.Calls = slices.DeleteFunc(s.Calls, func(c *transport.Call) bool {
		if c.InFlight() {
			return false
		}
		s.Unanswered = s.Unanswered || !c.OutcomeKnown()
		if left, r := protocol.LeftBy(c); left {
			s.MayExist, s.LastGrant = true, max(s.LastGrant, r.Server)
		}
		return true
	})
}

// Take returns the updated state for a task, and leaves s clean.
func (s *State) Take() State {
	s.Update()
	taken := *s
	*s = State{LastGrant: s.LastGrant}
	return taken
}

// Settled reports whether no request can still take effect.
func (s *State) Settled() bool { return len(s.Calls) == 0 && !s.Unanswered }

// Clean reports whether s is settled and needs no cleanup.
func (s *State) Clean() bool { return s.Settled() && !s.MayExist }

// InFlight reports whether any request is still awaiting its reply.
func (s *State) InFlight() bool { return slices.ContainsFunc(s.Calls, (*transport.Call).InFlight) }
