package waitq

import (
	"math/rand/v2"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// An Attempt describes the acquire request that a waiter should send.
type Attempt struct {
	Inbox     string // inbox to name in the ticket; empty for no ticket
	Place     int64  // this process's score in the Redis queue; 0 for the back
	Arrival   int64  // server time in µs at which the waiter joined, or 0; see Queue.admit
	Stale     string // inbox of an earlier ticket to withdraw, or empty
	Unbatched bool   // use a separate round trip
	Prompt    Source // the handoff or push that caused the attempt, if any
	Expecting bool   // a push or a handoff may overtake the reply
}

// A Reply is the result of an attempt.
type Reply struct {
	Sent    time.Time // when the request was sent
	Granted bool      // the waiter has the lock
	Holders int       // see Grant
	Queued  bool      // the lock is held and the ticket is queued

	Remaining time.Duration // of the holder's lease; negative if it never expires
	Holder    Holder
	Server    int64 // server time in µs

	Err       error // why the attempt failed
	Permanent bool  // retrying will not fix Err
	Opposed   bool  // another token holds some nodes of the quorum
}

// Holder is what Redis reported about the holder of a lock.
type Holder struct {
	At        time.Time     // time of the report; zero if there is none
	Remaining time.Duration // of the lease; negative if it never expires
	Fence     int64         // 0 if unknown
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

// beginAttempt starts an attempt by w. It carries a ticket only if in is live
// and w is the head, because a process has one place in the Redis queue.
func (q *Queue) beginAttempt(w *Waiter, in *Inbox, now time.Time) Attempt {
	w.state, w.urgent, w.attemptInbox = attempting, false, nil
	a := Attempt{Unbatched: w.unbatched, Prompt: w.prompt}
	w.prompt = FromReply
	if w.ticketed.IsZero() {
		a.Arrival = w.arrival
	}
	if inbox := in.LiveID(); q.head == w && inbox != protocol.NoInbox {
		w.expectGrant(inbox, now)
		w.attemptInbox = in
		a.Inbox, a.Place, a.Arrival, a.Stale = inbox, q.place, w.arrival, w.stale
	}
	if a.Expecting = q.head != w || q.contended || !w.ticketed.IsZero(); a.Expecting {
		w.prepareSleep()
	}
	return a
}

// expectGrant records that a ticket for w is about to be sent. Until the reply
// arrives, a grant is only known to be no older than the first ticket.
func (w *Waiter) expectGrant(inbox string, now time.Time) {
	if inbox != protocol.NoInbox && inbox != w.inbox {
		w.stale, w.inbox = w.inbox, inbox
	}
	if w.ticketed.IsZero() {
		w.ticketed = now
	}
	if w.registered.none() {
		w.registered = registration{sent: w.ticketed}
	}
}

// endAttempt records r and schedules w's next attempt. It returns an error if w
// should stop waiting.
func (q *Queue) endAttempt(w *Waiter, r Reply, now time.Time) error {
	if r.Err != nil {
		return q.attemptFailed(w, r, now)
	}
	w.unbatched = false
	q.other, q.roundTrip = r.Holder, now.Sub(r.Sent)
	probed := w == q.failures.probe && w != q.head
	switch {
	case r.Granted:
		w.last = Grant{Server: r.Server, Anchor: r.Sent, Holders: r.Holders}
	case r.Queued:
		w.stale = ""
		q.effects.queued, q.effects.sent = w.attemptInbox, r.Sent
		q.enqueued(w, registration{sent: r.Sent, server: r.Server}, r.Remaining, now)
	default:
		// If there was a ticket, its inbox is not subscribed on this server.
		q.effects.missed, q.effects.sent = w.attemptInbox, r.Sent
		q.effects.persistent = !q.polling.IsZero() && now.Sub(q.polling) >= warnMisplacedAfter
		q.unqueued(w, r.Remaining, now)
	}
	if probed {
		q.failures.healthy = w
	}
	return nil
}

// enqueued records that the lock is held and that w's ticket is queued.
func (q *Queue) enqueued(w *Waiter, r registration, remaining time.Duration, now time.Time) {
	q.seenHeld()
	w.state, w.registered = queued, r
	w.backoff, q.polling = transport.Backoff{}, time.Time{}
	if q.place == 0 {
		q.place = r.server
	}
	q.retryIn(w, q.leasePause(w, remaining, now), now)
}

// unqueued records that the lock is held and that w has no ticket queued.
func (q *Queue) unqueued(w *Waiter, remaining time.Duration, now time.Time) {
	q.seenHeld()
	if q.head != w {
		w.park()
		return
	}
	w.state, w.registered = polling, registration{}
	d := q.leasePause(w, remaining, now)
	if q.inbox != nil {
		if q.polling.IsZero() {
			q.polling = now
		}
		q.effects.pollingSince = q.polling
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

// retryIn schedules w's next attempt. The timer belongs to the queue: a waiter
// would have to be woken to set its own, and most are served before it fires.
func (q *Queue) retryIn(w *Waiter, d time.Duration, now time.Time) {
	if w.urgent {
		d = 0
	}
	w.due = now.Add(d)
	switch {
	case d <= 0:
		w.signal()
	case q.head == w:
		q.effects.timer = d
	default: // rare; see spreadFailure
		q.effects.wake, q.effects.after = w, d
	}
}

// minCheckPause is the shortest pause before a head checks for a missed grant.
const minCheckPause = 100 * time.Millisecond

// longPause returns how long w relies on being notified: as long as it has
// already waited, up to the poll interval. A silent release, such as one by
// another library, thus at most doubles the wait. The pause keeps growing when
// the holder changes, or each process would poll a busy name ten times a
// second.
func (q *Queue) longPause(w *Waiter, now time.Time) time.Duration {
	return jittered(min(max(minCheckPause, now.Sub(w.joined)), q.poll))
}

// jittered shortens d by up to an eighth, to keep processes out of step.
func jittered(d time.Duration) time.Duration { return d - rand.N(d/8+1) }

// minAssumedLease is the shortest lease that leasePause expects of others.
const minAssumedLease = time.Second

// leasePause caps longPause at the holder's remaining lease, which is negative
// if it never expires. The lock may also pass to a holder with a shorter lease
// that then dies; w's own TTL is the best guess at such a lease.
func (q *Queue) leasePause(w *Waiter, remaining time.Duration, now time.Time) time.Duration {
	d := min(q.longPause(w, now), max(w.TTL, minAssumedLease))
	if remaining < 0 {
		return d
	}
	return min(d, remaining+time.Millisecond+rand.N(5*time.Millisecond))
}
