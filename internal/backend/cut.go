package backend

import (
	"time"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/transport"
)

// CutWindow returns how long after running the first request a server may still cut
// the lease to ttl. The cut is about to be sent, and should take as long as the first
// request did. The slack is small, since a caller may have to wait out the window.
func CutWindow(firstSent time.Time, ttl time.Duration) time.Duration {
	return time.Since(firstSent) + min(ttl/3, time.Second)
}

// Cuts tracks the requests to shorten a lease that may still take effect. While a
// token has any, a longer lease cannot be trusted. The zero value is ready to use.
type Cuts struct{ pending cleanup.Pending }

// Track lists call until its outcome is known or its window has passed. The server's
// window began before call was sent, so it ends first.
func (c *Cuts) Track(token string, call *transport.Call, window time.Duration) {
	c.pending.Begin(token)
	end := func() { c.pending.End(token) }
	timer := time.AfterFunc(window+lease.Margin(window)-time.Since(call.Sent), end)
	call.WhenDone(func() {
		if call.OutcomeKnown() && timer.Stop() {
			end()
		}
	})
}

// Done returns a channel that is closed once token has no cuts, or nil if it has none.
func (c *Cuts) Done(token string) <-chan struct{} { return c.pending.Done(token) }
