package transport

import (
	"context"
	"time"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/retry"
)

// A Conn sends requests through an Engine and waits for their replies.
type Conn struct{ Engine }

// NewConn returns a Conn that uses e.
func NewConn(e Engine) Conn { return Conn{e} }

// Send sends a request and waits until it is done, r.Timeout has passed or ctx
// ends. If Send gives up, the call stays in flight and still gets its reply.
//
// If ctx can never end, only the client's timeouts apply, which saves a
// goroutine.
func (conn Conn) Send(ctx context.Context, r Request) (*Call, string, error) {
	if ctx.Done() != nil {
		return conn.SendTimed(ctx, r)
	}
	c := conn.Do(ctx, r)
	conn.awaitTopology(ctx, c.Err)
	return c, c.Reply, conn.callerError(ctx, c.Err, c, c.Sent)
}

// SendTimed is like Send, but applies r.Timeout even if ctx can never end.
func (conn Conn) SendTimed(ctx context.Context, r Request) (*Call, string, error) {
	began := time.Now()
	bounded, cancel := context.WithTimeout(ctx, r.Timeout)
	defer cancel() // also stops a command that is waiting for a connection
	c := conn.Start(bounded, r)
	select {
	case <-c.Done():
	case <-bounded.Done():
	}
	if !c.InFlight() { // a reply counts even if ctx has ended too
		conn.awaitTopology(bounded, c.Err)
		return c, c.Reply, conn.callerError(ctx, c.Err, c, began)
	}
	if ctx.Err() == nil { // only the request's own timeout suggests a failover
		conn.RefreshTopology(r.Key())
	}
	return c, "", conn.callerError(ctx, bounded.Err(), c, began)
}

// awaitTopology delays an error that an outdated topology may have caused, so that
// the retry finds the new primary. The caller waits rather than the sender, which
// would hold up other requests, and lose err if ctx ended.
func (conn Conn) awaitTopology(ctx context.Context, err error) {
	if c, ok := conn.Engine.(*cluster); ok && failure.IsTurnedAway(err) {
		c.awaitReload(ctx)
	}
}

// callerError converts a context error to a timeout, unless it was the caller's
// own context that ended. The wait for c started at began.
func (conn Conn) callerError(ctx context.Context, err error, c *Call, began time.Time) error {
	if err == nil || !failure.IsContextError(err) {
		return err
	}
	limit, reached := failure.LimitOf(ctx)
	switch {
	case reached:
		return c.TimedOut(limit, conn)
	case ctx.Err() != nil:
		return failure.ContextError(ctx)
	}
	// The client may have given up sooner, for example in a TLS handshake.
	return c.TimedOut(min(c.Request.Timeout, time.Since(began)), conn)
}

// SendWithRetry is like Send, but retries transient failures. The request must
// be idempotent and need no cleanup after a failure.
func (conn Conn) SendWithRetry(ctx context.Context, r Request) (c *Call, reply string, err error) {
	err = retry.Do(ctx, func(unbatched bool) (stop bool, err error) {
		r.Unbatched = unbatched
		c, reply, err = conn.Send(ctx, r)
		return false, err
	})
	return c, reply, failure.WithContextError(ctx, err)
}
