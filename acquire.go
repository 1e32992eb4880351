package redislock

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/waitq"
)

// Acquire acquires the named lock with a lease of ttl. If the lock is held, it
// waits until the lock is granted, ctx ends or the [WithWait] limit is reached.
// ctx limits only the wait: canceling it later does not release the lock.
//
// The caller must call [Lock.Release]. The lease is renewed only with
// [WithWatchdog]. [Locker.WithLock] does both, and suits most uses.
//
// Acquire returns within 50 ms of the end of ctx. The error then matches
// ctx.Err(), and also [ErrNotAcquired] if the lock was last seen held. A failed
// call leaves no lock behind. If need be, it cleans up in the background; see
// [Locker.Drain].
//
// Calls on one Locker are served in order of arrival, and Lockers take turns.
// The manual's page on [waiting] has the exceptions, such as overload.
//
// If Redis is unavailable, Acquire returns the error after a few attempts. On a
// silent server or majority they take 3 to 15 s, depending on ttl. Without a
// quorum, a call that neither ctx nor WithWait limits uses the client's timeouts
// instead. With [WithOutageWait], Acquire keeps trying, as through a restart.
//
// Once Acquire has seen the lock held, or its Cluster slot moving, it waits
// through outages. Final errors always end the call. They include WRONGTYPE,
// NOPERM, OOM and DENIED, and MOVED unless the client is a Cluster client.
//
// An invalid name returns [ErrInvalidName] and a ttl below [MinTTL] returns
// [ErrInvalidTTL], without contacting Redis. Every method caps ttl at 100
// years.
//
// [waiting]: https://github.com/redislock/redislock/blob/main/docs/waiting.md
func (lk *Locker) Acquire(ctx context.Context, name string, ttl time.Duration, opts ...AcquireOption) (*Lock, error) {
	return lk.acquire(ctx, name, ttl, lk.opts.plain.with(opts))
}

// TryAcquire acquires the named lock with a lease of ttl without waiting for
// it. It returns [ErrNotAcquired] if the lock is held or another process is
// ahead in the queue. Inside [Locker.WithLock] for the same name, an exclusive
// request returns ErrNotAcquired too, and a shared one [ErrDeadlock].
//
// It takes one round trip, or a few if requests fail in transit. Like
// [Locker.Acquire], it returns within 50 ms of the end of ctx and leaves no lock
// behind when it fails.
func (lk *Locker) TryAcquire(ctx context.Context, name string, ttl time.Duration, opts ...AcquireOption) (*Lock, error) {
	a, err := lk.newAcquisition(ctx, opAcquire, name, ttl, lk.opts.plain.with(opts))
	if err != nil {
		return nil, err
	}
	// Redis itself refuses a nested exclusive request.
	if a.Keys.Shared && heldByCaller(ctx, lk.backend, a.Keys.Lock) {
		return a.emitResult(ctx, nil, a.failed(ErrDeadlock))
	}
	return a.try(ctx)
}

// acquire implements every call that may wait for one name. The requests are
// sent by try or wait, and finish withdraws them if the call fails.
func (lk *Locker) acquire(ctx context.Context, name string, ttl time.Duration, opts acquireOptions) (*Lock, error) {
	a, err := lk.newAcquisition(ctx, opAcquire, name, ttl, opts)
	if err != nil {
		return nil, err
	}
	if heldByCaller(ctx, lk.backend, a.Keys.Lock) {
		return a.emitResult(ctx, nil, a.failed(ErrDeadlock))
	}
	if opts.hasWait && opts.wait == 0 {
		return a.try(ctx)
	}
	lock, err := a.wait(ctx)
	if !own.Is(err, errRevokedUnseen) {
		return a.finish(ctx, lock, err)
	}
	if a.waitLimit != nil {
		if opts.wait = time.Until(a.waitLimit.End); opts.wait <= 0 {
			a.gaveUp = true
			return a.finish(ctx, nil, ErrNotAcquired)
		}
	}
	a.claim.Undo(ctx, cleanup.Revoked)
	return lk.acquire(ctx, name, ttl, opts)
}

// An acquisition is one call of Acquire, TryAcquire or Resume. All its requests
// carry the same token, which makes them safe to repeat.
type acquisition struct {
	*protocol.Spec // owned by claim

	lk       *Locker
	opts     acquireOptions
	claim    backend.Claim
	observed *observation // nil without an observer
	resumes  bool         // the call is Resume
	blocker  *holder      // the holder that the call lost to, if known

	// The remaining fields are used only by calls that wait.
	waiter    waitq.Waiter
	waitLimit *deadline.Limit // nil without WithWait
	source    waitq.Source    // origin of the grant that an attempt is confirming
	gaveUp    bool            // ctx or waitLimit ended the wait
	warned    bool            // an outage was logged
	waitsLong bool            // the next attempt is followed by a log record
}

// newAcquisition validates the arguments and creates a token.
func (lk *Locker) newAcquisition(ctx context.Context, op, name string, ttl time.Duration, opts acquireOptions) (*acquisition, error) {
	lk.opts.warnOfBareNumbers(opts.bare)
	keys, err := lk.keysFor(name)
	keys.Shared = opts.shared
	name = lk.naming.NameOf(keys.Lock) // a copy, since events outlive the call
	a := &acquisition{lk: lk, resumes: op == opResume, opts: opts, observed: lk.opts.observer.observe(ctx, name, keys.Lock)}
	a.claim = lk.backend.Claim(protocol.Spec{Keys: keys, TTL: min(ttl, protocol.MaxLease), Metadata: opts.metadata, Limit: opts.limit})
	a.Spec = a.claim.LockSpec()
	if a.observed != nil {
		a.observed.base.Shared, a.observed.base.Purpose = opts.shared, opts.purpose
	}
	if err == nil {
		err = checkTTL(ttl)
	}
	if err == nil {
		err = opts.check(lk.opts.quorum)
	}
	if err == nil && ctx.Err() != nil {
		err = failure.ContextError(ctx)
	}
	if err != nil {
		_, err = a.emitResult(ctx, nil, a.failed(err))
		return nil, err
	}
	a.Token = protocol.NewToken(uuid.NewString())
	return a, nil
}

