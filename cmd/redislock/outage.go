package main

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/standby"
)

// A retryFunc calls request at least once, and returns its last error.
type retryFunc func(ctx context.Context, request func() error) error

func noRetry(_ context.Context, request func() error) error { return request() }

// outlastOutage is the retryFunc for requests that precede the job. It repeats
// them until w.startBy, by the rule of schedule.Run.
//
// All machines start a crontab line in the same second. If Redis is restarting
// just then and each of them exits, none is left to run the tick.
func (w *waiter) outlastOutage(ctx context.Context, request func() error) error {
	const pause = 500 * time.Millisecond
	var previous error
	for {
		err := request()
		left := time.Until(w.startBy)
		if errors.Is(previous, redislock.ErrNotReplicated) && w.mayBeUnacknowledged(err) {
			return previous
		}
		// The last attempt may have had only a moment, and its timeout would hide
		// the cause.
		var timeout interface{ Timeout() bool }
		if previous != nil && left <= 0 && errors.As(err, &timeout) && timeout.Timeout() {
			return previous
		}
		if err == nil || left <= 0 || ctx.Err() != nil || errors.Is(err, redislock.ErrNotAcquired) || standby.IsPermanent(err) {
			return err
		}
		if !w.outageReported {
			w.outageReported = true
			w.notices.addf("%s; trying again for up to %s: %s", cmp.Or(w.outageNotice, "the job cannot start"),
				formatDuration(left), inFlags(w.servers.withLockName(err).Error()))
		}
		select {
		case <-time.After(min(pause, left)):
		case <-ctx.Done():
		}
		if left <= pause || ctx.Err() != nil {
			return err
		}
		previous = err
	}
}

// mayBeUnacknowledged reports whether err ends a wait behind a holder that may
// itself be waiting for replicas. With too few of those, the machines take turns
// at holding the name in vain, which is an outage and not a busy name.
func (w *waiter) mayBeUnacknowledged(err error) bool {
	var e *redislock.Error
	return errors.Is(err, redislock.ErrNotAcquired) && errors.As(err, &e) &&
		(e.Holder.Since.IsZero() || time.Since(e.Holder.Since) < w.ttl.value/2)
}
