package transport

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/own"
)

// socketGrace is how long a connection outlives the timeout of its request.
const socketGrace = time.Second

// ClientContext returns the context to pass to go-redis for a command that is
// expected to take at most timeout. It has the values of ctx and ends with ctx,
// which stops the wait for a connection, but it reports a later deadline.
//
// With ContextTimeoutEnabled, go-redis copies the deadline to the socket and
// closes the connection when it passes. Callers with little time left would
// then lose their replies and cost a healthy server one connection each.
func ClientContext(ctx context.Context, timeout time.Duration) context.Context {
	if ctx.Done() == nil {
		return ctx
	}
	return withSocketDeadline(ctx, timeout)
}

func withSocketDeadline(ctx context.Context, timeout time.Duration) context.Context {
	deadline := time.Now().Add(timeout)
	if d, ok := ctx.Deadline(); ok && d.After(deadline) {
		deadline = d
	}
	return &socketContext{ctx, deadline.Add(socketGrace)}
}

type socketContext struct {
	context.Context
	deadline time.Time
}

func (c *socketContext) Deadline() (time.Time, bool) { return c.deadline, true }

// batchContext is ClientContext for a batch. If the batch has several calls,
// the context has none of their values and ends at the last of their deadlines.
func batchContext(batch []*Call) (context.Context, context.CancelFunc) {
	if len(batch) == 1 {
		return ClientContext(batch[0].ctx, batch[0].Request.Timeout), func() {}
	}
	var last time.Time
	var timeout time.Duration
	expires := true
	for _, c := range batch {
		if c.ctx.Done() == nil {
			return context.Background(), func() {}
		}
		deadline, ok := c.ctx.Deadline()
		if deadline.After(last) {
			last = deadline
		}
		expires, timeout = expires && ok, max(timeout, c.Request.Timeout)
	}
	if !expires {
		return context.WithTimeout(context.Background(), timeout+socketGrace)
	}
	ctx, cancel := context.WithDeadline(context.Background(), last)
	return withSocketDeadline(ctx, timeout), cancel
}

// backgroundContext is batchContext for calls that have no deadline.
func backgroundContext(batch []*Call) (context.Context, context.CancelFunc) {
	ctx := context.Background()
	if len(batch) == 1 {
		ctx = batch[0].ctx
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	return withSocketDeadline(ctx, 0), cancel
}

// Limited returns a context that ends with ctx or after limit+grace. In the
// latter case requests fail with a timeout rather than a context error, because
// the caller's context is still live. Its Deadline is that of ctx.
func Limited(ctx context.Context, limit, grace time.Duration) (limited context.Context, stop func()) {
	limited, cancel := context.WithCancelCause(ctx)
	timer := time.AfterFunc(limit+grace, func() { cancel(&limitError{limit}) })
	return limited, func() {
		timer.Stop()
		cancel(nil)
	}
}

// A limitError is the cause with which Limited cancels its context.
type limitError struct{ limit time.Duration }

func (e *limitError) Error() string { return fmt.Sprintf("no answer within %s", e.limit) }

// limitOf returns the limit that ended ctx, if any.
func limitOf(ctx context.Context) (limit time.Duration, reached bool) {
	var cause *limitError
	if !own.As(context.Cause(ctx), &cause) {
		return 0, false
	}
	return cause.limit, true
}

// ContextError returns ctx.Err combined with the cause of the cancellation, or
// a timeout if [Limited] ended ctx.
func ContextError(ctx context.Context) error {
	if _, reached := limitOf(ctx); reached {
		return &timeout{failure: failure{text: context.Cause(ctx).Error(), class: replyLost}, shareable: true}
	}
	return own.ContextError(ctx)
}

// IsContextError reports whether err matches context.Canceled or
// context.DeadlineExceeded.
func IsContextError(err error) bool {
	return own.Is(err, context.Canceled) || own.Is(err, context.DeadlineExceeded)
}

// WithContextError adds the error of ctx to err, the last error of a series of
// attempts, if ctx cut the series short.
func WithContextError(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if IsContextError(err) || !IsTransient(err) {
		return err
	}
	if _, reached := limitOf(ctx); reached {
		return err
	}
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", ContextError(ctx), err)
	}
	// On busy cores the timer of ctx can fire well after its deadline.
	if deadline, ok := ctx.Deadline(); ok && IsTimeout(err) && !time.Now().Before(deadline) {
		return fmt.Errorf("%w: %w", context.DeadlineExceeded, err)
	}
	return err
}
