package redislock

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/transport"
	"github.com/redislock/redislock/internal/waitq"
)

// Resume adopts a lock that another process gave up with [Lock.Detach], and
// sets its lease to ttl. The lock keeps its metadata and stays shared or
// exclusive. Resume never creates a lock: it returns [ErrNotHeld] if token does
// not hold it. It blocks and validates its arguments like [Locker.TryAcquire],
// and shortens a lease like [Lock.Extend]. Without [WithNewToken], see
// [Lock.Detach] for the risk of two holders.
//
// Every Resume of a token succeeds, with the same fence, unless [WithNewToken]
// is given. On a quorum the fence may grow.
//
// If one handle of a token shortens the lease, the others keep trusting their own.
// That can give two holders, so detach a handle before its token is resumed.
//
// Releasing one handle of a token ends the others with [ErrLost]: at once within
// a Locker, and elsewhere at their next request. Resume returns [ErrReleased] if
// this Locker has sent a release of the token that may still take effect.
//
// After an error the lock is left to its lease, which may have been set to ttl.
// If WithNewToken has already replaced the token, the lock is released.
func (lk *Locker) Resume(ctx context.Context, name, token string, ttl time.Duration, opts ...AcquireOption) (*Lock, error) {
	a, err := lk.newAcquisition(ctx, opResume, name, ttl, lk.opts.plain.with(opts))
	if err != nil {
		return nil, err
	}
	lock, err := a.resume(ctx, strings.Clone(token))
	if err != nil {
		err = a.failed(err)
	}
	return a.emitResult(ctx, lock, err)
}

var (
	errNoFence        = transport.Unexpected("no fence")
	errResumedTooLate = fmt.Errorf("%w: its release may yet be executed", ErrReleased)
	errTokenReplaced  = &lossError{why: "it was resumed with a new token", routine: true}
)

// resume extends the lease of token and returns a new handle for it. It fails
// if this Locker starts to release the token in the meantime.
func (a *acquisition) resume(ctx context.Context, token string) (lock *Lock, err error) {
	attempt := backend.ExtendAttempt{TTL: a.TTL, Adopt: true, Cuts: &a.lk.cuts, Confirm: func(time.Time) error { return nil }}
	a.Metadata = ""
	if a.opts.newToken {
		attempt.From = token
	} else {
		a.Token = protocol.NewToken(token)
	}
	if !protocol.IsToken(token) {
		return nil, fmt.Errorf("%w: malformed token", ErrNotHeld)
	}
	// The handle is listed before the check, so a release that the check misses
	// finds the handle and ends it.
	l := a.newHandle()
	l.mu.Lock()
	l.syncWithState()
	l.mu.Unlock()
	a.lk.clocks.Begin()
	defer func() {
		a.lk.clocks.End()
		if lock != nil {
			return
		}
		l.apply(onDetach, nil)
		if a.opts.newToken {
			a.claim.Undo(ctx, cleanup.CallerLeft) // only this call knows the new token
		}
	}()
	if a.lk.handles.Any(token, (*Lock).releaseMayRun) {
		return nil, errResumedTooLate
	}
	if !l.awaitCuts(ctx) {
		return nil, failure.ContextError(ctx)
	}
	a.claim.Adopt()

	var reply protocol.ExtendReply
	err = retry.Do(ctx, func(unbatched bool) (done bool, err error) {
		attempt.Unbatched = unbatched
		reply, err = a.claim.Extend(ctx, attempt)
		return false, err
	})
	l.awaitCuts(ctx)
	switch {
	case err != nil:
		return nil, failure.WithContextError(ctx, err)
	case reply.Revoked:
		a.releaseRevoked(ctx, token)
		return nil, errRevoked
	case !reply.Held:
		return nil, ErrNotHeld
	case reply.Fence == 0:
		return nil, errNoFence
	}
	if a.opts.newToken {
		a.lk.loseAll(token, errTokenReplaced)
	}
	if lease.From(reply.Sent, a.TTL).Remaining(time.Now()) <= 0 {
		return nil, backend.ErrLate
	}
	if !l.start(a, waitq.Grant{Fence: reply.Fence, Anchor: reply.Sent}) {
		return nil, errResumedTooLate
	}
	a.lk.noteHeld(l)
	return l, nil
}

// releaseRevoked frees a revoked lock on behalf of its holder. If the lock was
// detached, no other call would find the marker.
func (a *acquisition) releaseRevoked(ctx context.Context, token string) {
	if !a.lk.endRevoked(token) {
		return
	}
	claim := a.lk.backend.Claim(protocol.Spec{Keys: a.Keys, Token: protocol.NewToken(token), TTL: a.TTL})
	claim.Adopt()
	claim.Undo(ctx, cleanup.Revoked)
}
