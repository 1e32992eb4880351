package lease

import (
	"sync"
	"time"

	"github.com/redislock/redislock/internal/window"
)

// A Term tracks one grant through renewals and extensions until it ends. It
// ends once, with a cause, and is never valid for longer than the server is
// known to keep the grant.
//
// The methods are safe for concurrent use once Start has returned.
type Term struct {
	Ending

	clocks *Clocks
	check  func() // see Start

	// Links in the list of watched terms, guarded by clocks.mu.
	prev, next *Term
	watched    bool

	epoch int32 // counts extensions and successful renewals; see Renewed

	mu        sync.Mutex // guards epoch and what follows
	lease     Lease
	setback   int64         // Clocks.setback when the lease was requested
	ttl       time.Duration // TTL that renewals request
	confirmed time.Time     // send time of the request that last set the lease
	renewErr  error         // why the last renewal failed
	expiry    *window.Timer // nil until expiry is within timerHorizon
}

// timerHorizon is how close to expiry a lease must be to get its own timer.
// Most leases are released or renewed earlier and need only the periodic check.
const timerHorizon = 5 * clockPause

// Start starts the term with a grant of ttl requested at the given time.
//
// The check function is called whenever the lease may have expired. It should
// call [Term.Check] and must not block, because it may share a goroutine with
// the checks of other terms.
func (t *Term) Start(clocks *Clocks, sent time.Time, ttl time.Duration, check func()) {
	t.mu.Lock() // a tick or the timer may fire before Start returns
	defer t.mu.Unlock()
	t.clocks, t.check = clocks, check
	clocks.watch(t)
	t.confirm(sent, ttl)
	t.resetTimer()
}

// Check reports whether the lease has expired. If the lease is about to expire,
// Check arms the timer.
func (t *Term) Check() (expired bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if expired = t.remaining() <= 0; !expired {
		t.resetTimer()
	}
	return expired
}

// needsCheck reports whether the term has a timer or is close to expiry.
func (t *Term) needsCheck(now time.Time) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.expiry != nil || t.remainingAt(now) <= timerHorizon
}

// End ends the term with the given cause and stops its expiry checks. It
// returns false if the term had already ended.
func (t *Term) End(cause error) (first bool) {
	if !t.Ending.End(cause) {
		return false
	}
	t.clocks.unwatch(t)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.expiry != nil {
		t.expiry.Stop()
	}
	return true
}

func (t *Term) remaining() time.Duration { return t.remainingAt(t.clocks.now()) }

func (t *Term) remainingAt(now time.Time) time.Duration {
	left := t.lease.Remaining(now)
	if setback := t.clocks.setback.Load() - t.setback; setback > 0 {
		left = min(left, t.lease.until.Round(0).Sub(now.Round(0))-time.Duration(setback))
	}
	return left
}

// Remaining returns the time left on the lease, which may be negative.
func (t *Term) Remaining() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.remaining()
}

// Expired reports whether the lease has expired.
func (t *Term) Expired() bool { return t.Remaining() <= 0 }

// Until returns the time at which the lease expires.
func (t *Term) Until() time.Time {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.lease.until
}

// TTL returns the TTL that renewals request.
func (t *Term) TTL() time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.ttl
}

// confirm records that a request sent at the given time set the lease to ttl.
func (t *Term) confirm(sent time.Time, ttl time.Duration) {
	t.ttl, t.confirmed = ttl, sent
	t.lease, t.setback = From(sent, ttl), t.clocks.setbackAt(sent)
}

// resetTimer arms the timer if the lease expires within timerHorizon and stops
// it otherwise.
func (t *Term) resetTimer() {
	if t.Err() != nil {
		return
	}
	switch left := t.remaining(); {
	case left <= timerHorizon && t.expiry == nil:
		t.expiry = t.clocks.expiries.New(t.check)
		fallthrough
	case left <= timerHorizon:
		t.expiry.Reset(left)
	case t.expiry != nil:
		t.expiry.Stop()
	}
}

// Shorten caps the lease at ttl from now. Call it before sending an extension.
// It reports whether ttl is less than the previous renewal TTL.
func (t *Term) Shorten(ttl time.Duration) (shorter bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.epoch++
	shorter = ttl < t.ttl
	t.ttl = min(t.ttl, ttl)
	now := t.clocks.now()
	setback := t.clocks.setbackAt(now) // first, since it may notice a new one
	// The ends of two leases compare by the monotonic clock, which misses a suspension.
	if l := From(now, ttl); l.Remaining(now) < t.remainingAt(now) {
		t.lease, t.setback = l, setback
		t.resetTimer()
	}
	return shorter
}

// Advance ages the lease as if d had elapsed.
func (t *Term) Advance(d time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.confirmed = t.confirmed.Add(-d)
	t.lease.until = t.lease.until.Add(-d)
	t.resetTimer()
}

// Extended records that an extension sent at the given time set the lease to
// ttl. It does nothing if the term has ended.
//
// If a renewal sent after the extension is already confirmed and expires later,
// its expiry is kept. That renewal requested at most ttl, so the server keeps
// the later expiry whichever request it executes first.
func (t *Term) Extended(sent time.Time, ttl time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.Err() != nil {
		return
	}
	t.epoch++
	t.renewErr = nil
	last, setback, left, renewed := t.lease, t.setback, t.remaining(), t.confirmed.After(sent)
	t.confirm(sent, ttl)
	if renewed && left > t.remaining() {
		t.lease, t.setback = last, setback
	}
	t.resetTimer()
}

// Renewal is an attempt to renew a lease.
type Renewal struct {
	TTL       time.Duration // TTL to request
	Remaining time.Duration // time left on the lease
	epoch     int32
}

// BeginRenewal starts a renewal attempt. Report its result to [Term.Renewed].
func (t *Term) BeginRenewal() Renewal {
	t.mu.Lock()
	defer t.mu.Unlock()
	return Renewal{TTL: t.ttl, Remaining: t.remaining(), epoch: t.epoch}
}

// Renewed records the result of the renewal r, sent at the given time; a nil
// err means success. A renewal that overlaps an extension is ignored, because
// the server may have executed the two in either order. Of overlapping
// renewals, the first to succeed counts.
func (t *Term) Renewed(r Renewal, sent time.Time, err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.Err() != nil || r.epoch != t.epoch {
		return
	}
	t.renewErr = err
	if err != nil {
		return
	}
	t.epoch++
	t.confirm(sent, r.TTL)
	t.resetTimer()
}

// Confirmed returns when the request that last set the lease was sent, the length
// of that lease, and the error of the last renewal.
func (t *Term) Confirmed() (sent time.Time, ttl time.Duration, renewErr error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.confirmed, t.ttl, t.renewErr
}
