package redislock

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
	"github.com/redislock/redislock/internal/waitq"
)

// releaseGrace is how long Release keeps waiting after its context has ended,
// so that callers of a healthy Redis get the result instead of a context error.
const releaseGrace = 25 * time.Millisecond

// Release frees the lock and hands it to the next waiter. If the key no longer
// holds the lock's token, Release leaves it alone and returns [ErrNotHeld]: the
// protected work may have run twice. Each such loss is logged once.
//
// Renewal stops when Release is called. The handle ends as soon as the request
// is sent, whatever the result, because another process may hold the lock from
// then on. A request that fails in transit is sent up to three times, each
// limited by the client's timeouts.
//
// The lock is released even if ctx has ended. Release then returns within 50
// ms, if need be with an error that matches ctx.Err(), and continues in the
// background; see [Locker.Drain].
//
// A failed Release can be repeated, but ErrNotHeld is final. After a successful
// one, Release returns [ErrReleased], and after [Lock.Detach], [ErrDetached].
func (l *Lock) Release(ctx context.Context) error {
	if l.isZero() {
		return l.failed(opRelease, errNoLock)
	}
	defer l.observed.leaveRelease(ctx, l.observed.enterRelease())
	r, begun := l.beginRelease()
	switch {
	case !begun: // share the result of an earlier call
	case ctx.Done() == nil:
		l.releaseInline(ctx, r)
	default:
		l.releaseAsync(ctx, r)
	}
	err := l.awaitRelease(ctx, r, &deadline.Budget{Cancel: ctx.Done(), Grace: releaseGrace})
	if err == nil {
		l.awaitCleanup(ctx)
	}
	l.flushLog(ctx, err)
	return err
}

// A release is one series of attempts to free a lock. It takes these steps,
// whether or not a caller waits for it in awaitRelease:
//
//  1. beginRelease stops renewal.
//  2. releaseInline or releaseAsync makes the attempts.
//  3. releaseHook ends the handle just before a request is written.
//  4. endReleaseAttempt applies the reply or failure of each attempt.
//  5. completeRelease records the result and wakes the callers.
//
// Its fields are guarded by Lock.mu.
type release struct {
	state releaseState
	err   error         // what the next caller gets
	done  chan struct{} // closed when completeRelease has finished
}

type releaseState uint8

const (
	releaseRunning  releaseState = iota
	releaseFailed                // Redis may still hold the token; can be repeated
	releaseSettled               // Redis has replied that the token is gone
	releaseDetached              // Detach has taken the place of the release
)

// is reports whether r exists and is in the given state.
func (r *release) is(state releaseState) bool { return r != nil && r.state == state }

// startRelease releases the lock without waiting for the result.
func (l *Lock) startRelease(ctx context.Context) *release {
	r, begun := l.beginRelease()
	if begun {
		l.releaseAsync(ctx, r)
	}
	return r
}

// startFinalRelease is like startRelease, for a lock that has no owner left to
// repeat a failed release. The cleaner takes over in that case.
func (l *Lock) startFinalRelease(ctx context.Context) *release {
	l.mu.Lock()
	l.ownerless = true
	l.mu.Unlock()
	return l.startRelease(ctx)
}

// drop releases a lock that never reached its caller, ignoring WithMinHold.
func (l *Lock) drop(ctx context.Context) {
	l.mu.Lock()
	l.minHold = 0
	l.mu.Unlock()
	l.startFinalRelease(ctx)
}

// beginRelease stops renewal and creates a release, which the caller must run.
// If there is one already that has not failed, it returns that one and false.
func (l *Lock) beginRelease() (r *release, begun bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.release != nil && !l.release.is(releaseFailed) {
		return l.release, false
	}
	l.watchdog.stop()
	l.unpinLocked()
	l.release = &release{done: make(chan struct{})}
	l.lk.pending.Begin(l.spec.Token.Text)
	return l.release, true
}

// releaseInline runs r in the goroutine of a caller that cannot be canceled,
// which is much faster. To bound the wait, it stops retrying when the lease
// has ended.
func (l *Lock) releaseInline(ctx context.Context, r *release) {
	err := transport.ErrInterrupted // remains if a client hook panics
	defer func() { l.completeRelease(ctx, r, err) }()
	err = transport.Retry(ctx, func(unbatched bool) (stop bool, err error) {
		stop, err = l.attemptRelease(ctx, unbatched)
		return stop || l.term.Expired(), err
	})
}

// releaseAsync runs r in the background. If the backend allows it, the first
// attempt uses a callback, because a goroutine that waits for the reply would
// cost more than the request.
//
// Attempts have no timeout besides the client's. Only the first reply can show
// that the lock was lost, so it must not be discarded for being slow.
func (l *Lock) releaseAsync(ctx context.Context, r *release) {
	detached := context.WithoutCancel(ctx)
	claim, ok := l.claim.(backend.ReleaseStarter)
	if !ok {
		go l.retryRelease(detached, r, nil)
		return
	}
	request, a := l.beginReleaseAttempt()
	claim.StartRelease(detached, request, func(reply protocol.ReleaseReply, err error) {
		if stop, err := l.endReleaseAttempt(detached, a, reply, err); stop {
			l.completeRelease(detached, r, err)
		} else {
			go l.retryRelease(detached, r, err)
		}
	})
}

