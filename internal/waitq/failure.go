package waitq

import (
	"net"
	"time"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/retry"
)

// failures describes a queue's failed attempts since its last reply.
type failures struct {
	since  time.Time // when the first one began
	outage error     // the latest error
	waiter *Waiter   // the waiter that got it
	count  int       // of failed attempts
	warned bool      // the outage has been logged

	scout   *Waiter // the last waiter told to try after the head failed
	healthy *Waiter // a scout that got a reply
}

// Retryable reports whether to repeat a first attempt that failed with err. A
// client that is connected to a replica should fail at once.
func Retryable(err error) bool {
	return failure.IsTransient(err) && !failure.HasState(err, "READONLY")
}

// attemptFailed schedules a retry, or returns err if w should stop waiting.
// Once the lock has been seen held, or its slot moving, waiters sit out any error
// that waiting may cure. Before that, givesUp decides.
func (q *Queue) attemptFailed(w *Waiter, err error, now time.Time) error {
	if w.pool.Explains(err) {
		q.retryIn(w, 0, now)
		return nil
	}
	// net.ErrClosed means that the client is being closed, which the next
	// attempt will report.
	if f := &q.failures; !failure.EndsWait(err) && !own.Is(err, net.ErrClosed) {
		f.count++
		f.outage, f.waiter = err, w
	}
	if q.contended {
		if failure.EndsWait(err) {
			return err
		}
	} else if w.tries++; q.givesUp(w, err, now) {
		return err
	}

	callerSpecific := failure.MaybeCollateral(err)
	failedAlone := callerSpecific && w.unbatched
	w.unbatched = callerSpecific && (q.contended || w.tries == retry.MaxAttempts-1)
	// A shared waiter keeps trying: its failed attempt may have taken a permit.
	if q.contended && q.head != w && (!w.Shared || w == q.failures.scout) {
		w.park()
		return nil
	}
	if failedAlone && q.head == w && q.bypassHead(now) {
		return nil
	}
	w.state = polling
	q.retryIn(w, min(w.backoff.Next(), jittered(q.poll)), now)
	return nil
}

// givesUp reports whether err ends the wait of w, whose queue has had no reply. A
// waiter gets a few attempts, and any number within its OutageWait. It may have
// spent that time behind other waiters, so their attempts count too.
func (q *Queue) givesUp(w *Waiter, err error, now time.Time) bool {
	tries := w.tries
	if w.OutageWait > 0 {
		tries = max(tries, q.failures.count)
	}
	return !w.outlasts(err, now) && (tries >= retry.MaxAttempts || !Retryable(err))
}

// outlasts reports whether w keeps trying after err, although its queue has had no
// reply. It does while it is redirected, and within its OutageWait.
func (w *Waiter) outlasts(err error, now time.Time) bool {
	return failure.IsMoving(err) || now.Sub(w.joined) < w.OutageWait && failure.IsTransient(err)
}

// bypassHead keeps a head whose requests fail repeatedly from blocking the
// queue, and reports whether it replaced the head.
//
// A hook that rejects one caller looks like a dropped connection, which must
// not change the order. So the other waiters take turns as a scout, without
// a ticket. Only if one gets a reply and the head then fails again does that
// one take over. The old head keeps its position in the local queue.
func (q *Queue) bypassHead(now time.Time) bool {
	f := &q.failures
	if w := f.healthy; w != nil && !w.gone && w != q.head {
		f.healthy = nil
		q.head.park()
		q.head = w
		q.retryNow(w, now)
		return true
	}
	w := q.waiters.first
	if f.scout != nil && f.scout.next != nil {
		w = f.scout.next
	}
	if w == q.head {
		w = w.next
	}
	if f.scout = w; w != nil {
		w.unbatched = true
		q.retryNow(w, now)
	}
	return false
}

// spreadFailure handles a waiter that failed before the queue got any reply. An
// error that every caller would get is passed to all waiters. Otherwise they
// all try at once, since trying in turn would cost one timeout each. The loop
// stops at a waiter that has OutageWait left, since those behind it are younger.
func (q *Queue) spreadFailure(err error, now time.Time) {
	common := failure.Common(err)
	for w := q.waiters.first; w != nil && !w.outlasts(err, now); w = w.next {
		switch {
		case common != nil:
			w.give(Grant{Err: common})
		case w.state == parked:
			w.state = attempting
			q.retryIn(w, 0, now)
		}
	}
}

// lastReply implements [Table.LastReply].
func (q *Queue) lastReply(w *Waiter) (contended bool, outage error) {
	f := &q.failures
	if f.outage == nil || f.waiter == w {
		return q.contended, f.outage
	}
	return q.contended, failure.Shareable(f.outage)
}

// newOutage returns the current outage if w waits through it and it has yet to be
// logged. A single dropped connection does not count. Nor does an attempt that
// failed just before its waiter's deadline, which may have cut it short.
func (q *Queue) newOutage(w *Waiter, now time.Time) error {
	f := &q.failures
	dropped := failure.MaybeCollateral(f.outage) || failure.MaybeDeadConn(f.outage)
	waits := q.contended || w.outlasts(f.outage, now)
	if f.outage == nil || f.warned || !waits || dropped && f.count == 1 || f.waiter.expired(now.Add(retry.MinBackoff)) {
		return nil
	}
	f.warned = true
	return f.outage
}
