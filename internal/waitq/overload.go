package waitq

import (
	"hash/maphash"
	"time"
)

const (
	// overloadStrikes is how many strikes make a name overloaded.
	overloadStrikes = 3
	// minCalm is the least time without a strike that ends an overload.
	minCalm = 10 * time.Second
	// leavingTrips is for how many round trips a new head should stay. Each
	// head that leaves costs Redis an attempt and a withdrawal.
	leavingTrips = 8
)

// load applies rule 2 to one name. A call that runs out of time is a strike,
// if the lock has moved since the last one.
type load struct {
	strikes int
	until   time.Time // when the strikes are forgotten
	stuck   bool      // the lock has not moved since the last strike
	fence   int64     // the highest that Redis has reported for a holder

	// patience is the age at which the last call was canceled. It reveals a
	// timeout that no context states, such as that of an HTTP client.
	patience time.Duration
}

func (l *load) overloaded(now time.Time) bool {
	return l.strikes >= overloadStrikes && now.Before(l.until)
}

// missed records that w has run out of time.
func (l *load) missed(w *Waiter, now time.Time) {
	if !now.Before(l.until) {
		*l = load{fence: l.fence}
	}
	age := now.Sub(w.joined)
	if !w.expired(now) {
		l.patience = age
	}
	if !l.stuck {
		l.strikes, l.until, l.stuck = l.strikes+1, now.Add(max(minCalm, 2*age)), true
	}
}

// A stall is a time in which the lock was not seen to move. The calls that pile
// up behind one slow holder are short of time even after it has left, and their
// misses say nothing about the load.
type stall struct{ from, to time.Time }

// cost returns how much of its time w has lost to s.
func (s stall) cost(w *Waiter) time.Duration { return s.to.Sub(later(s.from, w.joined)) }

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// excuses reports whether w has lost most of its time to s, or has joined the
// backlog of a stall that was longer than all its time.
func (s stall) excuses(w *Waiter, now time.Time) bool {
	age := now.Sub(w.joined)
	return s.cost(w) > age/2 || s.cost(w) > 0 && s.to.Sub(s.from) > age
}

// recordMove records that the lock has a new holder, after standing still since
// its last move and until the given time.
func (q *Queue) recordMove(until, now time.Time) {
	if s, oldest := (stall{q.moved, until}), q.waiters.first; s.cost(oldest) > q.stall.cost(oldest) {
		q.stall = s
	}
	q.moved, q.load.stuck = now, false
}

// recordHolder records the holder that Redis has reported. Local grants alone
// would not show that the lock moves: if a round through all processes takes
// longer than the oldest call has left, there are none.
func (q *Queue) recordHolder(h Holder) {
	if h.Fence > q.load.fence {
		q.load.fence = h.Fence
		q.recordMove(q.other.At, h.At) // many holders may have come since that report
	}
	q.other = h
}

// recordExit records the exit of w, which must still be in the list.
func (q *Queue) recordExit(w *Waiter, now time.Time) {
	if !w.served && !w.asked.IsZero() { // Redis is at least this slow
		q.roundTrip = max(q.roundTrip, now.Sub(w.asked))
	}
	q.gaveUp = q.gaveUp || !w.served && (w.expired(now) || w.canceled())
	// A miss needs no refusal. If Redis is slow, calls can pile up for a
	// semaphore that is never full.
	counts := !q.stall.excuses(w, now)
	switch {
	case w.served:
		w.began, w.watched = now, counts && q.contended && w.RunsFunc && w.Done != nil
		q.recordMove(now, now)
	case !counts:
	case w.expired(now), w.canceled() && (w == q.waiters.first || q.load.overloaded(now)):
		q.load.missed(w, now) // a timeout would cancel the oldest first
	}
}

// recordFinish records that w's function has ended. If waiting left it too
// little time, that is a miss too: aborted functions can drain a queue so fast
// that no call times out in it.
func (q *Queue) recordFinish(w *Waiter, now time.Time) {
	if w.canceled() && w.began.Sub(w.joined) >= now.Sub(w.began) {
		q.load.missed(w, now)
	}
}

// end returns when w is expected to give up, or zero for never. A call without
// a deadline shares the timeout of those that were canceled, unless it is still
// waiting long after them.
func (q *Queue) end(w *Waiter, now time.Time) time.Time {
	if p := q.load.patience; w.Deadline.IsZero() && w.Done != nil && now.Sub(w.joined) < 2*p {
		return w.joined.Add(p)
	}
	return w.Deadline
}

// halfTime returns when w will have used half of its time. It reports false if
// rule 3 does not apply to w.
func (q *Queue) halfTime(w *Waiter, now time.Time) (time.Time, bool) {
	if !q.load.overloaded(now) {
		return time.Time{}, false
	}
	end := q.end(w, now)
	return w.joined.Add(end.Sub(w.joined) / 2), !end.IsZero()
}

// late reports whether w has used half of its time under overload.
func (q *Queue) late(w *Waiter, now time.Time) bool {
	half, ok := q.halfTime(w, now)
	return ok && !now.Before(half)
}

// leaving reports whether w will give up before Redis could serve it. When
// calls time out in quick succession, each head would leave before its reply
// came, and their attempts and withdrawals would slow Redis down further.
func (q *Queue) leaving(w *Waiter, now time.Time) bool {
	return q.gaveUp && q.end(w, now).Sub(now).Abs() < leavingTrips*q.roundTrip
}

// choose returns the waiter that should be the head, or nil if all are
// canceled. That is the oldest that is not leaving, or under overload the one
// with the most time left. A call without an end is never passed over, and
// passes only calls that are late.
func (q *Queue) choose(now time.Time) (best *Waiter) {
	overloaded := q.load.overloaded(now)
	var bestEnd time.Time
	for w := q.waiters.first; w != nil; w = w.next {
		switch end := q.end(w, now); {
		case w.canceled():
		case !overloaded && q.leaving(w, now):
			best = w
		case !overloaded || end.IsZero():
			if !overloaded || best == nil || q.late(best, now) {
				return w
			}
			return best
		case end.After(bestEnd):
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

// maxLoads is for how many names without a queue a Table remembers strikes.
const maxLoads = 4096

// loads keeps the strikes of names between calls. In a large fleet, each
// process has a waiter only now and then. Keys can be long, so they are hashed.
type loads map[uint64]load

var keySeed = maphash.MakeSeed()

// take removes and returns the load of key.
func (ls loads) take(key string) (l load) {
	if len(ls) > 0 {
		hash := maphash.String(keySeed, key)
		l = ls[hash]
		delete(ls, hash)
	}
	return l
}

// keep stores the load of key if it still matters. If ls is full, it forgets
// any other name.
func (ls loads) keep(key string, l load) {
	if l.strikes == 0 || time.Now().After(l.until) {
		return
	}
	for other := range ls {
		if len(ls) < maxLoads {
			break
		}
		delete(ls, other)
	}
	ls[maphash.String(keySeed, key)] = l
}