// retryRelease makes the remaining attempts of r in a background goroutine.
// first is the error of the first attempt, or nil if none was made.
func (l *Lock) retryRelease(ctx context.Context, r *release, first error) (err error) {
	defer func() { l.completeRelease(ctx, r, err) }()
	transport.Recover(func() {
		err = transport.RetryAfter(ctx, first, func(unbatched bool) (bool, error) {
			return l.attemptRelease(ctx, unbatched)
		})
	}, func(p *transport.PanicError) {
		p.Log(l.lk.log)
		err = p
	})
	return err
}

// attemptRelease sends one request and waits for the reply.
func (l *Lock) attemptRelease(ctx context.Context, unbatched bool) (stop bool, err error) {
	request, a := l.beginReleaseAttempt()
	request.Unbatched = unbatched
	var reply protocol.ReleaseReply
	err = transport.ErrInterrupted // remains if a client hook panics
	defer func() { stop, err = l.endReleaseAttempt(ctx, a, reply, err) }()
	reply, err = l.claim.Release(ctx, request)
	return false, err
}

// A releaseAttempt is the state of one request while it is in flight.
type releaseAttempt struct {
	successor *waitq.Waiter // the local waiter it hands the lock to, or nil
	inTime    bool          // the lease was valid when it began
}

// beginReleaseAttempt prepares a request. The caller must report its outcome to
// endReleaseAttempt.
func (l *Lock) beginReleaseAttempt() (request backend.ReleaseAttempt, a releaseAttempt) {
	cause, _ := l.term.Peek()
	a.inTime = (cause == nil || errors.Is(cause, ErrReleased)) && !l.term.Expired()
	l.lk.handles.BeginRelease(l.spec.Token.Text)
	request = backend.ReleaseAttempt{TTL: l.term.TTL(), Kept: l.minHoldArg(), WriteHook: (*releaseHook)(l)}
	request.Next, a.successor = l.lk.beginHandoff(l.spec)
	return request, a
}

