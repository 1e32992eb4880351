package backend

import (
	"context"
	"sync"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/protocol"
)

// endedTickets remembers the tokens that have been queued and have no owner now.
//
// A waiter withdraws its ticket, and a failover brings the ticket back. A release
// then grants it the lock, and the push names only the token. Only tokens that
// this Locker has withdrawn, released or found gone are listed here, so a repeated
// push for a lock that is held or detached finds nothing.
//
// It keeps two generations, and drops the older when the newer is full.
type endedTickets struct {
	mu           sync.Mutex
	newer, older map[string]endedTicket
	size         int // of newer, in bytes
}

// generationSize holds a few thousand tokens with ordinary names.
const generationSize = 1 << 20

type endedTicket struct {
	spec protocol.Spec // without metadata
	kept protocol.MinHold
}

func (e *endedTickets) add(spec protocol.Spec, kept protocol.MinHold) {
	spec.Metadata = ""
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.newer == nil || e.size > generationSize {
		e.older, e.newer, e.size = e.newer, make(map[string]endedTicket), 0
	}
	e.newer[spec.Token.Text] = endedTicket{spec, kept}
	e.size += 300 + len(spec.Keys.All())*len(spec.Keys.Lock)
}

func (e *endedTickets) find(token string) (t endedTicket, ok bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if t, ok = e.newer[token]; !ok {
		t, ok = e.older[token]
	}
	return t, ok
}

// rememberTicket lists a token that has no owner any more, if it may have been
// queued. c.mu must be held.
func (c *singleClaim) rememberTicket() {
	switch queued := c.resumed || c.inbox != "" && (c.queued || c.late || c.present); {
	case queued && c.releasing:
		c.s.released.add(c.Spec, c.kept)
	case queued:
		c.s.withdrawn.add(c.Spec, c.kept)
	}
}

func (s *Single) findEnded(token string) (endedTicket, bool) {
	if t, ok := s.released.find(token); ok {
		return t, true
	}
	return s.withdrawn.find(token)
}

// Pushed implements [Backend].
func (s *Single) Pushed(token string) {
	if t, ok := s.findEnded(token); ok {
		s.cleaner.Add(&cleanup.Task{
			Ctx: context.Background(), Reason: cleanup.StrayGrant, Keys: t.spec.Keys, Token: t.spec.Token,
			TTL: t.spec.TTL, Kept: t.kept, State: cleanup.State{MayExist: true},
		})
	}
}
