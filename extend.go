package redislock

import (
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
// Shortening a lease takes a second round trip. On a quorum, a slow minority adds
// a brief wait, and may keep the longer lease until the release.
//
// If any server fails to answer the second request in time, that request may still
// run later. From then on, the Lock trusts no lease for more than this ttl. A longer
// Extend still returns nil, but [Lock.Until] shows the limit. Rarely, a closed idle
// connection has the same effect. To prevent that, set the client's ConnMaxIdleTime
// below the idle timeout of the server and of any gateway.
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
	if err := l.extend(ctx, min(ttl, protocol.MaxLease), 0); err != nil {
		l.flushLog(ctx, err)
		return l.requestFailed(opExtend, err)
	}
	if l.observed != nil {
		l.observed.extended(ctx, l.term.Remaining())
	}
	return nil
}

// extend waits for any other Extend of l, and then makes attempts until one
// decides the result. For burst, see [backend.ExtendAttempt].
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
	defer l.logFoundLoss()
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
		decided, err = l.attemptExtend(ctx, backend.ExtendAttempt{TTL: ttl, Unbatched: unbatched, Burst: burst})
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
	if reply.MayCut {
		l.term.MayBeCutTo(ttl)
	}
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
