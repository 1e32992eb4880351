package redislock

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/waitq"
)

// replyGrace is how long a request may outlast the WithWait limit, so that even
// a very short wait acquires a free lock.
const replyGrace = 25 * time.Millisecond

// errRevokedUnseen means that the lock was granted and revoked before the grant
// arrived. The call starts over with a new token, because the release that
// clears the marker may run late.
var errRevokedUnseen = errors.New("the lock was revoked before its grant was known")

// wait joins the local queue, waits for the lock and leaves the queue again. A
// free lock takes one attempt.
func (a *acquisition) wait(ctx context.Context) (lock *Lock, err error) {
	w := &a.waiter
	w.Owner, w.Key, w.Token, w.TTL = a, a.Keys.Lock, a.Token.Text, a.TTL
	w.MustConfirm, w.Clocks = a.lk.opts.replicas > 0, &a.lk.clocks
	w.Shared, w.Limit = a.Keys.Shared, a.Limit
	w.Done, w.OutageWait = ctx.Done(), a.opts.outageWait
	w.Deadline, _ = ctx.Deadline()
	w.RunsFunc = a.opts.runsFn && !a.opts.inSet // a set cancels ctx once it is complete
	requestCtx := ctx
	if a.opts.hasWait {
		a.waitLimit = deadline.NewLimit(a.opts.wait)
		if w.Deadline.IsZero() || a.waitLimit.End.Before(w.Deadline) {
			w.Deadline, w.WaitOnly = a.waitLimit.End, true
		}
		var stop func()
		requestCtx, stop = failure.Limited(ctx, a.opts.wait, replyGrace)
		defer stop()
	}

	w.Clocks.Begin()
	defer w.Clocks.End()
	a.lk.queues.Join(w)
	defer func() { // also if a client hook calls runtime.Goexit
		exit := waitq.Exit{Held: lock != nil, Err: err, Own: a.gaveUp || isCallerError(err)}
		if late := a.lk.queues.Leave(w, exit); late != nil {
			lock, err = a.lk.newLock(a, *late), nil
		}
		if lock != nil {
			lock.wakeIfEnded()
		}
	}()
	return a.waitLoop(ctx, requestCtx)
}

// waitLoop sends an attempt whenever one is due and waits for a grant in
// between. requestCtx is ctx, further limited by WithWait.
func (a *acquisition) waitLoop(ctx, requestCtx context.Context) (*Lock, error) {
	var longWait, lastCall <-chan time.Time
	for {
		var lock *Lock
		var err error
		switch g, due := a.lk.queues.Next(&a.waiter); {
		case g != nil:
			lock, err = a.accept(*g)
		case ctx.Err() != nil: // reported below
		case due:
			lock, err = a.attempt(requestCtx)
		default:
			if longWait == nil && !a.lk.log.IsDefault() && !a.lk.log.Silent() {
				longWait = time.After(waitq.LongWait)
			}
			if lastCall == nil {
				lastCall = a.waiter.LastCall()
			}
			select {
			case <-a.waiter.Wake():
				continue
			case <-lastCall:
				a.lk.queues.LastCheck(&a.waiter)
			case <-longWait:
				a.noteLongWait()
			case <-requestCtx.Done():
			case <-a.waitLimit.Done():
			}
		}
		switch {
		case lock != nil:
			return lock, nil
		case ctx.Err() != nil:
			a.gaveUp = true
			return nil, a.canceledError(ctx)
		case err != nil && requestCtx.Err() == nil:
			return nil, err
		case a.waitLimit.Expired():
			if err := a.waitLimitError(requestCtx, err); err != nil {
				a.gaveUp = true
				return nil, err
			}
		}
	}
}

// attempt sends one acquire request. It returns nil, nil to keep waiting.
func (a *acquisition) attempt(ctx context.Context) (lock *Lock, err error) {
	a.observed.attempted()
	plan := a.lk.queues.BeginAttempt(&a.waiter)
	if a.lk.opts.quorum { // its nodes wake a waiter instead of granting the lock
		a.source = plan.Prompt
	}
	// A grant that is pushed meanwhile waits for the reply. Otherwise the lock could
	// be released before this request runs, which would then take it again.
	r, err := a.claim.Acquire(ctx, backend.AcquireAttempt{
		Registration: a.registration(plan), Unbatched: plan.Unbatched, Waiting: plan.Waiting,
	})
	if err == nil && r.Acquired {
		lock = a.lockFrom(r)
	}
	// An attempt that a cluster's node turned away has waited for the slot map.
	// Its outage counts even if ctx has ended meanwhile.
	if !a.lk.opts.clustered || !failure.IsTurnedAway(err) {
		if err = failure.WithContextError(ctx, err); ctx.Err() != nil {
			return lock, err
		}
	}

	// Suppose that a quorum has lost its majority. Calls that keep trying will meet
	// each other's votes on the remaining nodes. If they took such a vote for a
	// holder, they would wait without end.
	if r.Opposed && a.opts.outageWait > 0 {
		r.Opposed = isTie(err)
	}
	err, outage := a.lk.queues.EndAttempt(&a.waiter, plan, r, err)
	if outage != nil {
		a.logOutage(outage)
	}
	if a.waitsLong && lock == nil {
		a.logLongWait()
	}
	if r.Revoked {
		err = errRevokedUnseen
	}
	return lock, err
}

