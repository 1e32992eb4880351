package waitq

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// Shared waiters wait in the same queue as the others, and only the head has a
// ticket. Admitting them one round trip at a time would be slow, so those that
// probably fit attempt together, without tickets. Redis decides: a waiter that
// it refuses is parked again.

// joinsReaders reports whether w, which has just joined, may attempt beside the
// readers ahead of it.
func (q *Queue) joinsReaders(w *Waiter) bool {
	return !q.contended && w.isReader() && w.prev.isReader() && w.prev.state == attempting
}

func (w *Waiter) isReader() bool { return w.Shared && w.Limit == 0 }

// admit starts the attempts of the shared waiters from w on that fit beside the
// holders that g reports. Each sends its time of arrival, so that it goes ahead
// of exactly those tickets that came later. A quorum queues it at the back.
//
// Under overload, a waiter that has a deadline and does not fit queues at the
// back instead. Processes then take turns, which lets choose predict the wait.
func (q *Queue) admit(w *Waiter, g Grant, now time.Time) {
	overloaded := q.load != nil && q.load.misses >= overloadMisses
	for holders := g.Holders; w != nil && w.Shared && w.state == parked && w.ticketed.IsZero(); w = w.next {
		full := w.Limit > 0 && holders >= w.Limit
		if !full || !overloaded || w.Deadline.IsZero() {
			w.arrival = g.Server - g.Anchor.Sub(w.joined).Microseconds()
		}
		if full {
			return
		}
		holders++
		q.retryNow(w, now)
	}
}

// SharedEnded records that a local shared holder has left. Such a release carries
// no handoff, since concurrent ones could grant the same ticket twice. A queued
// head gets a push, and one that polls retries, unless it yields to others.
func (t *Table) SharedEnded(key, token string) {
	t.mu.Lock()
	e := t.byKey[key]
	if e == nil {
		t.mu.Unlock()
		return
	}
	now := time.Now()
	if e.section.shared == token {
		e.measureRelease(now)
	}
	if w := e.head; w != nil && w.registered.none() && !e.yieldPermit(w, now) {
		e.retryNow(w, now)
	}
	t.commit(key, e)
}

// yieldPermit reports whether the head w leaves a semaphore's free permit to
// processes that poll, and if so postpones its attempt. See maxTurn.
func (q *Queue) yieldPermit(w *Waiter, now time.Time) bool {
	if w.Limit == 0 || w.state != polling || q.turn.IsZero() || q.inbox.LiveID() != protocol.NoInbox {
		return false
	}
	if now.Sub(q.turn) > maxTurn {
		q.turn = now.Add(turnPause)
	}
	if !q.turn.After(now) {
		return false
	}
	q.retryIn(w, q.turn.Sub(now), now)
	return true
}

// Blocked reports whether a shared request that bypasses the queue would pass a
// local waiter that Redis does not know about. If so, it also returns the holder
// that Redis last reported.
func (t *Table) Blocked(key string) (Holder, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byKey[key]
	if e == nil || !e.contended || e.holder != "" || e.failures.outage != nil {
		return Holder{}, false
	}
	for w := e.head; w != nil && w.state != queued; w = w.next {
		if !w.isReader() && !w.canceled() {
			return e.other, true
		}
	}
	return Holder{}, false
}
