package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/redislock/redislock"
)

// tickAt rounds t down to a multiple of period since the Unix epoch, in the
// milliseconds that Redis records. Time.Truncate would count from the year 1.
func tickAt(t time.Time, period time.Duration) time.Time {
	return time.Unix(0, t.UnixNano()-t.UnixNano()%int64(period)).Truncate(time.Millisecond)
}

func formatTick(tick time.Time) string { return tick.UTC().Format(time.RFC3339Nano) }

// errIncomplete keeps Once from recording the tick of a job that has failed.
var errIncomplete = errors.New("the tick is not complete")

// holdForTick is like holdAll, but skips work if the tick is complete, and
// completes the tick if work succeeds.
func (r *runner) holdForTick(ctx context.Context, work work) error {
	ran, err := r.locker.Once(ctx, r.names[0], r.tick, r.ttl.value, func(held context.Context, lock *redislock.Lock) error {
		if !work(held, []*redislock.Lock{lock}) {
			return errIncomplete
		}
		return nil
	}, r.acquireOptions()...)
	switch {
	case !ran && err == nil && isTerminal(os.Stderr):
		r.notices.addf("the tick %s of %q is already complete", formatTick(r.tick), r.names[0])
	case !errors.As(err, new(*redislock.Error)): // at most the job has failed
		return nil
	case isLoss(err):
		if !ran && !errors.Is(err, redislock.ErrNotRun) { // complete, so nothing depended on the lock
			return nil
		}
	case ran && !errors.Is(err, errIncomplete) && !errors.Is(err, redislock.ErrNotReleased):
		r.notices.addf("the tick could not be recorded, so the job may run again: %v", err)
		return nil
	}
	return err
}
