package cleanup

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

const (
	// RepeatPeriod is how long a task repeats a release that has succeeded, in
	// case an unanswered request runs late. It exceeds every default timeout of
	// go-redis.
	RepeatPeriod = 15 * time.Second
	// AttemptTimeout is how long an attempt may take before it is repeated.
	AttemptTimeout = time.Second
	// minPause is the first pause between attempts. Later pauses double.
	minPause = 50 * time.Millisecond
)

// A Reason says why a token needs cleanup. It appears in the log.
type Reason string

// The reasons for a task.
const (
	CallerLeft    Reason = "the call ended without the lock"
	ReleaseFailed Reason = "the release failed"
	LateRequest   Reason = "a request may have run after the release"
	Revoked       Reason = "the lock was revoked"
	TokenReplaced Reason = "the lock has a new token"
)

// A Task removes what a token may have left on one server.
//
// The Cleaner owns a task once it has been added. Its mutex guards State and the
// unexported fields.
type Task struct {
	Ctx    context.Context // supplies values only
	Reason Reason
	Keys   protocol.Keys
	Token  protocol.Token
	TTL    time.Duration    // of the lock
	Ticket *protocol.Ticket // to withdraw, or nil
	Kept   protocol.MinHold // of the token's release, if there was one
	Due    time.Time        // of the first attempt, unless Calls end sooner; zero means now
	State

	next        deadline.Entry[*Task]
	live        context.Context // of the attempts; drops those still queued when the task ends
	cancel      context.CancelFunc
	attempts    int
	lastAttempt *transport.Call // the last attempt, until it ends
	pause       time.Duration   // before the next attempt
	giveUp      time.Time
	repeating   bool // a release has run, and giveUp is the end of the RepeatPeriod
	pending     bool // Drain waits for the task
	done        bool
}

// restart begins a new series of attempts. Until one succeeds, the task lasts for
// as long as the lock or ticket can, so that it outlives an outage.
func (t *Task) restart(cfg *protocol.Config, now time.Time) {
	lifetime := t.TTL
	if t.Ticket != nil {
		lifetime = max(lifetime, cfg.QueueLifetime)
	}
	t.pause, t.giveUp, t.repeating = minPause, now.Add(lifetime+RepeatPeriod), false
}

// expired reports whether the series is over.
func (t *Task) expired(now time.Time) bool { return !now.Before(t.giveUp) }

// request returns the task's release. It carries no handoff, because the first
// local waiter may have come and gone by the time it runs.
func (t *Task) request(cfg *protocol.Config) transport.Request {
	args := protocol.ReleaseArgs{Token: t.Token, Ticket: t.Ticket.Text(cfg.Prefix, &t.Keys, t.Token), Kept: t.Kept}
	r := args.Request(cfg, AttemptTimeout, &t.Keys)
	r.Background, r.Repeatable = true, true
	return r
}
