package redislock

import (
	"time"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/own"
)

// A state is the place of a handle in its life cycle. Only [Lock.move] changes
// it. docs/internals/design.md has a diagram.
type state uint8

const (
	statePending     state = iota // not granted yet
	stateHeld                     // the only state in which the lease is renewed
	stateStopped                  // lost, or a release failed without effect
	stateReleasing                // a release is running
	stateUnconfirmed              // a release failed, and may yet take effect
	stateEnded                    // detached, or Redis has answered the release
)

// A trigger is something that happens to a handle.
type trigger uint8

const (
	onGrant   trigger = iota
	onLoss            // err is a *lossError
	onDetach          // Detach is called, or a Resume fails
	onRelease         // a release is requested
	onSend            // the release may take effect from now on
	onResult          // the release has finished with err
	onSettle          // a failed release can no longer take effect
)

// move is the transition function of a handle. It alone ends the term and emits
// the final event. It reports whether the trigger had an effect. l.mu must be
// held.
func (l *Lock) move(on trigger, err error) (moved bool) {
	switch from := l.state; {
	case from == stateEnded:
		return false

	case from == statePending && on == onGrant:
		l.state, moved = stateHeld, true

	case from == statePending: // it has no term to end, and no caller to tell
		l.state = stateEnded

	case on == onLoss:
		cause, event := l.wrapErr(opHold, err), EventLost
		if moved = l.term.End(cause); !moved {
			break
		}
		if own.Is(err, errReleasedByOther) { // deliberate, so no warning
			event, l.lossLogged = EventReleased, true
		} else if isRevoked(err) {
			event = EventRevoked
		}
		if from != stateReleasing { // which reports the loss with its result
			l.state = stateStopped
			l.observed.ended(event, cause)
			if !l.lk.log.IsDefault() || !l.mayBeIntended(cause) {
				l.logLoss("redislock: lock lost", cause)
			}
		}

	case on == onDetach && from != stateReleasing:
		cause := l.wrapErr(opHold, ErrDetached)
		if moved = l.term.End(cause); moved {
			l.state, l.runsFn = stateEnded, false
			l.release = &release{err: ErrDetached, done: closed}
			l.observed.ended(EventReleased, cause)
		}

	case on == onRelease && from != stateReleasing:
		l.state, l.runsFn, moved = stateReleasing, false, true
		l.release = &release{done: make(chan struct{})}

	case on == onSend && from == stateReleasing:
		moved = l.term.Err() == nil && l.term.End(l.wrapErr(opHold, ErrReleased))

	case on == onResult:
		l.release.err, moved = err, true
		switch {
		case err == nil, own.Is(err, ErrNotHeld):
			l.state = stateEnded
		case l.ownerless, !l.unanswered.at.IsZero():
			l.state = stateUnconfirmed
		default:
			l.state = stateStopped
		}
		if l.term.Err() != nil { // otherwise nothing was sent, and the lease lasts
			l.reportRelease(err)
		}

	case on == onSettle && from == stateUnconfirmed:
		l.state, moved = stateStopped, true
	}
	l.syncWithState()
	return moved
}

// syncWithState brings the watchdog, the settle timer and the Locker's table of
// handles into line with the state. l.mu must be held.
func (l *Lock) syncWithState() {
	if l.state != stateHeld {
		l.watchdog.stop()
	}

	token := l.spec.Token.Text
	switch unconfirmed := l.state == stateUnconfirmed; {
	case unconfirmed && l.settle == nil:
		// By then the lease has ended, whether or not the release ran.
		l.settle = time.AfterFunc(l.lk.handles.LongestTTL(token)+cleanup.RepeatPeriod, func() { l.apply(onSettle, nil) })
	case !unconfirmed && l.settle != nil:
		l.settle.Stop()
		l.settle = nil
	}

	listed := l.state == statePending || l.runsFn || l.releaseMayRun() || l.valid()
	switch {
	case listed && !l.listed:
		l.lk.handles.Add(l, l.spec.TTL)
	case !listed && l.listed:
		l.lk.handles.Remove(l)
	}
	l.listed = listed
}

// valid reports whether the handle was granted and has not ended. l.mu must be
// held.
func (l *Lock) valid() bool {
	return l.state != statePending && l.state != stateEnded && l.term.Err() == nil
}

// releaseMayRun reports whether a release through l may take effect at any
// time. l.mu must be held.
func (l *Lock) releaseMayRun() bool { return l.state == stateReleasing || l.state == stateUnconfirmed }

// satisfies returns the result of a test that needs l.mu.
func (l *Lock) satisfies(test func(*Lock) bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return test(l)
}

// apply is move for callers that do not hold l.mu.
func (l *Lock) apply(on trigger, err error) (moved bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.move(on, err)
}

// endUnreleased applies a trigger that ends the handle without a release.
func (l *Lock) endUnreleased(on trigger, err error) (moved bool) {
	// The handle ends first, because a renewal that finds the claim abandoned
	// would report a loss.
	if moved = l.apply(on, err); moved {
		l.claim.Abandon()
		l.wakeWaiters()
	}
	return moved
}

// lose ends the handle as lost. It returns false if it had already ended.
func (l *Lock) lose(why *lossError) (first bool) {
	if first = l.endUnreleased(onLoss, why); first && why == errGone {
		l.explainLoss()
	}
	return first
}

// loseAll ends every handle of token as lost, with one warning for them all.
func (lk *Locker) loseAll(token string, why *lossError) {
	logged := false
	for _, l := range lk.handles.Of(token, nil) {
		l.mu.Lock()
		l.lossLogged = l.lossLogged || logged
		l.mu.Unlock()
		if first := l.lose(why); first {
			logged = true
		}
	}
}

// reportRelease emits the final event for a release that finished with err, and
// reports a loss that it found. l.mu must be held.
func (l *Lock) reportRelease(err error) {
	cause := l.term.Err()
	var loss error
	switch {
	case err == nil:
		l.observed.ended(EventReleased, nil)
	case isRevoked(err), isRevoked(cause):
		loss = l.wrapErr(opHold, errLostRevoked)
		l.observed.ended(EventRevoked, loss)
		l.logLoss("redislock: lock lost", loss)
	case own.Is(err, ErrNotHeld):
		loss = l.wrapErr(opHold, errNothingToRelease)
		l.observed.ended(EventNotHeld, l.wrapErr(opRelease, err))
		l.logLoss("redislock: nothing to release; the work may have run twice", err)
	default:
		l.observed.ended(EventReleased, l.wrapErr(opRelease, err))
	}
	if loss != nil && own.Is(cause, ErrReleased) {
		_ = l.report(loss) // it predates the release
	}
}

// explainLoss looks for the cause if the key vanished within its lease.
func (l *Lock) explainLoss() {
	if !l.term.Expired() {
		l.lk.deployment.ExplainLoss(l.lk.log)
	}
}

// wakeWaiters tells the local queue that l has ended without a handoff.
func (l *Lock) wakeWaiters() {
	if l.spec.Keys.Shared {
		l.lk.queues.SharedEnded(l.spec.Keys.Lock, l.spec.Token.Text)
	} else {
		l.lk.queues.Lost(l.spec.Keys.Lock, l.spec.Token.Text)
	}
}

// wakeIfEnded wakes the waiters if l has already ended. Call it after
// registering l as the holder of a local queue, which would have missed an
// earlier end.
func (l *Lock) wakeIfEnded() {
	if l.term.Err() != nil {
		l.wakeWaiters()
	}
}
