package redlock

import (
	"fmt"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
)

const (
	// skipAfter is how long a node may be silent before requests skip it.
	skipAfter = time.Second
	// probeInterval is how often a skipped node gets a request anyway.
	probeInterval = 200 * time.Millisecond
)

// health is a circuit breaker for one node. Each request to a dead node would
// tie up a connection until the client's timeout, and leave a cleanup task
// because it may have been executed.
type health struct {
	mu        sync.Mutex
	since     time.Time // of the first request after the last reply
	nextProbe time.Time
	failed    bool  // a request has failed since the last reply
	lastErr   error // since the last success, other than a timeout of ours
}

// admit returns an error if a request should be skipped. A reply is expected to
// take up to roundTrip.
func (h *health) admit(roundTrip time.Duration) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	now := time.Now()
	if h.since.IsZero() {
		h.since = now
	}
	if !h.failed || now.Sub(h.since) < max(skipAfter, 2*roundTrip) {
		return nil
	}
	if now.Before(h.nextProbe) {
		if refusedToIdentify(h.lastErr) { // a caller must not take that for an outage
			return h.lastErr
		}
		return &skippedError{fmt.Errorf("no answer for %s", now.Sub(h.since).Round(time.Millisecond))}
	}
	h.nextProbe = now.Add(max(roundTrip, probeInterval))
	return nil
}

// probeNow lets the next request through.
func (h *health) probeNow() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.nextProbe = time.Time{}
}

// record notes the outcome of a request.
func (h *health) record(err error) {
	if failure.MaybeDeadConn(err) {
		return // only a new connection tells
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.failed = err != nil && (!failure.IsServerReply(err) || refusedToIdentify(err)); !h.failed {
		h.since = time.Time{}
	}
	if !failure.IsContextError(err) {
		h.lastErr = err
	}
}

// refusedToIdentify reports whether a request was not sent because the node refused
// to be identified. Such a node counts as down, or each request would dial it anew.
func refusedToIdentify(err error) bool { return isRefusal(err) && own.As(err, new(*skippedError)) }

// suspect reports whether the node's last request went unanswered.
func (h *health) suspect() bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.failed
}

func (h *health) lastError() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.lastErr
}

// A skippedError is the [failure.Error] of a request that was not sent.
type skippedError struct{ err error }

func (e *skippedError) Error() string       { return "skipped: " + e.err.Error() }
func (e *skippedError) Unwrap() error       { return e.err }
func (e *skippedError) MaybeExecuted() bool { return false }
func (e *skippedError) Transient() bool     { return failure.IsTransient(e.err) }
func (e *skippedError) Outage() bool        { return failure.IsOutage(e.err) }
