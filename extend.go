package redislock

import (
	"cmp"
	"context"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
)

// Extend sets the lease to ttl from now, which may also shorten it. A watchdog
// renews with the new ttl from then on.
//
// Extend never recreates a lock. It returns [ErrNotHeld] if the lock was lost,
// [ErrReleased] once Release has been called, [ErrDetached] after Detach and
// [ErrInvalidTTL] if ttl is less than [MinTTL].
//
// It takes one round trip, or a few if requests fail in transit, and
// returns within 50 ms of the end of ctx. After such a failure the lock keeps
// the rest of its lease, or ttl if that is shorter. Concurrent calls on one
// Lock run one at a time.
//
// Shortening a lease takes a second request, which the server refuses once a window
// has passed. The window is the time that the first request took, plus a third of ttl
// or a second, whichever is less. If the second request gets no reply, Extend waits
// out the window, so that no later lease can be cut. If ctx ends first, Extend still
// returns nil if it has set the lease, and the next Extend waits for the rest of the
// window. Renewals never wait.
//
// A server's clock that goes back prolongs the window, and so does a change to a
// primary whose clock is behind. A delayed request can then cut a later lease of any
// handle of the token, which can give two holders.
//
// On a quorum, a slow minority adds a brief wait. A distant minority keeps the longer
// lease. If the holder dies, those servers stay taken until it ends. [Locker.Resume]
// with [WithNewToken] avoids that.
//
// Under [WithStrictReplicas], Extend also waits for replicas. After
// [ErrNotReplicated], the lock likewise keeps the rest of its lease, or ttl if
// that is shorter.
func (l *Lock) Extend(ctx context.Context, ttl time.Duration) error {
	if l.isZero() {
		return l.wrapErr(opExtend, errNoLock)
	}
	if err := checkTTL(ttl); err != nil {
		return l.wrapErr(opExtend, err)
	}
	err := l.extend(ctx, min(ttl, protocol.MaxLease), 0)
	l.awaitCuts(ctx)
	if err = l.extendResult(err); err != nil {
		l.flushLog(ctx, err)
		return l.requestFailed(opExtend, err)
	}
	if l.observed != nil {
		l.observed.extended(ctx, l.term.Remaining())
	}
	return nil
}

// extend waits for any other Extend of l, and then makes attempts until one
// decides the result. The caller must go on to awaitCuts and extendResult. For burst,
// see [backend.ExtendAttempt].
func (l *Lock) extend(ctx context.Context, ttl time.Duration, burst int) error {
	if ctx.Err() != nil {
		return failure.ContextError(ctx)
	}
	l.mu.Lock()
	if l.extending == nil {
		l.extending = make(chan struct{}, 1)
	}
	l.mu.Unlock()
	select {
	case l.extending <- struct{}{}:
		defer func() { <-l.extending }()
	case <-ctx.Done():
		return failure.ContextError(ctx)
	}
	if !l.awaitCuts(ctx) {
		return failure.ContextError(ctx)
	}
	if err := l.checkHeld(); err != nil {
		return err
	}

	// A shorter lease counts from now, whatever becomes of the requests.
	if l.term.Shorten(ttl) {
		l.watchdog.renewIn(ttl / renewalsPerTTL)
	}
	l.lk.handles.RecordTTL(l.spec.Token.Text, ttl)
	defer l.watchdog.reschedule()

	decided := false
	err := retry.Do(ctx, func(unbatched bool) (_ bool, err error) {
		decided, err = l.attemptExtend(ctx, backend.ExtendAttempt{TTL: ttl, Unbatched: unbatched, Cuts: &l.lk.cuts, Burst: burst})
		return decided, err
	})
	if decided {
		return err
	}
	return failure.WithContextError(ctx, err)
}

// attemptExtend makes one attempt and applies its outcome. decided is false if a
// request failed and the lock is still held.
func (l *Lock) attemptExtend(ctx context.Context, a backend.ExtendAttempt) (decided bool, err error) {
	ttl := a.TTL
	a.Confirm = func(sent time.Time) error {
		ended := l.checkHeld()
		if ended == nil {
			l.term.Extended(sent, ttl)
		}
		return ended
	}
	reply, err := l.claim.Extend(ctx, a)
	if err == nil && reply.Revoked {
		l.freeRevoked(ctx, l.endRevoked())
		return true, errRevoked
	}
	if ended := l.checkHeld(); ended != nil {
		return true, ended // a handle never comes back, whatever Redis did
	}
	switch {
	case err != nil:
		return false, err
	case !reply.Held:
		l.lose(errGone)
		return true, ErrNotHeld
	}
	return true, nil
}

// awaitCuts waits until no earlier request can shorten the lease, or the lock ends.
// It reports false if ctx ends first.
func (l *Lock) awaitCuts(ctx context.Context) bool {
	if done := l.lk.cuts.Done(l.spec.Token.Text); done != nil {
		select {
		case <-done:
		case <-l.Done():
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// extendResult returns err, the result of extend, or else why the lock has ended since.
func (l *Lock) extendResult(err error) error {
	defer l.logFoundLoss()
	return cmp.Or(err, l.checkHeld())
}
