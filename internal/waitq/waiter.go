package waitq

import (
	"time"

	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/retry"
)

// A Waiter is a goroutine that waits for a lock. Its exported fields must not
// change after [Table.Join]; the Table's mutex guards the rest.
type Waiter struct {
	Owner       any // for the caller's use
	Key         string
	Token       string
	TTL         time.Duration
	Shared      bool          // the lock admits other holders
	Limit       int           // the most holders that a shared waiter accepts; 0 for any
	MustConfirm bool          // replicas must acknowledge a grant, which takes an attempt
	OutageWait  time.Duration // how long it outlasts transient errors before any reply
	Clocks      *lease.Clocks // may be nil in tests

	Done     <-chan struct{} // closed when the call is canceled; may be nil
	Deadline time.Time       // when it stops waiting; zero if unknown
	WaitOnly bool            // Deadline does not limit the work under the lock
	RunsFunc bool            // Done also cancels a function that runs under the lock

	queue      *Queue
	prev, next *Waiter
	joined     time.Time
	began      time.Time // when it was served
	arrival    int64     // joined on the server's clock, in µs; see Queue.admitReaders
	clockJumps int64     // Clocks.Jumps at the time it joined
	streak     uint32    // the id of Queue.streak at that time

	state   state
	gone    bool // it has left the queue
	served  bool // it left with the lock
	watched bool // the end of its function is reported to Queue.recordFinish

	due       time.Time // of the next attempt; zero while parked
	asked     time.Time // when the attempt in flight began; zero if there is none
	urgent    bool      // it may have missed a grant since its last attempt began
	prompt    Source    // the handoff or push that made the next attempt due, if any
	admitted  bool      // see protocol.Registration; cleared unless the next attempt succeeds
	unbatched bool      // the next attempt gets a round trip of its own
	tries     int       // failed attempts before the queue's first reply
	backoff   retry.Backoff
	pool      retry.DeadConns

	inbox      string       // named by the last ticket
	oldInbox   string       // named by a ticket from before a slot migration
	ticketed   time.Time    // when the first ticket was sent
	registered registration // zero if no ticket is queued

	handoffs    int           // releases in flight that carry its ticket
	handoffDone chan struct{} // see Table.PendingHandoff

	last  Grant         // the latest grant, from any source
	grant *Grant        // received and not yet taken
	wake  chan struct{} // allocated when first needed
}

// state is what a waiter is doing. The package comment lists the transitions.
type state uint8

const (
	parked     state = iota // waiting to become the head
	relying                 // waiting for a handoff from the local holder
	attempting              // sending an attempt, or about to
	queued                  // waiting for a push
	polling                 // pausing between attempts, without a ticket
)

// Wake returns a channel that signals when to call [Table.Next] again. Only the
// waiter's own goroutine may call Wake.
func (w *Waiter) Wake() <-chan struct{} { return w.wake }

// Trusts reports whether g proves that w holds the lock. A grant has to be
// confirmed by an attempt if its lease has run out, if replicas must
// acknowledge it, or if a clock jump has made the age of a push unknown. So does
// an exclusive grant to a shared waiter, which the attempt turns into a shared one.
func (w *Waiter) Trusts(g Grant, now time.Time) bool {
	if w.MustConfirm || g.Err != nil || g.Source == FromPush && w.currentJumps() != w.clockJumps {
		return false
	}
	if w.Shared && g.Holders == 0 {
		return false
	}
	return lease.From(g.Anchor, w.TTL).Remaining(now) > 0
}

func (w *Waiter) currentJumps() int64 {
	if w.Clocks == nil {
		return 0
	}
	return w.Clocks.Jumps()
}

// canceled reports whether w will leave as soon as its goroutine runs.
func (w *Waiter) canceled() bool {
	select {
	case <-w.Done:
		return true
	default:
		return false
	}
}

// expired reports whether w's deadline has passed.
func (w *Waiter) expired(now time.Time) bool { return !w.Deadline.IsZero() && !now.Before(w.Deadline) }

// park cancels w's next attempt.
func (w *Waiter) park() { w.state, w.due = parked, time.Time{} }

// signal wakes w if it is asleep.
func (w *Waiter) signal() {
	select {
	case w.wake <- struct{}{}:
	default:
	}
}

// prepareSleep allocates the wake channel, which a free lock never needs.
func (w *Waiter) prepareSleep() {
	if w.wake == nil {
		w.wake = make(chan struct{}, 1)
	}
}

// give delivers g unless w already has a grant or has been canceled. A canceled
// waiter returns the lock when it withdraws its ticket.
func (w *Waiter) give(g Grant) {
	if w.grant == nil && !w.canceled() {
		w.grant, w.last = &g, g
		w.signal()
	}
}

// takeGrant removes and returns the pending grant, if any.
func (w *Waiter) takeGrant() *Grant {
	g := w.grant
	w.grant = nil
	return g
}

// list is an intrusive list of waiters. Unlike container/list, it does not
// allocate.
type list struct {
	first, last *Waiter
	len         int
}

func (l *list) add(w *Waiter) {
	if w.prev = l.last; w.prev != nil {
		w.prev.next = w
	} else {
		l.first = w
	}
	l.last = w
	l.len++
}

func (l *list) remove(w *Waiter) {
	if w.prev != nil {
		w.prev.next = w.next
	} else {
		l.first = w.next
	}
	if w.next != nil {
		w.next.prev = w.prev
	} else {
		l.last = w.prev
	}
	w.prev, w.next = nil, nil
	l.len--
}
