package redislock

import (
	"context"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/window"
)

const (
	renewalsPerTTL = 3
	// renewalSlots is the number of instants per interval at which renewals
	// are sent. Many watchdogs thus share their wakeups and round trips.
	renewalSlots = 32
	// spreadPerLock is what each held lock adds to the period over which first
	// renewals are spread. It is several times the cost of a renewal.
	spreadPerLock = 250 * time.Microsecond
	// maxRenewals limits a Locker's renewals in flight to one server. It is more
	// than the transport sends at once, so only an outage makes others wait.
	maxRenewals = 1024
)

// renewalTimers holds the timers of a Locker's watchdogs. During an outage
// every lock soon needs a renewal, and all but maxRenewals wait as timers
// rather than as goroutines. Each server has its own group, so that a silent
// node of a cluster does not cost the locks on the others.
type renewalTimers struct {
	mu       sync.Mutex
	byServer map[string]*window.Timers
}

func (r *renewalTimers) of(server string) *window.Timers {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.byServer == nil {
		r.byServer = make(map[string]*window.Timers)
	}
	if r.byServer[server] == nil {
		r.byServer[server] = &window.Timers{Size: maxRenewals}
	}
	return r.byServer[server]
}

// A watchdog renews the lease of a lock. Between renewals it is only a timer,
// because a goroutine would take more memory than the lock itself.
//
// The methods that adjust, query or stop a watchdog accept a nil receiver.
type watchdog struct {
	lock  *Lock
	inSet bool // the lock renews together with the rest of its set

	mu         sync.Mutex
	timer      *window.Timer // nil until started
	maxHoldEnd time.Time     // set by WithMaxHold
	backoff    retry.Backoff
	round      *renewalRound // nil unless a request is in flight
	stopped    bool
	warned     bool // the current series of failures was logged
}

// A renewalRound is a group of overlapping renewals. The first success cancels
// the others.
type renewalRound struct {
	ctx      context.Context
	cancel   context.CancelFunc
	inFlight int
	next     time.Time // if nonzero, the latest time for the next round
}

// A renewalRequest is one request of a watchdog.
type renewalRequest struct {
	*renewalRound
	attempt backend.ExtendAttempt
	lease   lease.Renewal
}

// start begins the maximum hold, and starts the watchdog unless it has been
// started or stopped before.
func (w *watchdog) start(opts acquireOptions) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if opts.hasMaxHold {
		w.maxHoldEnd = time.Now().Add(opts.maxHold)
	}
	if !w.stopped && w.timer == nil {
		w.setTimer(w.firstDelay())
	}
}

// startOn starts the watchdog on a timer of its set, unless it has been started
// or stopped before.
func (w *watchdog) startOn(timer *window.Timer) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.stopped && w.timer == nil {
		w.timer = timer
		timer.Reset(w.firstDelay())
	}
}

// setTimer schedules the next renewal. w.mu must be held.
func (w *watchdog) setTimer(d time.Duration) {
	if lk := w.lock.lk; !w.inSet || w.timer == nil {
		server, _ := lk.backend.NodeFor(w.lock.spec.Keys.Lock) // changes when a slot moves
		if group := lk.renewals.of(server); w.timer == nil {
			w.timer = group.New(w.renew)
		} else {
			w.timer.MoveTo(group)
		}
	}
	w.timer.Reset(d)
}

// renew makes one attempt to renew the lease.
func (w *watchdog) renew() {
	if r, ok := w.begin(); ok {
		reply, err := w.lock.claim.Extend(r.ctx, r.attempt)
		w.end(r, reply, err)
	}
}

