package redislock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/transport"
)

// releaseGrace is how long Release keeps waiting after its context has ended,
// so that callers of a healthy Redis get the result instead of a context error.
const releaseGrace = 25 * time.Millisecond

// Release frees the lock and hands it to the next waiter. If the key no longer
// holds the lock's token, Release leaves it alone and returns [ErrNotHeld]: the
// protected work may have run twice. Each such loss is logged once.
//
// Renewal stops when Release is called. The handle ends as soon as the request
// is sent, whatever the result. A request that fails in transit is repeated a
// few times, each within the client's timeouts. On a quorum, each gets 5 s or
// [WithNodeTimeout]. Without a reply, a lost lock can go unnoticed. If a retry
// finds another holder and cannot rule out an overlap, Release logs a warning.
//
// If a request of the acquisition arrives after the lease has ended, it can take
// the lock again. Release or [Locker.Resume] then succeeds, even if another holder
// came between. [Locker.WithLock] still reports the loss.
//
// The lock is released even if ctx has ended. Release then returns within 50
// ms, if need be with an error that matches ctx.Err(), and continues in the
// background; see [Locker.Drain].
//
// A failed Release can be repeated, but ErrNotHeld is final. After a successful
// one, Release returns [ErrReleased], and after [Lock.Detach], [ErrDetached].
// Of concurrent calls, one succeeds. If nothing could be sent, the lock stays
// valid until it expires, but cannot be extended. A lock that has expired only
// on the local clock is released without an error.
func (l *Lock) Release(ctx context.Context) error {
	if l.isZero() {
		return l.wrapErr(opRelease, errNoLock)
	}
	defer l.observed.leaveRelease(ctx, l.observed.enterRelease())
	r, begun := l.beginRelease()
	switch {
	case !begun: // share the result of an earlier call
	case ctx.Done() == nil:
		l.releaseInline(ctx, r)
	default:
		go l.releaseInBackground(ctx, r)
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
//  2. releaseInline or releaseInBackground calls attemptRelease until it is done.
//  3. OnWrite ends the token's handles just before a request is written.
//  4. completeRelease records the result and wakes the callers.
type release struct {
	err  error         // what the next caller gets; guarded by Lock.mu
	done chan struct{} // closed when completeRelease has finished
}

// startRelease releases the lock without waiting for the result.
func (l *Lock) startRelease(ctx context.Context) *release {
	r, begun := l.beginRelease()
	if begun {
		go l.releaseInBackground(ctx, r)
	}
	return r
}

// disown records that nobody is left to repeat a failed release. The cleaner
// then takes over.
func (l *Lock) disown() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ownerless = true
}

// skipMinHold makes the release ignore WithMinHold.
func (l *Lock) skipMinHold() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.minHold = 0
}

// drop releases a lock that never reached its caller.
func (l *Lock) drop(ctx context.Context) {
	l.disown()
	l.skipMinHold()
	l.startRelease(ctx)
}

// beginRelease stops renewal and creates a release, which the caller must run.
// If there is one already that has not failed, it returns that one and false.
func (l *Lock) beginRelease() (r *release, begun bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.release == nil { // the work ends with the first release
		l.overran = l.term.Expired()
	}
	if begun = l.move(onRelease, nil); begun {
		// No handle can join these, because Resume now refuses the token.
		l.siblings = append(l.siblings, l.lk.handles.Of(l.spec.Token.Text, l)...)
		l.lk.pending.Begin(l.spec.Token.Text)
	}
	return l.release, begun
}

// releaseInline runs r in the goroutine of a caller that cannot be canceled,
// which is much faster. To bound the wait, it stops retrying when the lease
// has ended.
func (l *Lock) releaseInline(ctx context.Context, r *release) {
	err := failure.ErrGoexit
	defer func() { l.completeRelease(ctx, r, err) }()
	err = retry.Do(ctx, func(unbatched bool) (stop bool, err error) {
		stop, err = l.attemptRelease(ctx, unbatched)
		return stop || l.term.Expired(), err
	})
}

// releaseInBackground runs r in a goroutine that outlives ctx.
//
// On one server, attempts have no timeout besides the client's. Only the first
// reply can show that the lock was lost, so it must not be discarded for being
// slow.
func (l *Lock) releaseInBackground(ctx context.Context, r *release) (err error) {
	transport.GrowStack(0) // while it is cheap; the request starts many frames deeper
	ctx, err = context.WithoutCancel(ctx), failure.ErrGoexit
	defer func() { l.completeRelease(ctx, r, err) }()
	return retry.Do(ctx, func(unbatched bool) (bool, error) { return l.attemptRelease(ctx, unbatched) })
}