// minHoldArg returns the minimum hold and the server time it counts from. The
// fence is that time unless the server's clock was set back, and l.granted is
// late if the grant was found by polling, so the earlier of the two is used.
func (l *Lock) minHoldArg() protocol.MinHold {
	granted := l.fence
	if l.granted > 0 {
		granted = min(granted, l.granted)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	return protocol.MinHold{Granted: granted, Least: l.minHold}
}

// releaseHook keeps OnWrite out of the public methods of Lock.
type releaseHook Lock

// OnWrite ends every handle of the token just before a release is written.
func (h *releaseHook) OnWrite() {
	l := (*Lock)(h)
	l.term.MayEnd(ErrReleased)
	if l.endSiblings() {
		l.cleanUp(context.Background()) // a quorum may have completed already
	}
}

// endSiblings ends the other handles of l's token, and reports whether there
// were any. The release is deliberate, so their loss is not logged.
func (l *Lock) endSiblings() bool {
	ended := l.lk.endHandles(l.spec.Token.Text, l, errReleasedByOther, EventReleased)
	if len(ended) == 0 {
		return false
	}
	for _, sibling := range ended {
		sibling.mu.Lock()
		sibling.lossLogged = true
		sibling.mu.Unlock()
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.siblings = append(l.siblings, ended...)
	return true
}

// endReleaseAttempt applies the outcome of a request. It returns the result of
// the release so far, and whether another attempt would be pointless.
func (l *Lock) endReleaseAttempt(ctx context.Context, a releaseAttempt, reply protocol.ReleaseReply, err error) (stop bool, _ error) {
	defer l.lk.handles.EndRelease(l.spec.Token.Text)
	l.lk.endHandoff(ctx, a.successor, reply, err)
	switch {
	case err == nil:
		return true, l.applyReleaseReply(reply)
	case transport.MaybeExecuted(err):
		l.sentInTime = l.sentInTime || a.inTime
		l.markUnconfirmed()
		l.endWith(ErrReleased)
	default:
		l.term.DidNotEnd()
	}
	return !transport.IsTransient(err), err
}

// applyReleaseReply ends the handle and returns the result of the release.
func (l *Lock) applyReleaseReply(reply protocol.ReleaseReply) error {
	cause, _ := l.term.Peek()
	switch {
	case isRevoked(cause): // reported when it was found
		return errRevoked
	case reply.Revoked:
		l.loseAtRelease(errLostRevoked)
		l.logLoss("redislock: lock lost", l.failed(opHold, errLostRevoked))
		return errRevoked
	case reply.Found, l.sentInTime && !reply.Lost:
		// If nothing was found, assume that the attempt whose reply was lost
		// did the work. A record of released tokens in Redis would make that
		// certain, but every release would pay for it.
		l.endWith(ErrReleased)
		return nil
	}
	l.loseAtRelease(errNothingToRelease)
	l.logLoss("redislock: nothing to release; the work may have run twice", ErrNotHeld)
	l.explainLoss()
	return ErrNotHeld
}

// loseAtRelease records a loss that a release has found. The handle may have
// ended as released when the request was sent; Err still reports the loss,
// unless it has already returned another error.
func (l *Lock) loseAtRelease(why *lossError) {
	l.lose(why)
	if errors.Is(l.term.Err(), ErrReleased) {
		_ = l.report(l.failed(opHold, why))
	}
}

// markUnconfirmed makes Resume refuse the token for as long as a delayed
// release could still free the lock.
func (l *Lock) markUnconfirmed() {
	l.lk.handles.MarkUnconfirmed(l.spec.Token.Text, l.term.TTL(), cleanup.Window)
}

// completeRelease records the result of r and wakes its callers. It runs
// exactly once for each release, and does not block.
func (l *Lock) completeRelease(ctx context.Context, r *release, err error) {
	l.mu.Lock()
	r.state, r.err = releaseFailed, err
	if err == nil || errors.Is(err, ErrNotHeld) {
		r.state = releaseSettled
		l.lk.handles.Confirm(l.spec.Token.Text)
	}
	l.emitReleaseEnd(err)
	failed, ownerless := r.is(releaseFailed), l.ownerless
	l.mu.Unlock()

	if failed && ownerless {
		l.abandonRelease(r)
	} else if cause, final := l.term.Peek(); failed && final {
		l.endWith(cause) // the write hook ends a term but leaves it watched
	}
	l.cleanUp(ctx)
	if l.spec.Keys.Shared { // its release carries no successor
		l.wakeWaiters()
	}
	l.lk.pending.End(l.spec.Token.Text)
	close(r.done)
}

// emitReleaseEnd reports the end of the handle, if it has ended, given the
// result of its release. l.mu must be held.
func (l *Lock) emitReleaseEnd(err error) {
	if l.observed == nil {
		return
	}
	switch cause, final := l.term.Peek(); {
	case !final:
	case err == nil:
		l.observed.ended(EventReleased, nil)
	case isRevoked(cause), isRevoked(err):
		l.observed.ended(EventRevoked, l.failed(opHold, errLostRevoked))
	case errors.Is(err, ErrNotHeld):
		l.observed.ended(EventNotHeld, l.failed(opRelease, err))
	default:
		l.observed.ended(EventReleased, l.failed(opRelease, err))
	}
}

// cleanUp passes to the cleaner whatever the token may still have in Redis. It
// does nothing while another attempt to release may follow.
func (l *Lock) cleanUp(ctx context.Context) {
	var siblings []*Lock
	l.mu.Lock()
	orphaned := l.release.is(releaseFailed) && l.ownerless
	if orphaned || l.release.is(releaseSettled) {
		siblings, l.siblings = l.siblings, nil
	}
	l.mu.Unlock()
	if orphaned {
		l.claim.Undo(ctx)
	}
	for _, sibling := range siblings {
		sibling.claim.UndoLate(ctx)
	}
}

// awaitRelease returns the result of r, waiting as long as budget allows.
func (l *Lock) awaitRelease(ctx context.Context, r *release, budget *deadline.Budget) error {
	if !budget.Wait(r.done) {
		l.abandonRelease(r)
		l.cleanUp(ctx) // in case r has just completed
		if ctx.Err() != nil {
			return l.failed(opRelease, transport.ContextError(ctx))
		}
		return l.failed(opRelease, transport.NoReply(budget.Waited()))
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.err != nil {
		return l.failed(opRelease, r.err)
	}
	r.err = ErrReleased // only one caller succeeds
	return nil
}

// cleanupGrace limits awaitCleanup. With releaseGrace it stays below 50 ms.
const cleanupGrace = 20 * time.Millisecond

// awaitCleanup waits briefly for what a successful release has left running,
// such as requests to the slower servers of a quorum. It does so only if ctx
// has ended, since the process may then be about to exit.
func (l *Lock) awaitCleanup(ctx context.Context) {
	if ctx.Err() == nil || !l.lk.pending.Has(l.spec.Token.Text) {
		return
	}
	limit, cancel := context.WithTimeout(context.Background(), cleanupGrace)
	defer cancel()
	_ = l.lk.pending.Wait(limit, l.spec.Token.Text) // the rest runs in the background
}

// abandonRelease ends a handle whose release continues in the background, where
// it may take effect at any time even if nothing has been sent yet.
func (l *Lock) abandonRelease(r *release) {
	l.mu.Lock()
	if !r.is(releaseSettled) {
		l.markUnconfirmed()
	}
	l.endWith(ErrReleased)
	if r.is(releaseFailed) {
		l.emitReleaseEnd(r.err)
	}
	ownerless := l.ownerless
	l.mu.Unlock()
	if ownerless { // the cleaner's requests have no write hook
		l.endSiblings()
	}
}
