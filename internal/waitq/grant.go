package waitq

import (
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/lease"
)

// A Grant reports that the lock was given to a ticket.
type Grant struct {
	Fence   int64
	Server  int64     // server time of the grant, in µs
	Anchor  time.Time // start of the lease on the local clock
	Err     error     // if set, there is no grant and the wait is over
	Source  Source
	Holders int // shared holders, this one included; 0 for an exclusive grant
}

// Source is the way in which a grant reached its waiter.
type Source uint8

const (
	FromReply   Source = iota // in the reply to an attempt
	FromHandoff               // from a local release
	FromPush                  // through an inbox
)

// ParseGrant parses the message "token fence time[ holders]" that the scripts
// publish. A fence of 0 is not a grant but a request to retry: after time
// milliseconds if that is positive, and otherwise at once. A time of 0 also
// asks a holder to check its lock.
func ParseGrant(payload string) (token string, g Grant, ok bool) {
	token, numbers, _ := strings.Cut(payload, " ")
	fence, server, _ := strings.Cut(numbers, " ")
	server, holders, shared := strings.Cut(server, " ")
	var errFence, errTime, errHolders error
	if shared {
		g.Holders, errHolders = strconv.Atoi(holders)
	}
	g.Fence, errFence = strconv.ParseInt(fence, 10, 64)
	g.Server, errTime = strconv.ParseInt(server, 10, 64)
	return token, g, token != "" && errFence == nil && errTime == nil && errHolders == nil && shared == (g.Holders > 0) && g.Fence >= 0
}

// AnnouncedLease reports whether g announces the holder's remaining lease instead
// of a grant, and returns that lease.
func (g Grant) AnnouncedLease() (ms int64, ok bool) { return g.Server, g.Fence == 0 && g.Server > 0 }

// PromptsHolder reports whether g asks its token to check the lock even if it is
// the holder.
func (g Grant) PromptsHolder() bool { return g.Fence == 0 && g.Server == 0 }

// A registration ties the two clocks together: it holds the local time before a
// ticket was sent and the server time at which it was queued.
type registration struct {
	sent   time.Time
	server int64 // µs; 0 until the reply arrives
}

func (r registration) none() bool { return r.sent.IsZero() }

// plausible reports whether our scripts could have issued g for r: the fence is
// not below the time, and the time is after r and not in the future. Anything
// else indicates a clock step on the server or a foreign publisher.
func plausible(g Grant, r registration, arrived time.Time) bool {
	waited := arrived.Sub(r.sent)
	longest := (waited + lease.Margin(waited)).Microseconds()
	return g.Fence >= g.Server && (r.server == 0 || g.Server > r.server && g.Server-r.server <= longest)
}

// serverDrift allows the server's clock to run fast by one part in this many
// between a registration and its grant.
const serverDrift = 1000

// anchorOf returns the local time from which the lease of a pushed grant
// counts.
//
// A push can be delayed indefinitely, so its arrival says little. But the
// server queued the ticket after we sent it, which puts the grant no earlier
// than sent + (granted - registered) on our clock. This assumes that the
// server's clock does not run faster than ours, as key expiry does. The result
// allows for some drift and is never later than the arrival.
//
// If the registration has no reply yet, the lease counts from when the first
// ticket was sent.
func anchorOf(g Grant, r registration, arrived time.Time) time.Time {
	passed := time.Duration(0)
	if r.server > 0 && g.Server > r.server {
		passed = time.Duration(g.Server-r.server) * time.Microsecond
		passed -= passed / serverDrift
	}
	anchor := r.sent.Add(passed)
	// Use the clock that gives the greater age: the monotonic clock stops while
	// the machine is suspended.
	age := max(0, arrived.Sub(anchor), arrived.Round(0).Sub(anchor.Round(0)))
	return arrived.Add(-age)
}
