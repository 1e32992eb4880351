package redlock

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/transport"
)

// A node is one server of a quorum.
type node struct {
	Server
	quorum  *Quorum
	index   int // in the caller's list
	rank    int // by address, so that Lockers agree however they list the servers
	cleaner *cleanup.Cleaner

	identified atomic.Bool
	refused    atomic.Bool // see warnOfRefusal
	timer      transport.NodeTimer
	health     health
	downtime   downtime
}

func (n *node) String() string {
	if n.Addr == "" {
		return fmt.Sprintf("node %d", n.index+1)
	}
	return fmt.Sprintf("node %d (%s)", n.index+1, n.Addr)
}

// An outcome is a node's reply to a request, or the reason that there is none.
type outcome struct {
	node  *node
	reply string
	err   error
}

// start sends r without blocking and delivers one outcome. If the node exceeds
// r.Timeout and is late for p, the outcome is a context error and the call may
// stay in flight.
//
// The request outlives ctx: a healthy node is about to reply, and its reply
// tells cleanup what is left to do.
func (n *node) start(ctx context.Context, r transport.Request, p *pace, outcomes chan<- outcome) *transport.Call {
	c := transport.NewCall(ctx, r)
	if err := n.health.admit(n.quorum.lateAfter(n.quorum.baseDelay())); err != nil {
		c.Finish("", err)
		outcomes <- outcome{node: n, err: err}
		return c
	}

	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	var delivered atomic.Bool
	c.MakeAsync()
	load := n.quorum.active.Load()
	n.timer.Watch(c, r.Timeout, func() {
		n.awaitBacklog(ctx, max(load, n.quorum.active.Load()))
		p.awaitLate(ctx)
		if !delivered.Swap(true) {
			n.health.record(context.DeadlineExceeded)
			cancel() // drops the request unless it was written
			outcomes <- outcome{node: n, err: context.DeadlineExceeded}
		}
	})
	finish := func(reply string, err error) {
		n.health.record(err)
		c.Finish(reply, err)
		if due, first := n.downtime.record(c.Request.Script, err); due {
			n.reportFailing(cmp.Or(n.health.lastError(), n.cause(err, c, p.majorityTimeout)), first)
		}
		if !delivered.Swap(true) {
			outcomes <- outcome{n, reply, err}
		}
		cancel()
	}
	send := func() {
		request := c.Request
		request.Timeout = p.majorityTimeout // the socket's deadline derives from it
		sent := n.Conn.Start(ctx, request)
		sent.WhenDone(func() { finish(sent.Reply, sent.Err) })
	}

	if n.identified.Load() {
		send()
		return c
	}
	n.identify(ctx, p.majorityTimeout, func(err error) {
		n.warnOfRefusal(err)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			finish("", &skippedError{err})
		} else {
			send()
		}
	})
	return c
}

// reportFailing reports that the node keeps failing. An alert needs repeated
// events to tell when the outage ends, while the log needs only the first.
func (n *node) reportFailing(cause error, first bool) {
	if first {
		n.quorum.log.Warn("redislock: a server of the quorum keeps failing", "addr", cmp.Or(n.Addr, n.String()), "error", cause)
	}
	n.quorum.log.ServerFailing(fmt.Errorf("redislock: %s: %w", n, cause))
}

// A node gets one more base delay for every callsPerDelay concurrent calls, up
// to maxExtraDelays.
const (
	callsPerDelay  = 16
	maxExtraDelays = 15
)

// awaitBacklog extends the timeout of a request that is part of a burst, until
// ctx ends. Even after it is written, such a request waits behind the Locker's
// others, which is not the node's fault.
func (n *node) awaitBacklog(ctx context.Context, calls int64) {
	for range min(calls/callsPerDelay, maxExtraDelays) {
		if n.health.suspect() || !retry.Sleep(ctx, n.quorum.baseDelay()) {
			return
		}
	}
}

// cause returns err, the outcome of c, in a form for people. A timeout or a skip
// gets the node's last error, because go-redis dials several times before it
// reports the cause.
func (n *node) cause(err error, c *transport.Call, limit time.Duration) error {
	vague := own.As(err, new(*skippedError))
	if failure.IsContextError(err) {
		err, vague = c.TimedOut(min(limit, time.Since(c.Sent)), n.Conn), true
	}
	if last := n.health.lastError(); vague && last != nil && !own.Is(err, last) {
		return fmt.Errorf("%w; before that: %w", err, last)
	}
	return err
}
