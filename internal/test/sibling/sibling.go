// Package sibling makes contexts that end as they do under errgroup: with the
// error of another goroutine as their cause.
package sibling

import (
	"context"
	"net"
	"syscall"
	"time"
)

// Err is the cause: a database has refused a connection. A request that took it
// for its own error would count as never sent.
var Err error = &net.OpError{Op: "dial", Net: "database", Err: syscall.ECONNREFUSED}

// WithCancel is [context.WithCancel] with the cause Err.
func WithCancel(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	return ctx, func() { cancel(Err) }
}

// WithTimeout is [context.WithTimeout] with the cause Err.
func WithTimeout(parent context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	parent, cancel := WithCancel(parent)
	ctx, stop := context.WithTimeoutCause(parent, d, Err)
	return ctx, func() {
		cancel()
		stop()
	}
}
