package failure

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/own"
)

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

// LimitOf returns the limit that ended ctx, if any.
func LimitOf(ctx context.Context) (limit time.Duration, reached bool) {
	var cause *limitError
	if !own.As(context.Cause(ctx), &cause) {
		return 0, false
	}
	return cause.limit, true
}

// ContextError returns ctx.Err combined with the cause of the cancellation, or
// a timeout if [Limited] ended ctx.
func ContextError(ctx context.Context) error {
	if _, reached := LimitOf(ctx); reached {
		return &timeout{classified{text: context.Cause(ctx).Error(), class: replyLost}}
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
	if _, reached := LimitOf(ctx); reached {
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