func (a *acquisition) name() string { return a.lk.naming.NameOf(a.Keys.Lock) }

// try acquires the lock if it is free, bypassing the local queue.
func (a *acquisition) try(ctx context.Context) (*Lock, error) {
	if a.Keys.Shared {
		if reported, blocked := a.lk.queues.Blocked(a.Keys.Lock); blocked {
			if !reported.At.IsZero() {
				a.blocker = &holder{a.name(), reported}
			}
			return a.finish(ctx, nil, ErrNotAcquired)
		}
	}
	a.lk.clocks.Begin()
	defer a.lk.clocks.End()
	var r protocol.AcquireReply
	var err error
	_ = retry.Do(ctx, func(unbatched bool) (bool, error) {
		a.observed.attempted()
		r, err = a.claim.Acquire(ctx, backend.AcquireAttempt{Unbatched: unbatched, NoWait: true})
		return !waitq.Retryable(err) || r.Final, err
	})
	if err != nil {
		return a.finish(ctx, nil, failure.WithContextError(ctx, err))
	}
	if !r.Acquired {
		if r.HolderKnown {
			a.blocker = newHolder(a.name(), r.Left, r.Fence, r.Value)
		}
		return a.finish(ctx, nil, ErrNotAcquired)
	}
	lock := a.lockFrom(r)
	a.lk.noteHeld(lock)
	return a.finish(ctx, lock, nil)
}

// lockFrom returns the lock that r grants. The lease counts from the request,
// because the reply may have been delayed.
func (a *acquisition) lockFrom(r protocol.AcquireReply) *Lock {
	return a.lk.newLock(a, waitq.Grant{Fence: r.Fence, Server: r.Server, Anchor: r.Sent, Source: a.source})
}

// via classifies a grant for the observer.
func (a *acquisition) via(source waitq.Source) Via {
	switch {
	case a.resumes:
		return ViaResume
	case source == waitq.FromHandoff:
		return ViaLocal
	case source == waitq.FromPush:
		return ViaPush
	case a.waiter.Owner == nil: // never joined a queue
		return ViaFree
	}
	if contended, _ := a.lk.queues.LastReply(&a.waiter); contended {
		return ViaPoll
	}
	return ViaFree
}

// finish completes the call. On failure it withdraws the token, which Redis may
// have queued or granted in a reply that never arrived.
func (a *acquisition) finish(ctx context.Context, lock *Lock, err error) (*Lock, error) {
	if err == nil {
		return a.emitResult(ctx, lock, nil)
	}
	failedAt := time.Now()
	a.claim.Undo(ctx, cleanup.CallerLeft)
	if a.warned || own.As(err, new(*failure.PanicError)) {
		a.lk.log.Wait(ctx)
	}
	if a.gaveUp || ctx.Err() != nil {
		a.awaitWithdrawal(failedAt)
	}
	return a.emitResult(ctx, nil, a.failed(err))
}

// withdrawGrace is how long a call that gives up waits for its withdrawal. The
// call must still return within 50 ms.
const withdrawGrace = 30 * time.Millisecond

// awaitWithdrawal briefly waits until Redis has dropped the token. A process
// often exits right after a canceled call, and an unfinished withdrawal could
// leave the lock orphaned for its whole TTL.
func (a *acquisition) awaitWithdrawal(since time.Time) {
	grace := withdrawGrace
	if a.opts.inSet {
		grace /= 2 // a set also has to release its other locks
	}
	if a.waitLimit.Expired() {
		since = a.waitLimit.End // replyGrace may have passed since
	}
	limit, cancel := context.WithDeadline(context.Background(), since.Add(grace))
	defer cancel()
	if handoff := a.lk.queues.PendingHandoff(&a.waiter); handoff != nil { // it may grant or queue the token again
		select {
		case <-handoff:
		case <-limit.Done():
		}
	}
	a.lk.awaitToken(limit, a.Token.Text)
}

// failed wraps err in an [Error].
func (a *acquisition) failed(err error) error {
	if !own.Is(err, ErrNotAcquired) {
		err = a.lk.deployment.Advise(err, a.Keys.Lock)
	}
	e := &Error{Op: opAcquire, Key: a.Keys.Lock, Err: err}
	if a.resumes {
		e.Op = opResume
	}
	if a.blocker != nil && own.Is(err, ErrNotAcquired) {
		e.Holder, e.Err = a.blocker.info(), refusedError{err, a.blocker.describe()}
	}
	if a.opts.runsFn {
		e.Err = notRunError{e.Err}
	}
	return e
}

// emitResult reports the result to the observer and returns it unchanged.
func (a *acquisition) emitResult(ctx context.Context, lock *Lock, err error) (*Lock, error) {
	switch {
	case a.observed == nil, a.opts.inSet: // a set reports its own result
	case err != nil:
		a.observed.refused(ctx, a.Token.Text, err)
	default:
		returned := false
		defer func() {
			if !returned { // the observer called runtime.Goexit
				lock.drop(ctx)
			}
		}()
		a.observed.acquired(ctx)
		returned = true
	}
	return lock, err
}
