package waitq

import "time"

// A working subscription can be on a different server from the scripts: behind
// a proxy, on a managed cluster with one address, or after a virtual address
// has moved away from a server that lives on as a replica. The symptom is that
// tickets of a live inbox are not queued. A server that is out of memory or
// denies PUBSUB or ZADD looks the same.
//
// The inbox then resubscribes, since a new connection follows the address. If
// that does not help, it backs off and logs one warning.

const (
	misplacedPause = time.Second  // initial pause between resubscriptions
	misplacedReset = time.Minute  // quiet time that resets the backoff
	misplacedSplit = inboxRefused // how long to keep a subscription that serves some names
	// How long a queue polls before a warning is logged, with and without a
	// live subscription.
	warnMisplacedAfter    = time.Second
	warnUnsubscribedAfter = 3 * time.Second
)

// placement tracks whether a subscription is on the right server. It is guarded
// by Inbox.mu.
type placement struct {
	first, last time.Time // of the current run of unqueued tickets

	next  time.Time     // earliest next resubscription
	pause time.Duration // current backoff

	// firstMiss is when this subscription's first unqueued ticket was sent.
	// split is when a later ticket was last queued anyway, which means that
	// names are spread over servers and no subscription can serve them all.
	firstMiss, split time.Time
}

// begin records a new subscription.
func (p *placement) begin() { p.firstMiss, p.split = time.Time{}, time.Time{} }

// found records that a ticket sent at the given time was queued.
func (p *placement) found(sent time.Time) {
	if !p.firstMiss.IsZero() && sent.After(p.firstMiss) {
		p.split = time.Now()
	}
}

// missed records that a ticket sent at the given time was not queued, and
// reports whether to resubscribe.
func (p *placement) missed(sent time.Time) bool {
	now := time.Now()
	if now.Sub(p.last) > misplacedReset {
		p.first, p.next, p.pause = now, time.Time{}, 0
	}
	p.last = now
	if p.firstMiss.IsZero() {
		p.firstMiss = sent
	}
	if now.Before(p.next) || !p.split.IsZero() && now.Sub(p.split) < misplacedSplit {
		return false
	}
	p.pause = min(max(misplacedPause, 2*p.pause), inboxRefused)
	p.next = now.Add(p.pause)
	return true
}

// Queued records that a ticket for this inbox, sent at the given time, was
// queued.
func (in *Inbox) Queued(sent time.Time) {
	if in.forward(func(m *Inbox) { m.Queued(sent) }) {
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.live.Load() && !sent.Before(in.since) {
		in.placed.found(sent)
		in.problem = nil
	}
}

// NotQueued records that a ticket was not queued. It ignores tickets that were
// sent before the current subscription was confirmed.
func (in *Inbox) NotQueued(sent time.Time) {
	if in.forward(func(m *Inbox) { m.NotQueued(sent) }) {
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	if !in.live.Load() || in.replacing || sent.Before(in.since) {
		return
	}
	if in.shortLived > 1 {
		return // flapping: Redis may have seen a disconnect that we have not
	}
	in.problem = errMisplaced
	if in.placed.missed(sent) {
		in.replace()
	}
}

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// Polls records that a queue has been polling since the given time, and logs a
// warning if a known problem has lasted too long.
func (in *Inbox) Polls(since time.Time) {
	if in.forward(func(m *Inbox) { m.Polls(since) }) {
		return
	}
	in.mu.Lock()
	defer in.mu.Unlock()
	limit := warnUnsubscribedAfter
	if in.live.Load() { // resubscribing has not helped
		limit = warnMisplacedAfter
		since = later(since, in.placed.first)
	}
	if in.problem != nil && time.Since(since) >= limit {
		in.warnPolling()
	}
}

// warnPolling logs at most one warning per inbox. in.mu must be held.
func (in *Inbox) warnPolling() {
	if in.warned {
		return
	}
	in.warned = true
	in.config.Warn("redislock: no pushes arrive; waiting by polling", "channel", in.Channel, "error", in.problem)
	in.config.Polling(in.problem)
}
