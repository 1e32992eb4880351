package redlock

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/transport"
)

// The default node timeout is short, so that a frozen minority costs little. But
// on a busy host or a slow network, every node misses it. So a node is late only
// when it has also taken twice as long as the majority, and the majority gets as
// long as one server would. An explicit node timeout has no such allowance.
const (
	minNodeTimeout     = 5 * time.Millisecond
	maxNodeTimeout     = 50 * time.Millisecond
	nodeTimeoutsPerTTL = 20
	lateFactor         = 2
)

// nodeTimeout returns the least time that a node gets to answer a request for a
// lease of ttl, which is 0 if the request sets no lease.
func (q *Quorum) nodeTimeout(ttl time.Duration) time.Duration {
	switch {
	case q.timeout > 0:
		return q.timeout
	case ttl == 0:
		return maxNodeTimeout
	}
	return min(max(ttl/nodeTimeoutsPerTTL, minNodeTimeout), maxNodeTimeout)
}

// majorityTimeout is like nodeTimeout, but for a node whose round has yet to
// hear a majority.
func (q *Quorum) majorityTimeout(ctx context.Context, ttl time.Duration) time.Duration {
	switch {
	case q.timeout > 0:
		return q.timeout
	case ttl == 0 && ctx.Done() == nil: // one server would get the client's timeout
		return backend.MaxReplyTimeout
	}
	return backend.ReplyTimeout(ttl)
}

// stretched returns the time after which a node is late, judging by the last
// round. It is the unit of all waits that have no majority of their own to go by.
func (q *Quorum) stretched(nodeTimeout time.Duration) time.Duration {
	if q.timeout > 0 {
		return q.timeout
	}
	return max(nodeTimeout, min(lateFactor*time.Duration(q.roundTrip.Load()), backend.MaxReplyTimeout))
}

// A pace tells the requests of one round when they are late.
type pace struct {
	began time.Time
	limit time.Duration // applies until the majority's time is known
	known chan struct{} // closed once late is set
	late  time.Time
}

// set records that the majority has answered, and returns how long it took.
func (p *pace) set() time.Duration {
	took := time.Since(p.began)
	p.late = p.began.Add(min(lateFactor*took, p.limit))
	close(p.known)
	return took
}

// awaitLate blocks until a request that has missed the node timeout is late, or
// ctx ends.
func (p *pace) awaitLate(ctx context.Context) {
	select {
	case <-p.known:
		transport.Sleep(ctx, time.Until(p.late))
	case <-time.After(p.limit - time.Since(p.began)):
	case <-ctx.Done():
	}
}
