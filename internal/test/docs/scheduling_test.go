package docs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/leader"
	"github.com/redislock/redislock/redislocktest"
	"github.com/redislock/redislock/schedule"
)

// docs/scheduling.md quotes the functions below and those in examples/schedulers.

func runCleanup(ctx context.Context, locker *redislock.Locker, host string, clean func(ctx context.Context, before time.Time) error) error {
	daily := schedule.CatchUp(schedule.Every(24*time.Hour), 6*time.Hour)
	job := func(ctx context.Context, tick time.Time, _ *redislock.Lock) error {
		return clean(ctx, tick.Add(-7*24*time.Hour))
	}
	return schedule.Run(ctx, locker, "cleanup", daily, 30*time.Second, job,
		redislock.WithMaxHold(time.Hour), redislock.WithMetadata(host))
}

type Job = func(ctx context.Context, tick time.Time, lock *redislock.Lock) error

func recovering(job Job) Job {
	return func(ctx context.Context, tick time.Time, lock *redislock.Lock) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
			}
		}()
		return job(ctx, tick, lock)
	}
}

func sendDigest(ctx context.Context, locker *redislock.Locker, send func(context.Context) error) (ran bool, err error) {
	tick := time.Now().Truncate(time.Hour)
	return locker.Once(ctx, "digest", tick, 30*time.Second, func(ctx context.Context, _ *redislock.Lock) error {
		return send(ctx)
	})
}

func runIndexer(ctx context.Context, locker *redislock.Locker, host string, index func(ctx context.Context, term int64) error) error {
	election := leader.New(locker, "indexer", 15*time.Second, redislock.WithMetadata(host))
	return election.Run(ctx, index)
}

func TestRecipeScheduledJob(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		time.Sleep(5 * time.Hour)
		ctx, cancel := context.WithTimeout(t.Context(), 24*time.Hour)
		defer cancel()
		var cutoffs []string
		require.Equal(t, context.DeadlineExceeded, runCleanup(ctx, r.Locker(), "host-1", func(_ context.Context, before time.Time) error {
			cutoffs = append(cutoffs, before.UTC().Format(time.DateTime))
			return nil
		}))
		require.Equal(t, []string{"1999-12-25 00:00:00", "1999-12-26 00:00:00"}, cutoffs)
	})
}

func TestRecipeHungJobIsTakenOver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		began, canceled := time.Now(), make(chan error, 1)
		go runCleanup(t.Context(), r.Locker(), "host-1", func(ctx context.Context, _ time.Time) error {
			<-ctx.Done()
			canceled <- context.Cause(ctx)
			return ctx.Err()
		})
		time.Sleep(time.Minute)
		info, err := r.Locker().Inspect(t.Context(), "cleanup")
		require.NoError(t, err)
		require.Equal(t, "host-1", info.Metadata)

		ctx, stop := context.WithTimeout(t.Context(), 2*time.Hour)
		defer stop()
		require.Equal(t, context.Canceled, runCleanup(ctx, redislock.New(r.Client()), "host-2", func(context.Context, time.Time) error {
			require.WithinRange(t, time.Now(), began.Add(time.Hour), began.Add(time.Hour+31*time.Second))
			stop()
			return nil
		}))
		require.ErrorIs(t, <-canceled, redislock.ErrLost)
	})
}

func TestRecipeRecoveringJob(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
		defer cancel()
		var log strings.Builder
		locker := redislock.New(r.Client(), redislock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		job := func(context.Context, time.Time, *redislock.Lock) error { panic("bad row") }
		require.Equal(t, context.DeadlineExceeded, schedule.Run(ctx, locker, "report", schedule.Every(time.Minute), 30*time.Second, recovering(job)))
		synctest.Wait()
		require.Equal(t, 2, strings.Count(log.String(), "panic: bad row"))
		require.Contains(t, log.String(), "scheduling_test.go")
	})
}

func TestRecipeOncePerTick(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		for i := range 7 {
			ran, err := sendDigest(t.Context(), r.Locker(), func(context.Context) error { return nil })
			require.NoError(t, err)
			require.Equal(t, i%3 == 0, ran)
			time.Sleep(20 * time.Minute)
		}
	})
}

func TestRecipeLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		r.Hold("indexer")
		time.AfterFunc(time.Minute, func() { r.Free("indexer") })
		began, done := time.Now(), errors.New("done")
		require.Equal(t, done, runIndexer(t.Context(), r.Locker(), "host-1", func(context.Context, int64) error { return done }))
		require.Equal(t, time.Minute, time.Since(began))
		synctest.Wait() // the term can end before Free has returned
	})
}
