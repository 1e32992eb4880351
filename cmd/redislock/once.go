package main

import (
	"context"
	"errors"
	"os"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/job"
)

// tickAt rounds t down to a multiple of period since the Unix epoch, in the
// milliseconds that Redis records. Time.Truncate would count from the year 1.
func tickAt(t time.Time, period time.Duration) time.Time {
	return time.Unix(0, t.UnixNano()-t.UnixNano()%int64(period)).Truncate(time.Millisecond)
}

func formatTick(tick time.Time) string { return tick.UTC().Format(time.RFC3339Nano) }

// errIncomplete keeps Once from recording the tick of a job that has failed.
var errIncomplete = errors.New("the tick is not complete")

// errAbandoned means that the job has succeeded, and that run should exit
// without waiting for Redis any longer.
var errAbandoned = errors.New("a signal has ended the wait for Redis; if the tick was not recorded, the job may run again")

// recordGrace lets a healthy Redis record the tick and release the lock if a
// signal arrives just as the job ends.
const recordGrace = time.Second

// holdForTick is like holdAll, but skips work if the tick is complete, and
// completes the tick if work succeeds. In an outage that can take the rest of
// the lease, so a terminating signal ends it with errAbandoned.
func (r *runner) holdForTick(ctx context.Context, work work) error {
	recording, done := make(chan struct{}, 1), make(chan error, 1)
	go func() { done <- r.completeTick(ctx, work, recording) }()
	var signals <-chan job.Signal // others read them until the job is over
	var abandon <-chan time.Time
	for {
		select {
		case err := <-done:
			return err
		case <-recording:
			signals = r.supervisor.Signals()
		case s := <-signals:
			if s.Terminates() && abandon == nil {
				abandon = time.After(recordGrace)
			}
		case <-abandon:
			return errAbandoned
		}
	}
}

// completeTick runs work through Once. It signals recording if work has
// succeeded under a valid lease.
func (r *runner) completeTick(ctx context.Context, work work, recording chan<- struct{}) (err error) {
	var validUntil time.Time // the end of that lease
	runJob := func(held context.Context, lock *redislock.Lock) error {
		if !work(held, []*redislock.Lock{lock}) {
			return errIncomplete
		}
		if until := lock.Until(); !hasEnded(lock) {
			validUntil = until
			recording <- struct{}{}
		}
		return nil
	}
	ran := false
	notRun := r.outlastOutage(ctx, func() error {
		ran, err = r.locker.Once(ctx, r.names[0], r.tick, r.ttl.value, runJob, r.acquireOptions()...)
		if errors.Is(err, redislock.ErrNotRun) {
			return err
		}
		return nil
	})
	// A key that is found gone during the lease may have gone while the job ran.
	// A lease that has run out since says nothing against the job.
	expiredAfterJob := !validUntil.IsZero() && !time.Now().Before(validUntil)
	switch {
	case notRun != nil:
		return notRun
	case !ran && err == nil && isTerminal(os.Stderr):
		r.notices.addf("the tick %s of %q is already complete", formatTick(r.tick), r.names[0])
	case !errors.As(err, new(*redislock.Error)): // at most the job has failed
		return nil
	case isLoss(err) && !expiredAfterJob:
		if !ran { // complete, so nothing depended on the lock
			return nil
		}
	case ran && !errors.Is(err, errIncomplete) && !errors.Is(err, redislock.ErrNotReleased):
		r.notices.addf("the tick could not be recorded, so the job may run again: %v", err)
		return nil
	}
	return err
}
