package waitq

import "time"

// leavingTrips is how many round trips of time a new head should have left. Each
// head that leaves costs Redis an attempt and a withdrawal.
const leavingTrips = 8

// end returns when w is expected to give up, or zero for never. A call without a
// deadline is assumed to time out at the age at which another was canceled, until
// it has waited twice that long.
func (q *Queue) end(w *Waiter, now time.Time) time.Time {
	if p := q.load.patience; w.Deadline.IsZero() && w.Done != nil && now.Sub(w.joined) < 2*p {
		return w.joined.Add(p)
	}
	return w.Deadline
}

// hurried reports whether w may be passed over: it has waited during an overload,
// and has no more time than the call that began it. Other waiters are patient.
func (q *Queue) hurried(w *Waiter, now time.Time) bool {
	if !q.load.overloadedFor(w) {
		return false
	}
	end := q.end(w, now)
	return !end.IsZero() && end.Sub(w.joined) <= q.load.longestLimit()
}

// halfTime returns when w, which must be hurried, has used half of its time.
func (q *Queue) halfTime(w *Waiter, now time.Time) time.Time {
	return w.joined.Add(q.end(w, now).Sub(w.joined) / 2)
}

// late reports whether w is hurried and has used half of its time.
func (q *Queue) late(w *Waiter, now time.Time) bool {
	return q.hurried(w, now) && !now.Before(q.halfTime(w, now))
}

// leaving reports whether w will give up before Redis could serve it. When
// calls time out in quick succession, each head would leave before its reply
// came, and their attempts and withdrawals would slow Redis down further.
func (q *Queue) leaving(w *Waiter, now time.Time) bool {
	return q.headGaveUp && q.end(w, now).Sub(now).Abs() < leavingTrips*q.roundTrip
}

// choose returns the waiter that should be the head, or nil if all are canceled.
func (q *Queue) choose(now time.Time) *Waiter {
	if oldest := q.waiters.first; oldest != nil && q.hurried(oldest, now) {
		return q.chooseUnderOverload(now)
	}
	q.search = search{}
	return q.oldestStaying(now)
}

// oldestStaying returns the oldest waiter that is not leaving, or else the newest.
func (q *Queue) oldestStaying(now time.Time) (best *Waiter) {
	for w := q.waiters.first; w != nil; w = w.next {
		if w.canceled() {
			continue
		}
		if best = w; !q.leaving(w, now) {
			break
		}
	}
	return best
}

// chooseUnderOverload returns the waiter with the most time left. A patient
// waiter is never passed over, and passes only those that are late.
func (q *Queue) chooseUnderOverload(now time.Time) *Waiter {
	patient := q.oldestPatient(now)
	best := q.mostTimeLeft(now)
	if patient != nil && (best == nil || q.late(best, now)) {
		return patient
	}
	return best
}

// A search caches the run of hurried waiters at the front of the queue. There can
// be thousands, so a handoff must not visit them all.
type search struct {
	newest  *Waiter       // nil if there are none
	longest time.Duration // of their limits
}

// oldestPatient extends q.search, and returns the waiter that ends it, or nil.
func (q *Queue) oldestPatient(now time.Time) *Waiter {
	s, w := &q.search, q.waiters.first
	if s.newest != nil {
		w = s.newest.next
	}
	for ; w != nil && (w.canceled() || q.hurried(w, now)); w = w.next {
		s.newest, s.longest = w, max(s.longest, q.end(w, now).Sub(w.joined))
	}
	return w
}

// mostTimeLeft returns the waiter of q.search that ends last, or nil. It stops at
// those that are too old to have more time.
func (q *Queue) mostTimeLeft(now time.Time) (best *Waiter) {
	var bestEnd time.Time
	for w := q.search.newest; w != nil && !w.joined.Add(q.search.longest).Before(bestEnd); w = w.prev {
		if end := q.end(w, now); !end.Before(bestEnd) && !w.canceled() {
			best, bestEnd = w, end
		}
	}
	return best
}

// replaceHead makes the best waiter the head, which inherits the place in
// Redis.
func (q *Queue) replaceHead(now time.Time) {
	old, best := q.head, q.choose(now)
	if best == old {
		return
	}
	if old.registered.none() && !old.urgent {
		old.park()
	} else {
		q.retryNow(old, now) // to withdraw its ticket
	}
	q.promote(best, now)
}

// yields reports whether the head lets other processes go first, because a turn
// would probably be wasted on it and on every waiter behind it. It then has no
// ticket, and so gets the lock only if no other process waits.
func (q *Queue) yields(now time.Time) bool {
	return !q.head.WaitOnly && q.late(q.head, now) && q.late(q.waiters.last, now)
}