// attemptRelease sends one request and waits for the reply. It returns the result
// of the release so far, and whether another attempt would be pointless.
func (l *Lock) attemptRelease(ctx context.Context, unbatched bool) (stop bool, _ error) {
	began := releaseTime{time.Now(), !own.Is(l.term.Err(), ErrLost) && !l.term.Expired()}
	reply, err := l.sendRelease(ctx, began, unbatched)
	switch {
	case err != nil:
		return !failure.IsTransient(err), err
	case reply.Revoked, isRevoked(l.term.Err()):
		return true, errRevoked
	case reply.Found:
		return true, nil
	case l.freedByEarlierAttempt(reply):
		if l.claim.SawOtherHolder() || backend.TakenSince(reply, l.fence) {
			l.warnOfOtherHolder(l.unansweredErr)
		}
		return true, nil
	}
	return true, ErrNotHeld
}

// sendRelease sends a release that hands the lock to the next local waiter, if any.
func (l *Lock) sendRelease(ctx context.Context, began releaseTime, unbatched bool) (reply protocol.ReleaseReply, err error) {
	next, successor := l.lk.beginHandoff(l.spec)
	err = failure.ErrGoexit
	defer func() { // also if a client hook calls runtime.Goexit
		maybeExecuted := failure.MaybeExecuted(err)
		if err == nil || maybeExecuted {
			l.releaseSent() // a mock of the client writes nothing
		}
		if maybeExecuted && l.unanswered.at.IsZero() {
			l.unanswered, l.unansweredErr = began, err
		}
		l.lk.endHandoff(ctx, successor, reply, err)
	}()
	return l.claim.Release(ctx, backend.ReleaseAttempt{
		TTL: l.term.TTL(), Kept: l.minHoldArg(), Next: next,
		Unbatched: unbatched, MayBeFreed: l.unanswered.inTime, WriteHook: (*releaseHook)(l),
	})
}

// A releaseTime says when an attempt to release began.
type releaseTime struct {
	at     time.Time
	inTime bool // the lock was not known to be lost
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

// OnWrite implements [transport.WriteHook].
func (h *releaseHook) OnWrite() { (*Lock)(h).releaseSent() }

// releaseSent ends every handle of the token, because the running release may
// take effect at any time from now on.
func (l *Lock) releaseSent() {
	var siblings []*Lock
	l.mu.Lock()
	l.move(onSend, nil)
	if l.state == stateReleasing {
		siblings = l.siblings
	}
	l.mu.Unlock()
	for _, sibling := range siblings {
		sibling.lose(errReleasedByOther)
	}
}

// freedByEarlierAttempt reports whether to credit an earlier attempt, whose
// reply was lost, with freeing a lock that this one did not find. It does
// unless Redis has evidence to the contrary. A record of released tokens would
// decide every case, but every release would pay for it.
func (l *Lock) freedByEarlierAttempt(reply protocol.ReleaseReply) bool {
	return l.unanswered.inTime && !reply.Lost && !backend.TakenBefore(l.unanswered.at, reply, l.fence, l.spec.Keys.Shared)
}

// completeRelease records the result of r and wakes its callers. It runs
// exactly once for each release, and does not block.
func (l *Lock) completeRelease(ctx context.Context, r *release, err error) {
	if err != nil && !own.Is(err, ErrNotHeld) {
		l.warnOfOverrun()
		if l.claim.SawOtherHolder() {
			l.warnOfOtherHolder(err)
		}
	}
	var siblings []*Lock
	l.mu.Lock()
	if l.ownerless { // the cleaner may take over, and it has no write hook
		l.move(onSend, nil)
	}
	l.move(onResult, err)
	orphaned := l.state != stateEnded && l.ownerless
	if orphaned || l.state == stateEnded {
		siblings, l.siblings = l.siblings, nil
	}
	l.mu.Unlock()

	for _, sibling := range siblings {
		sibling.lose(errReleasedByOther)
	}
	for _, sibling := range siblings { // only now that all of them have ended
		sibling.claim.UndoLate(ctx, l.minHoldArg())
	}
	if orphaned {
		l.claim.Undo(ctx, cleanup.ReleaseFailed)
	}
	if own.Is(err, ErrNotHeld) && !isRevoked(err) {
		l.explainLoss()
	}
	if l.spec.Keys.Shared || err != nil { // there may have been no handoff
		l.wakeWaiters()
	}
	l.lk.pending.End(l.spec.Token.Text)
	close(r.done)
}

// awaitRelease returns the result of r, waiting as long as budget allows.
func (l *Lock) awaitRelease(ctx context.Context, r *release, budget *deadline.Budget) error {
	if !budget.Wait(r.done) {
		l.releaseSent() // it goes on in the background, even if nothing was sent yet
		err := failure.NoReply(budget.Waited())
		if ctx.Err() != nil {
			err = failure.ContextError(ctx)
		}
		l.warnOfOverrun()
		// The program may exit before the release ends. After a short wait,
		// though, the replies that clear the lock may just be on their way.
		if budget.Waited() >= finishGrace && l.claim.SawOtherHolder() {
			l.warnOfOtherHolder(err)
		}
		return l.wrapErr(opRelease, err)
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if r.err != nil {
		return l.requestFailed(opRelease, r.err)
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
	if ctx.Err() == nil {
		return
	}
	limit, cancel := context.WithTimeout(context.Background(), cleanupGrace)
	defer cancel()
	l.lk.awaitToken(limit, l.spec.Token.Text)
}