// begin prepares a renewal, whose outcome the caller must report to end. It
// returns false if there is nothing to send.
func (w *watchdog) begin() (r renewalRequest, ok bool) {
	r.lease = w.lock.term.BeginRenewal()
	ttl, left := r.lease.TTL, r.lease.Remaining
	if left <= 0 {
		w.lock.checkLease() // after a suspension its timer may be far off
		w.reschedule()      // in case an Extend has just saved it
		return r, false
	}
	if w.pastMaxHold() {
		return r, false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped {
		return r, false
	}
	if w.round == nil {
		w.round = new(renewalRound)
		if w.maxHoldEnd.IsZero() {
			w.round.ctx, w.round.cancel = context.WithCancel(context.Background())
		} else {
			w.round.ctx, w.round.cancel = context.WithDeadline(context.Background(), w.maxHoldEnd)
		}
	}
	w.round.inFlight++
	r.renewalRound = w.round
	r.attempt = backend.ExtendAttempt{TTL: ttl, Grow: true, Limit: min(ttl/renewalsPerTTL, left)}
	// Late in the lease, waiting for a lost reply would use up the rest, and
	// giving up early would discard a slow one. So the next attempt overlaps.
	if left < ttl/2 {
		w.setTimer(max(left/2, minRetryDelay(ttl)))
	}
	return r, true
}

// end applies the outcome of r and schedules the next renewal. It does not
// block.
func (w *watchdog) end(r renewalRequest, reply protocol.ExtendReply, err error) {
	l := w.lock
	switch {
	case r.ctx.Err() != nil: // the reply may reflect this lock's own release
		return
	case err != nil:
	case reply.Revoked:
		go l.freeRevoked(context.Background(), l.endRevoked())
		return
	case !reply.Held:
		l.lose(errGone)
		return
	}
	l.term.Renewed(r.lease, reply.Sent, w.causeOf(r, err))
	if l.observed != nil {
		l.observed.renewed(l.term.Remaining(), err)
	}
	clientClosed := own.Is(err, redis.ErrClosed) && !failure.IsTransient(err)
	w.logFailures(err, clientClosed)
	if clientClosed {
		w.stop()
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.stopped || w.round != r.renewalRound {
		return
	}
	delay := w.nextDelay()
	r.inFlight--
	if err == nil || r.inFlight == 0 {
		r.cancel()
		w.round = nil
		if !r.next.IsZero() {
			delay = min(delay, time.Until(r.next))
		}
	}
	w.setTimer(delay)
}

// causeOf returns the error that a loss should name after r has ended with err.
// The last attempts may have only milliseconds, and their timeouts would hide an
// earlier "connection refused".
func (w *watchdog) causeOf(r renewalRequest, err error) error {
	if r.attempt.Limit == r.lease.Remaining && failure.IsTimeout(err) {
		if _, _, earlier := w.lock.term.Confirmed(); earlier != nil {
			return earlier
		}
	}
	return err
}

// logFailures logs one warning for a series of failed renewals, in the last
// third of the lease or when no attempt will follow. Most outages end sooner.
func (w *watchdog) logFailures(err error, final bool) {
	l := w.lock
	left := l.term.Remaining()
	w.mu.Lock()
	warn := err != nil && !w.warned && left > 0 && (final || left <= l.term.TTL()/renewalsPerTTL)
	w.warned = err != nil && (w.warned || warn)
	w.mu.Unlock()
	if warn {
		l.mu.Lock()
		defer l.mu.Unlock()
		l.warnLocked(l.lk.log.WarnOfOutage, "redislock: renewing a lock fails", err, "left", left.Round(time.Millisecond))
	}
}

// firstDelay is nextDelay less a random time that grows with the number of held
// locks. A service that takes thousands at startup would otherwise renew them
// all at once, in every interval. Sets stay together. w.mu must be held.
func (w *watchdog) firstDelay() time.Duration {
	delay, slot := w.nextDelay(), w.lock.term.TTL()/renewalsPerTTL/renewalSlots
	spread := min(delay/2, time.Duration(w.lock.lk.clocks.Watched())*spreadPerLock)
	if w.inSet || spread < slot {
		return delay
	}
	return alignDelay(delay-rand.N(spread), slot)
}

// nextDelay returns the time until the next renewal. After a failure it backs
// off, but speeds up again as the lease runs out. w.mu must be held.
func (w *watchdog) nextDelay() time.Duration {
	sent, ttl, err := w.lock.term.Confirmed()
	left := w.lock.term.Remaining()
	if err != nil {
		return min(w.backoff.Next(), max(left/4, minRetryDelay(ttl)))
	}
	w.backoff = retry.Backoff{}
	interval := ttl / renewalsPerTTL
	return alignDelay(time.Until(sent.Add(interval)), interval/renewalSlots)
}

// minRetryDelay bounds the number of attempts at the very end of a lease.
func minRetryDelay(ttl time.Duration) time.Duration { return max(ttl/100, time.Millisecond) }

// alignDelay shortens delay so that it ends on a multiple of slot.
func alignDelay(delay, slot time.Duration) time.Duration {
	return delay - time.Duration(time.Now().Add(delay).UnixNano()%max(1, int64(slot)))
}

// reschedule adapts the timer to a changed lease.
func (w *watchdog) reschedule() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil && !w.stopped && w.round == nil {
		w.setTimer(w.nextDelay())
	}
}

// renewIn schedules a renewal after d. A request in flight is no substitute:
// its reply may be lost, or predate the reason for this call.
func (w *watchdog) renewIn(d time.Duration) {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer == nil || w.stopped {
		return
	}
	if round := w.round; round != nil {
		next := time.Now().Add(d)
		if !round.next.IsZero() && !next.Before(round.next) {
			return // a flood of prompts must not become a flood of requests
		}
		round.next = next
	}
	w.setTimer(d)
}

// stop ends renewal for good.
func (w *watchdog) stop() {
	if w == nil {
		return
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.stopped = true
	if w.timer != nil {
		w.timer.Stop()
	}
	if w.round != nil {
		w.round.cancel()
	}
}

// pastMaxHold reports whether the limit set by WithMaxHold has been reached.
func (w *watchdog) pastMaxHold() bool {
	if w == nil {
		return false
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	return !w.maxHoldEnd.IsZero() && !time.Now().Before(w.maxHoldEnd)
}
