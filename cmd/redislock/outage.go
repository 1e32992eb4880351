package main

import (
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
// them until r.startBy, by the rule of schedule.Run.
//
// All machines start a crontab line in the same second. If Redis is restarting
// just then and each of them exits, none is left to run the tick.
func (r *runner) outlastOutage(ctx context.Context, request func() error) error {
	const pause = 500 * time.Millisecond
	for {
		err := request()
		left := time.Until(r.startBy)
		if err == nil || left <= 0 || ctx.Err() != nil || errors.Is(err, redislock.ErrNotAcquired) || standby.IsPermanent(err) {
			return err
		}
		if !r.outageReported {
			r.outageReported = true
			r.notices.addf("the job cannot start; trying again for up to %s: %s",
				formatDuration(left), inFlags(r.servers.withLockName(err).Error()))
		}
		select {
		case <-time.After(min(pause, left)):
		case <-ctx.Done():
		}
		if left <= pause || ctx.Err() != nil {
			return err
		}
	}
}
