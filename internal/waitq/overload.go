package waitq

import (
	"cmp"
	"slices"
	"time"
)

// When calls with a timeout arrive faster than they can be served, the oldest
// waiter is always about to give up. In strict order of arrival, every grant
// would go to a waiter that has left by the time it arrives, and no work would
// get done. So a queue whose waiters keep giving up predicts its next grant and
// passes over those that will not last until then. They stay in the queue, and
// are still served if there is no better candidate.

const (
	// overloadMisses is how many waiters must give up before any is passed over.
	overloadMisses = 3
	// recoveryGrants is how many grants without a miss end an overload.
	recoveryGrants = 16

	// minMargin is the part of the safety margin that covers scheduling delays.
	minMargin = 2 * time.Millisecond
	// maxMarginFactor caps the margin, in round trips. A grant is wasted only
	// if its waiter leaves within a round trip of it, so more gains little.
	maxMarginFactor = 16
)

// overload holds the measurements of a queue whose waiters are giving up.
type overload struct {
	misses int // calls that ran out of time
	streak int // grants since the last miss

	waitingSince time.Time // start of the wait for the next grant
	lastServed   time.Time // when the most recently served waiter had joined

	intervals samples // time from one local grant to the next
	holds     samples // time from a grant to its release
	cancels   samples // age of the oldest waiter when canceled before any deadline
}

// section describes the critical section of the waiter served last.
// Of overlapping shared sections, one at a time is measured.
type section struct {
	start, finishBy time.Time
	shared          string // the token, if the holder is shared
}

// choose returns the waiter that should be the head: the oldest that can be
// served in time, or else a placeholder, or else the one with the latest
// deadline. It returns nil if all waiters are canceled.
func (q *Queue) choose(now time.Time) *Waiter {
	w := q.waiters.first
	for w != nil && w.canceled() {
		w = w.next
	}
	o := q.load
	if o == nil || o.misses < overloadMisses {
		return w
	}

	grant := now.Add(o.untilGrant(q.roundTrip, now))
	_, hold, longest := o.holds.summary()
	// Add a quarter, since aborted sections understate the time needed.
	finish := grant.Add(min(longest, 4*hold) + hold/4)
	minAge, maxAge := o.cancelAges()
	fallback := w
	for ; w != nil; w = w.next {
		if w.canceled() {
			continue
		}
		// An overtaken waiter stays late, so that a changing estimate does not
		// shuffle the order.
		w.late = w.late && w.joined.Before(o.lastServed) || expires(w.Deadline, grant) || expires(w.FinishBy, finish)
		atRisk := w.Done != nil && finish.Sub(w.joined) >= minAge && now.Sub(w.joined) < maxAge
		switch {
		case !w.late && !atRisk:
			return w
		case fallback.late && (!w.late || w.Deadline.After(fallback.Deadline)):
			fallback = w
		}
	}
	if fallback != nil && fallback.late {
		return cmp.Or(q.placeholder(now), fallback)
	}
	return fallback
}

// placeholder returns a waiter that will give up about halfway to the next
// grant, or nil. It is for when a round of all processes takes longer than any
// waiter has left. The newest waiter would then get the lock with no time to use
// it, whereas a placeholder passes its place on to a call that arrives later.
func (q *Queue) placeholder(now time.Time) (best *Waiter) {
	_, interval, _ := q.load.intervals.summary()
	half := (interval - now.Sub(q.load.waitingSince)) / 2
	if half < 2*q.roundTrip+minMargin {
		return nil // too late to swap tickets
	}
	for w := q.waiters.first; w != nil; w = w.next {
		if expires(w.Deadline, now.Add(half)) && !w.canceled() && (best == nil || w.Deadline.After(best.Deadline)) {
			best = w
		}
	}
	if best != nil && expires(best.Deadline, now.Add(q.roundTrip+minMargin)) {
		return nil // it would leave before its ticket is queued
	}
	return best
}

// expires reports whether deadline is set and has passed at t.
func expires(deadline, t time.Time) bool { return !deadline.IsZero() && !deadline.After(t) }

// untilGrant returns the expected time until the next grant plus a margin. The
// margin grows while the grant is overdue. Otherwise too low an estimate would
// waste every grant, and never get a sample to correct it.
func (o *overload) untilGrant(roundTrip time.Duration, now time.Time) time.Duration {
	margin := roundTrip + minMargin
	maxMargin := maxMarginFactor * max(roundTrip, minMargin)
	if o.intervals.n == 0 {
		return maxMargin
	}
	_, median, longest := o.intervals.summary()
	left := median - now.Sub(o.waitingSince)
	margin += 2 * max(longest-median, -left)
	return max(left, 0) + min(margin, maxMargin)
}

// cancelAges returns the range of ages at which waiters are being canceled, or
// zeros if there is no clear pattern. This reveals timeouts that the context
// does not state, such as that of an HTTP client that hangs up.
func (o *overload) cancelAges() (from, to time.Duration) {
	shortest, median, longest := o.cancels.summary()
	if o.cancels.n < maxSamples || longest-shortest > median/2 {
		return 0, 0
	}
	return shortest, longest + minMargin
}

// measureExit records the exit of w, which must still be in the list.
func (q *Queue) measureExit(w *Waiter, now time.Time) {
	switch {
	case w.served:
		if !w.Shared {
			q.section = section{start: now, finishBy: w.FinishBy}
		} else if q.section.shared == "" || q.section.finishBy.IsZero() {
			q.section = section{now, w.FinishBy, w.Token}
		}
		if o := q.load; o != nil {
			o.intervals.add(now.Sub(o.waitingSince))
			o.waitingSince, o.lastServed = now, w.joined
			if o.streak++; o.streak >= recoveryGrants {
				q.load = nil
			}
		}
	case !q.contended:
	case expires(w.Deadline, now):
		q.miss(now)
	case w.canceled() && (w == q.waiters.first || w == q.head):
		q.miss(now)
		// Waiters that are canceled together are no sign of a timeout.
		if w.next != nil && !w.next.canceled() {
			q.load.cancels.add(now.Sub(w.joined))
		}
	}
}

// measureRelease records the end of the local holder's critical section. One
// that outlasts its context counts as a miss: aborted sections can drain the
// queue so fast that no waiter ever times out.
func (q *Queue) measureRelease(now time.Time) {
	if expires(q.section.finishBy, now) {
		q.miss(now)
	}
	if q.load != nil && !q.section.start.IsZero() {
		q.load.holds.add(now.Sub(q.section.start))
	}
	q.section = section{}
}

// miss records that a call ran out of time.
func (q *Queue) miss(now time.Time) {
	if q.load == nil {
		q.load = &overload{waitingSince: now}
	}
	q.load.misses = min(q.load.misses+1, overloadMisses)
	q.load.streak = 0
}

const maxSamples = 8

// samples holds the latest measurements of a duration. Unlike a moving average,
// their median is not thrown off by one very long hold.
type samples struct {
	values [maxSamples]time.Duration // newest first
	n      int
}

func (s *samples) add(d time.Duration) {
	copy(s.values[1:], s.values[:])
	s.values[0], s.n = d, min(s.n+1, maxSamples)
}

// summary returns the minimum, median and maximum, or zeros if s is empty.
func (s *samples) summary() (shortest, median, longest time.Duration) {
	if s.n == 0 {
		return 0, 0, 0
	}
	sorted := s.values
	slices.Sort(sorted[:s.n])
	return sorted[0], sorted[(s.n-1)/2], sorted[s.n-1]
}
