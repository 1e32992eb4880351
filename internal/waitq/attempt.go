package waitq

import (
	"cmp"
	"time"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
)

// An Attempt describes the acquire request that a waiter should send.
type Attempt struct {
	Inbox     string // inbox to name in the ticket; empty for no ticket
	OldInbox  string // inbox of an earlier ticket to withdraw, or empty
	Place     int64  // this process's score in the Redis queue; 0 for the back
	Arrival   int64  // see Queue.admitReaders
	Admitted  bool   // likewise
	Unbatched bool   // use a separate round trip
	Prompt    Source // the handoff or push that caused the attempt, if any
	Waiting   bool   // the lock may be granted by a push or a handoff instead

	via *Inbox // the one that Inbox names, if any
}

// Holder is what Redis reported about the holder of a lock.
type Holder struct {
	At        time.Time     // time of the report; zero if there is none
	Remaining time.Duration // of the lease; negative if it never expires
	Fence     int64         // 0 if unknown
	Age       time.Duration // of its grant at the time of the report; 0 if unknown
	Value     string        // opaque to this package
}

// next returns w's pending grant, or else reports whether an attempt is due.
func (q *Queue) next(w *Waiter, now time.Time) (g *Grant, due bool) {
	if g = w.takeGrant(); g != nil {
		return g, false
	}
	due = !w.due.IsZero() && !w.due.After(now)
	if !due {
		w.prepareSleep()
	}
	return nil, due
}

// beginAttempt starts an attempt by w. A process has one place in the Redis
// queue, so only the head queues a ticket, and only if in is live. A waiter
// withdraws its ticket by replacing it with one that names no inbox.
func (q *Queue) beginAttempt(w *Waiter, in *Inbox, now time.Time) Attempt {
	if q.head == w && !w.WaitOnly && q.late(w, now) {
		q.replaceHead(now)
	}
	a := Attempt{Unbatched: w.unbatched, Prompt: w.prompt, Admitted: w.admitted, Arrival: w.arrival}
	w.state, w.urgent, w.prompt = attempting, false, FromReply
	w.asked, q.checked = now, now
	switch inbox := in.LiveID(); {
	case q.head == w && q.yields(now), q.head != w && !w.registered.none():
		a.Inbox, a.OldInbox, a.Arrival, a.Admitted = protocol.NoInbox, w.inbox, 0, false
	case q.head == w && inbox != protocol.NoInbox:
		w.expectGrant(inbox, now)
		a.Inbox, a.OldInbox, a.Place, a.via = inbox, w.oldInbox, q.place, in
	}
	a.Waiting = q.head != w || q.contended || !w.ticketed.IsZero()
	return a
}

// expectGrant records that a ticket for w is about to be sent. Until the reply
// arrives, a grant is only known to be no older than the first ticket.
func (w *Waiter) expectGrant(inbox string, now time.Time) {
	if inbox != protocol.NoInbox && inbox != w.inbox {
		w.oldInbox, w.inbox = w.inbox, inbox
	}
	if w.ticketed.IsZero() {
		w.ticketed = now
	}
	if w.registered.none() {
		w.registered = registration{sent: w.ticketed}
	}
}

// endAttempt records the result of w's attempt and schedules the next one. It
// returns an error if w should stop waiting.
func (q *Queue) endAttempt(w *Waiter, r protocol.AcquireReply, err error, now time.Time) error {
	if err != nil && q.failures.since.IsZero() {
		q.failures.since = w.asked
	}
	q.recordDowntime(now)
	w.asked, w.admitted = time.Time{}, w.admitted && err == nil && r.Acquired
	q.streak.record(w, r)
	if err != nil {
		// A redirect may also lead to a dead primary; see outlasts.
		q.contended = q.contended || r.Opposed || failure.IsMoving(err) && !failure.IsRedirect(err)
		return q.attemptFailed(w, err, now)
	}
	w.unbatched, w.pool = false, retry.DeadConns{}
	q.roundTrip = now.Sub(r.Sent)
	if g := w.grant; g != nil && g.Err == nil && !r.Acquired && g.Server < r.Server {
		w.grant, w.urgent = nil, true // the lock was granted, and has been lost since
	}
	if r.HolderKnown {
		q.recordHolder(Holder{At: now, Remaining: r.Left, Fence: r.Fence, Age: r.Age, Value: r.Value})
	} else {
		q.other = Holder{}
	}
	if r.Left >= 0 {
		r.Left += r.Stagger
	}
	scouted := w == q.failures.scout && w != q.head
	switch {
	case r.Acquired:
		w.last = Grant{Server: r.Server, Anchor: r.Sent, Holders: r.Holders}
	case r.Queued:
		w.oldInbox = ""
		q.enqueued(w, registration{sent: r.Sent, server: r.Server}, cmp.Or(r.Place, r.Server), r.Left, now)
	default:
		q.unqueued(w, r.Left, now)
	}
	if scouted {
		q.failures.healthy = w
	}
	return nil
}

// enqueued records that the lock is held and that w's ticket is queued.
func (q *Queue) enqueued(w *Waiter, r registration, place int64, remaining time.Duration, now time.Time) {
	q.seenHeld()
	w.state, w.registered = queued, r
	w.backoff, q.polling = retry.Backoff{}, time.Time{}
	if q.place == 0 {
		q.place, q.placed = place, r.sent
	}
	w.urgent = w.urgent || q.head != w // it was replaced meanwhile, and must withdraw
	q.retryIn(w, q.leasePause(w, remaining, now), now)
}

// yieldPolls is how often a head that yields polls, at least, in the second
// half of its time.
const yieldPolls = 10

// unqueued records that the lock is held and that w has no ticket queued.
func (q *Queue) unqueued(w *Waiter, remaining time.Duration, now time.Time) {
	q.seenHeld()
	w.state, w.registered = polling, registration{}
	if q.head != w {
		w.park()
		return
	}
	d := q.leasePause(w, remaining, now)
	if q.yields(now) {
		d = min(d, max(q.halfTime(w, now).Sub(w.joined)/yieldPolls, retry.MinBackoff))
	} else if q.inbox != nil {
		q.polling = cmp.Or(q.polling, now)
	}
	if !q.inbox.Flaps() { // a flapping inbox triggers enough retries by itself
		d = min(d, w.backoff.Next())
	}
	q.retryIn(w, d, now)
}

// retryNow makes w's next attempt due at once. The reply to an attempt that is
// already in flight does not postpone it.
func (q *Queue) retryNow(w *Waiter, now time.Time) {
	w.state, w.urgent = attempting, true
	q.retryIn(w, 0, now)
}

// retryIn schedules w's next attempt.
func (q *Queue) retryIn(w *Waiter, d time.Duration, now time.Time) {
	if w.urgent {
		d = 0
	}
	if w.due = now.Add(d); d <= 0 {
		w.signal()
	}
}
