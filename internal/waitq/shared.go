package waitq

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// Shared waiters wait in the same queue as the others, and only the head has a
// ticket. Admitting them one round trip at a time would be slow, so those that
// probably fit attempt together, without tickets. Redis decides: a waiter that
// it refuses is parked again.

// A streak is a run of attempts that have all ended in shared grants.
type streak struct {
	id      uint32
	open    bool  // a call that came during the streak has got in
	fence   int64 // of the latest grant, since replies can overtake each other
	holders int   // as of that grant
}

func (s *streak) end() { *s = streak{id: s.id + 1} }

// record notes the reply to an attempt by w. A waiter from before the streak may
// have got in ahead of a writer that is still queued, so its grant does not show
// that a new call would.
func (s *streak) record(w *Waiter, r protocol.AcquireReply) {
	if r.Holders == 0 {
		s.end()
		return
	}
	s.open = s.open || w.streak == s.id
	if r.Fence > s.fence {
		s.fence, s.holders = r.Fence, r.Holders
	}
}

// hasRoom reports whether n more holders would probably fit within w's limit.
func (s *streak) hasRoom(w *Waiter, n int) bool {
	return s.open && (w.isReader() || s.holders+n <= w.Limit)
}

// joinsAttempts reports whether w, which has just joined, may attempt beside the
// waiters ahead of it. It has no ticket, so Redis refuses it if a writer waits.
func (q *Queue) joinsAttempts(w *Waiter, now time.Time) bool {
	if !w.Shared || !w.prev.attemptsLike(w) {
		return false
	}
	if w.isReader() && !q.contended {
		return true
	}
	return q.head.attemptsLike(w) && q.streak.hasRoom(w, q.waiters.len) && !q.hurried(w, now)
}

// attemptsLike reports whether w is asking for the lock in the mode of other.
func (w *Waiter) attemptsLike(other *Waiter) bool {
	return w.state == attempting && w.Shared == other.Shared && w.Limit == other.Limit
}

func (w *Waiter) isReader() bool { return w.Shared && w.Limit == 0 }

// shortOfTime reports whether an attempt by w, beside the head's, would probably
// be wasted. A slow Redis would then be too busy to serve anyone in time.
func (q *Queue) shortOfTime(w *Waiter, now time.Time) bool {
	return q.late(w, now) || q.leaving(w, now)
}

// admitReaders starts the attempts of the readers that have waited together
// with served, up to the first writer that may not be passed over. Each sends
// its time of arrival, so that it goes ahead of exactly those tickets that came
// later. A quorum has no common clock, and admits those that are older than
// served's place.
func (q *Queue) admitReaders(served *Waiter, now time.Time) {
	g := served.last
	// A reader that entered without a place found nobody ahead, unless it was
	// admitted itself. Then it may have passed a writer, and if it could admit
	// later readers in turn, that writer would starve.
	if q.place == 0 && !served.admitted {
		q.placed = g.Anchor
	}
	for w := q.waiters.first; w != nil; w = w.next {
		switch {
		case w.isReader() && w.state == parked && q.shortOfTime(w, now): // passed over
		case w.isReader() && w.state == parked:
			w.arrival, w.admitted = g.Server-g.Anchor.Sub(w.joined).Microseconds(), !w.joined.After(q.placed)
			q.retryNow(w, now)
		case w.isReader(): // the last admission is still under way
			return
		case !q.hurried(w, now) || q.end(w, now).After(q.end(served, now)):
			return
		}
	}
}

// admitPermits starts the attempts of head and of the waiters next to it that
// fit beside so many holders. Unlike readers they use up what others wait for,
// so they pass no ticket.
func (q *Queue) admitPermits(head *Waiter, holders int, now time.Time) {
	fits := func(w *Waiter) bool { return w != nil && holders < w.Limit }
	for w := head; fits(w) && w.state == parked; w = w.next {
		holders++
		q.retryNow(w, now)
	}
	// Under overload, the next best waiters are the older ones.
	for w := head.prev; fits(w) && q.hurried(w, now) && !q.shortOfTime(w, now); w = w.prev {
		if holders++; w.state == parked {
			q.retryNow(w, now)
		}
	}
}

// sharedEnded records that a local shared holder has left. Such a release
// carries no handoff, since concurrent ones could grant the same ticket twice.
// A queued head gets a push, and one that polls retries, unless it is the turn
// of others.
func (q *Queue) sharedEnded(now time.Time) {
	w := q.head
	if w == nil || !w.registered.none() {
		return
	}
	if w.Limit > 0 && w.state == polling && !q.turn.IsZero() && q.inbox.LiveID() == protocol.NoInbox {
		if now.Sub(q.turn) > maxTurn {
			q.turn = now.Add(turnPause)
		}
		if q.turn.After(now) {
			q.retryIn(w, q.turn.Sub(now), now)
			return
		}
	}
	q.retryNow(w, now)
}

// Blocked reports whether a shared request that bypasses the queue would pass a
// local waiter that Redis does not know about. If so, it also returns the
// holder that Redis last reported.
func (t *Table) Blocked(key string) (Holder, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.byKey[key]
	if e == nil || !e.contended || e.holder != "" || e.failures.outage != nil {
		return Holder{}, false
	}
	for w := e.head; w != nil && w.state != queued; w = w.next {
		if !w.isReader() && !w.canceled() && !e.streak.hasRoom(w, e.waiters.len+1) {
			return e.other, true
		}
	}
	return Holder{}, false
}
