package cleanup

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// A batch holds the attempts that share one round trip.
type batch struct {
	attempts  []*attempt
	began     time.Time
	abandoned bool // timed out; its tasks have been rescheduled
}

// context returns the batch's context. As with all requests, it carries a
// caller's values only if the batch has a single request.
func (b *batch) context() (context.Context, context.CancelFunc) {
	ctx := context.Background()
	if len(b.attempts) == 1 {
		ctx = b.attempts[0].task.Ctx
	}
	return context.WithTimeout(ctx, connectTimeout)
}

// An attempt is one release request for a task.
type attempt struct {
	task    *Task
	kept    protocol.MinHold
	ticket  *protocol.Ticket // to withdraw, or nil
	version int              // of the task when the attempt was created
	racing  bool             // other requests of the token were in flight
	last    bool             // no other request can run after it

	batch *batch
	sent  atomic.Int64 // nanoseconds after batch.began; 0 if not known to be sent
	found bool
	err   error
}

// OnWrite implements [transport.WriteHook].
func (a *attempt) OnWrite() {
	a.sent.CompareAndSwap(0, max(1, int64(time.Since(a.batch.began))))
}

// sentAt reports when and whether the request was sent.
func (a *attempt) sentAt() (at time.Time, sent bool) {
	d := a.sent.Load()
	return a.batch.began.Add(time.Duration(d)), d > 0 || a.err == nil || transport.MaybeExecuted(a.err)
}

func (a *attempt) request(cfg *protocol.Config) transport.Request {
	task := a.task
	args := protocol.ReleaseArgs{
		Token: task.Token, Ticket: a.ticket.Text(cfg.Prefix, &task.Keys, task.Token), Kept: a.kept,
	}
	r := args.Request(cfg, AttemptTimeout, &task.Keys)
	r.WriteHook = a
	return r
}

// record stores the result of call.
func (a *attempt) record(call *transport.Call) {
	if !call.Finished() {
		return // interrupted
	}
	a.err = call.Err
	if a.err == nil {
		var r protocol.ReleaseReply
		r, a.err = protocol.ParseRelease(call.Reply)
		a.found = r.Found || r.Revoked
	}
}
