package waitq

import (
	"sync"
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// A Table holds the queues of one Locker by lock key. It supplies each [Queue]
// with a clock, a timer, a mutex and an inbox.
//
// One mutex guards all queues and waiters. No callback runs and no other mutex
// is taken while it is held: inboxes are read atomically and updated afterward.
type Table struct {
	Inboxes   Inboxes
	Poll      time.Duration // longest pause between the attempts of a head
	Clustered bool          // keys can move between servers

	mu      sync.Mutex
	byKey   map[string]*entry
	tokens  map[string]*Waiter // waiters that may receive a push
	running map[string]*Waiter // served waiters whose function is watched
	loads   loads
}

// entry is a queue that has a holder or waiters.
type entry struct {
	Queue
	timer *time.Timer // wakes the head; allocated when first needed
	fires time.Time   // when the timer is or was due
}

// entryPool recycles entries, since every uncontended acquisition needs one.
var entryPool = sync.Pool{New: func() any { return new(entry) }}

// update applies an event to the queue for key, which it creates if needed.
func (t *Table) update(key string, event func(q *Queue, now time.Time)) {
	t.mu.Lock()
	e := t.byKey[key]
	if e == nil {
		if t.byKey == nil {
			t.byKey, t.loads = make(map[string]*entry), make(loads)
			t.tokens, t.running = make(map[string]*Waiter), make(map[string]*Waiter)
		}
		e = entryPool.Get().(*entry)
		e.poll, e.load = t.Poll, t.loads.take(key)
		t.byKey[key] = e
	}
	now := time.Now()
	event(&e.Queue, now)
	t.commit(key, e, now)
}

// Join appends w to the queue for its key.
func (t *Table) Join(w *Waiter) {
	t.update(w.Key, func(q *Queue, now time.Time) { q.join(w, now) })
}

// Next returns w's pending grant, or else reports whether an attempt is due. If
// there is neither, w should sleep on [Waiter.Wake].
func (t *Table) Next(w *Waiter) (g *Grant, due bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if g = w.takeGrant(); g != nil {
		return g, false // without reading the clock
	}
	return w.queue.next(w, time.Now())
}

// BeginAttempt returns the attempt that w should send now.
func (t *Table) BeginAttempt(w *Waiter) (a Attempt) {
	in := t.Inboxes.Of(w.Key) // it may be open for another name
	t.update(w.Key, func(q *Queue, now time.Time) {
		if a = q.beginAttempt(w, in, now); a.Inbox != "" {
			t.tokens[w.Token] = w
		}
	})
	return a
}

// EndAttempt records the result of w's attempt a. If fatal is not nil, w should
// stop waiting. If outage is not nil, the caller should log it.
func (t *Table) EndAttempt(w *Waiter, a Attempt, r protocol.AcquireReply, err error) (fatal, outage error) {
	var polling time.Time
	t.update(w.Key, func(q *Queue, now time.Time) {
		fatal, outage = q.endAttempt(w, r, err, now), q.newOutage(w, now)
		if polling = q.polling; w != q.head && w.due.After(now) { // rare; see spreadFailure
			w.prepareSleep()
			time.AfterFunc(w.due.Sub(now), w.signal)
		}
	})
	if err != nil || r.Acquired || r.Queued || polling.IsZero() {
		return fatal, outage
	}
	// A ticket that is not queued suggests that its inbox is subscribed on the
	// wrong server. On a cluster, it usually means that the slot is moving.
	in := t.Inboxes.Of(w.Key)
	if in != nil && in == a.via && (!t.Clustered || time.Since(polling) >= suspectAfter) {
		in.NotQueued(r.Sent)
	}
	in.Polls(polling)
	return fatal, outage
}

// Leave removes w from its queue. If w is giving up between attempts, but has
// already received a valid grant, Leave returns the grant and w holds the lock.
func (t *Table) Leave(w *Waiter, e Exit) (late *Grant) {
	t.update(w.Key, func(q *Queue, now time.Time) {
		delete(t.tokens, w.Token)
		if late = q.leave(w, e, now); w.watched {
			t.running[w.Token] = w
		}
	})
	return late
}

// Held records that a local token holds the lock on key exclusively.
func (t *Table) Held(key, token string) {
	t.update(key, func(q *Queue, now time.Time) { q.hold(token, now) })
}

// Lost records that token's exclusive lock on key ended without a handoff.
func (t *Table) Lost(key, token string) {
	t.ended(key, token, func(q *Queue, now time.Time) { q.lost(token, now) })
}

// SharedEnded records that token's shared lock on key has ended.
func (t *Table) SharedEnded(key, token string) { t.ended(key, token, (*Queue).sharedEnded) }

// BeginHandoff returns the waiter whose ticket the release of token should
// carry, and the inbox to name in that ticket. Unless w is nil, the caller must
// call EndHandoff exactly once.
func (t *Table) BeginHandoff(key, token string) (w *Waiter, inbox string) {
	t.mu.Lock()
	e := t.byKey[key]
	unset := e != nil && e.needsInbox() && e.inbox == nil // a commit has yet to set it
	t.mu.Unlock()
	if unset {
		t.setInbox(key, t.Inboxes.Of(key))
	}
	t.ended(key, token, func(q *Queue, now time.Time) {
		if w, inbox = q.beginHandoff(token, now); w != nil {
			w.handoffs++
			t.tokens[w.Token] = w
		}
	})
	return w, inbox
}

// ended is update for an event that ends token's lock.
func (t *Table) ended(key, token string, event func(q *Queue, now time.Time)) {
	t.update(key, func(q *Queue, now time.Time) {
		if w := t.running[token]; w != nil {
			delete(t.running, token)
			q.recordFinish(w, now)
		}
		event(q, now)
	})
}

// EndHandoff delivers the result of a handoff to w. It reports whether w has
// left in the meantime, and whether it left with the lock. If w has left, the
// caller must schedule any cleanup and then call CompleteHandoff.
func (t *Table) EndHandoff(w *Waiter, r protocol.ReleaseReply, err error) (gone, served bool) {
	t.update(w.Key, func(q *Queue, now time.Time) {
		if gone, served = w.gone, w.served; !gone {
			w.handoffs--
			q.endHandoff(w, r, err, now)
		}
	})
	return gone, served
}

// CompleteHandoff completes a handoff to a waiter that has left.
func (t *Table) CompleteHandoff(w *Waiter) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w.handoffs--; w.handoffs == 0 && w.handoffDone != nil {
		close(w.handoffDone)
	}
}