// accept turns a grant into a lock. If the grant cannot be trusted, it
// schedules an attempt to confirm it and returns nil, nil.
func (a *acquisition) accept(g waitq.Grant) (*Lock, error) {
	if g.Err != nil {
		return nil, g.Err
	}
	if a.waiter.Trusts(g, time.Now()) {
		return a.lk.newLock(a, g), nil
	}
	if a.waiter.MustConfirm || a.Keys.Shared {
		a.source = g.Source
	}
	a.lk.queues.Retry(&a.waiter)
	return nil, nil
}

// registration returns the tickets that an attempt queues and withdraws.
func (a *acquisition) registration(plan waitq.Attempt) (r protocol.Registration) {
	r.Place, r.Arrival, r.Admitted = plan.Place, plan.Arrival, plan.Admitted
	if plan.Inbox != "" {
		r.Inbox, r.Ticket = plan.Inbox, a.ticket(plan.Inbox)
	}
	if plan.OldInbox != "" {
		r.OldTicket = a.ticket(plan.OldInbox)
	}
	return r
}

func (a *acquisition) ticket(inbox string) string {
	return a.TicketFor(inbox).Text(a.lk.opts.prefix, &a.Keys, a.Token)
}

// canceledError returns the error for a wait that ctx ended. An outage is not
// contention, so it does not match ErrNotAcquired.
func (a *acquisition) canceledError(ctx context.Context) error {
	switch contended, outage := a.lk.queues.LastReply(&a.waiter); {
	case outage != nil:
		return endedInOutage(ctx, outage)
	case contended:
		a.blocker = a.findHolder()
		return fmt.Errorf("%w: %w", ErrNotAcquired, failure.ContextError(ctx))
	}
	return failure.ContextError(ctx)
}

func endedInOutage(ctx context.Context, outage error) error {
	return fmt.Errorf("%w while Redis did not serve: %w", failure.ContextError(ctx), outage)
}

// waitLimitError returns the error for a wait that reached its WithWait limit,
// or nil while the first reply may still arrive. err is the error of an attempt
// that requestCtx cut short.
func (a *acquisition) waitLimitError(requestCtx context.Context, err error) error {
	switch contended, outage := a.lk.queues.LastReply(&a.waiter); {
	case outage != nil:
		return outage
	case contended:
		a.blocker = a.findHolder()
		return ErrNotAcquired
	case err == nil && requestCtx.Err() != nil: // an earlier waiter got no reply
		return failure.ContextError(requestCtx)
	}
	return err
}

// isCallerError reports whether err is due to the caller's context or TTL, or
// to a panic, and so says nothing about other waiters.
func isCallerError(err error) bool {
	return err != nil && (failure.IsContextError(err) || own.Is(err, backend.ErrLate) ||
		own.As(err, new(*failure.PanicError)))
}

// logOutage logs that the call waits for Redis. Under WithOutageWait every new
// call may do so, which would be too many records for any logger.
func (a *acquisition) logOutage(outage error) {
	warn := a.lk.log.WarnSparingly
	if contended, _ := a.lk.queues.LastReply(&a.waiter); contended {
		warn = a.lk.log.WarnOfOutage
	}
	a.warned = true
	warn("redislock: waiting for a lock while Redis does not serve", "key", a.Keys.Lock, "error", outage)
}

// noteLongWait arranges to log a long wait, once per queue. The lock may have
// changed hands since the last check, so the record follows one more. It skips a
// wait that is about to return an error, and an outage, which has its own warning.
func (a *acquisition) noteLongWait() {
	w := &a.waiter
	contended, outage := a.lk.queues.LastReply(w)
	expired := !w.Deadline.IsZero() && !time.Now().Before(w.Deadline)
	if !expired && contended && outage == nil && a.lk.log.Enabled(slog.LevelInfo) && a.lk.queues.WaitsLong(w) {
		a.waitsLong = true
		a.lk.queues.Retry(w)
	}
}

func (a *acquisition) logLongWait() {
	a.waitsLong = false
	args := []any{"key", a.Keys.Lock, "waited", waitq.LongWait}
	if h := a.findHolder(); h != nil {
		args = append(args, "holder", h.describe())
		if metadata := h.info().Metadata; metadata != "" {
			args = append(args, "held_by", metadata[:min(len(metadata), maxText)])
		}
		if h.Age > 0 {
			args = append(args, "held_for", (h.Age + time.Since(h.At)).Round(time.Second))
		}
	}
	a.lk.log.Info("redislock: waiting for a lock for a long time", args...)
}

// findHolder returns the holder that Redis last reported, or else the local
// holder, or nil.
func (a *acquisition) findHolder() *holder {
	token, reported := a.lk.queues.Holder(&a.waiter)
	if !reported.At.IsZero() {
		return &holder{a.name(), reported}
	}
	for _, l := range a.lk.handles.Live(token) {
		return l.asHolder()
	}
	return nil
}
