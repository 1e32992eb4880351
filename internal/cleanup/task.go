package cleanup

import (
	"context"
	"errors"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

const (
	// Window is how long a task keeps checking for a request that may run late.
	// It exceeds every default timeout of go-redis.
	Window = 15 * time.Second
	// AttemptTimeout is how long an attempt may take before it is repeated.
	AttemptTimeout = time.Second
	// minPause is the first pause between attempts. Later pauses double.
	minPause = 50 * time.Millisecond
)

// A Task removes what a token may have left in Redis: a ticket, a grant, or the
// effect of a request that got no reply.
//
// The first attempt does not wait for requests in flight, whose connection may
// be stuck. Another follows when they end. A request that failed may still be
// in the socket buffer of a stalled server, so attempts then continue for
// [Window]. Anything later expires with its TTL.
//
// The first five fields are immutable. Cleaner.mu guards the rest.
type Task struct {
	Ctx   context.Context // supplies values only
	Keys  protocol.Keys
	Token protocol.Token
	TTL   time.Duration // of the lock
	Due   time.Time     // of the first attempt; zero means now

	Kept   protocol.MinHold // zero unless the task completes a release
	Ticket *protocol.Ticket // to withdraw, or nil
	State
	failed  bool // an attempt got no reply and may have freed the lock
	pending bool // see Cleaner.setPending
	done    bool

	next        deadline.Entry[*Task] // in a worker's queue while an attempt is scheduled
	attempts    int                   // in flight and not abandoned
	pause       time.Duration         // before the next attempt
	version     int                   // incremented by invalidate
	windowStart time.Time             // start of the Window; zero until an attempt is sent
	giveUpAt    time.Time             // deadline if no attempt can be sent
}

// lifetime returns how long the lock or ticket can survive in Redis.
func (t *Task) lifetime(cfg *protocol.Config) time.Duration {
	if t.Ticket == nil {
		return t.TTL
	}
	return max(t.TTL, cfg.QueueLifetime)
}

// invalidate records that attempts in flight may have run too early.
func (t *Task) invalidate() { t.version++ }

// expired reports whether to give up on t. The Window starts only when an
// attempt is sent, so a task outlasts an outage for as long as its lease does.
func (t *Task) expired(now time.Time) bool {
	if t.windowStart.IsZero() {
		return now.After(t.giveUpAt)
	}
	return now.Sub(t.windowStart) >= Window
}

// merge folds another task for the same token into t. It reports false if they
// have different tickets.
func (t *Task) merge(other *Task) bool {
	if t.Ticket != nil && other.Ticket != nil && *t.Ticket != *other.Ticket {
		return false
	}
	if t.Ticket == nil {
		t.Ticket = other.Ticket
	}
	if other.Kept.Least > 0 {
		t.Kept = other.Kept
	}
	t.Calls = append(t.Calls, other.Calls...)
	t.MayExist, t.Lost = t.MayExist || other.MayExist, t.Lost || other.Lost
	if other.giveUpAt.After(t.giveUpAt) {
		t.giveUpAt = other.giveUpAt
	}
	t.invalidate()
	t.windowStart, t.pause = time.Time{}, minPause
	return true
}

// isPermanent reports whether retrying is pointless because the client is
// closed or the keys hold foreign data. Other errors, including MISCONF, OOM
// and NOPERM, can clear at any moment.
func isPermanent(err error) bool {
	return errors.Is(err, redis.ErrClosed) || transport.HasState(err, "WRONGTYPE")
}