// PendingHandoff returns a channel that is closed once all handoffs to w, which
// must have left, are complete. It returns nil if they already are.
func (t *Table) PendingHandoff(w *Waiter) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if w.handoffs == 0 {
		return nil
	}
	if w.handoffDone == nil {
		w.handoffDone = make(chan struct{})
	}
	return w.handoffDone
}

// Pushed delivers a message from an inbox and reports whether token is waiting.
func (t *Table) Pushed(token string, g Grant) bool {
	t.mu.Lock()
	w := t.tokens[token]
	if w == nil {
		t.mu.Unlock()
		return false
	}
	now := time.Now()
	w.queue.pushed(w, g, now)
	t.commit(w.Key, t.byKey[w.Key], now)
	return true
}

// Changed notifies all queues that in has come up or gone down.
func (t *Table) Changed(in *Inbox, live bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	for _, e := range t.byKey {
		e.inboxChanged(in, live, now)
	}
}

// Retry makes w's next attempt due at once.
func (t *Table) Retry(w *Waiter) {
	t.update(w.Key, func(q *Queue, now time.Time) { q.retryNow(w, now) })
}

// RetryHead is Retry for the head of key's queue, if there is one.
func (t *Table) RetryHead(key string) {
	t.update(key, func(q *Queue, now time.Time) {
		if q.head != nil {
			q.retryNow(q.head, now)
		}
	})
}

// Busy reports whether key has a local exclusive holder or a local waiter.
func (t *Table) Busy(key string) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.byKey[key] != nil
}

// LastReply reports whether w's lock has been seen held, and returns the outage
// that failed the queue's last attempt, without details of other callers.
func (t *Table) LastReply(w *Waiter) (contended bool, outage error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return w.queue.lastReply(w)
}

// WaitsLong records that w has waited for [LongWait] and reports whether it is
// the first in its queue to do so.
func (t *Table) WaitsLong(w *Waiter) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return w.queue.waitsLong()
}

// Holder returns the local token that holds w's lock and the holder that Redis
// has reported since. Either may be zero.
func (t *Table) Holder(w *Waiter) (token string, reported Holder) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return w.queue.holder, w.queue.other
}

// Len returns the number of queues, and of waiters that are tracked by token.
func (t *Table) Len() (queues, waiters int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.byKey), len(t.tokens) + len(t.running)
}

// commit completes an event on e. It sets the timer, discards e if it is empty,
// unlocks t.mu and updates the inbox.
func (t *Table) commit(key string, e *entry, now time.Time) {
	inbox, needsInbox := e.inbox, e.needsInbox()
	if !needsInbox {
		e.inbox, e.polling = nil, time.Time{}
	}
	t.setTimer(key, e, now)
	if e.empty() {
		delete(t.byKey, key)
		t.loads.keep(key, e.load)
		if e.timer != nil {
			e.timer.Stop()
		}
		*e = entry{}
		entryPool.Put(e)
	}
	t.mu.Unlock()

	if !needsInbox {
		inbox.Need(false)
	} else if t.Clustered || inbox == nil {
		if in := t.Inboxes.Of(key); in != inbox {
			t.setInbox(key, in)
		}
	}
}

// setInbox switches key's queue to in, if the queue still needs an inbox.
func (t *Table) setInbox(key string, in *Inbox) {
	var old *Inbox
	t.mu.Lock()
	e := t.byKey[key]
	changed := e != nil && e.needsInbox() && e.inbox != in
	if changed {
		old, e.inbox, e.polling = e.inbox, in, time.Time{}
	}
	t.mu.Unlock()
	if changed {
		old.Need(false)
		in.Need(true)
	}
}

// setTimer arranges to wake the head when it is due. The timer belongs to the
// queue: a waiter would have to be woken to set its own, and most are served
// before it fires. A timer that fires earlier is left to rearm itself, which
// saves a reset per grant when sections are short.
func (t *Table) setTimer(key string, e *entry, now time.Time) {
	if e.head == nil || !e.head.due.After(now) || e.fires.After(now) && !e.head.due.Before(e.fires) {
		return
	}
	if e.fires = e.head.due; e.timer != nil {
		e.timer.Reset(e.fires.Sub(now))
		return
	}
	e.timer = time.AfterFunc(e.fires.Sub(now), func() {
		t.update(key, func(q *Queue, now time.Time) { // the entry may have been reused
			if q.head != nil && !q.head.due.After(now) {
				q.head.signal()
			}
		})
	})
}
