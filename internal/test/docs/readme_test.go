package docs

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/leader"
	"github.com/redislock/redislock/redislocktest"
	"github.com/redislock/redislock/schedule"
)

// README.md quotes the calls that this file tests.

func TestReadmeSkipsWhenBusy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, locker, exports := t.Context(), r.Locker(), 0
		export := func(context.Context) error { exports++; return nil }
		try := func() bool {
			ran, err := locker.TryWithLock(ctx, "export", 30*time.Second,
				func(ctx context.Context, _ *redislock.Lock) error { return export(ctx) })
			require.NoError(t, err)
			return ran
		}
		require.True(t, try())
		r.Hold("export")
		require.False(t, try())
		require.Equal(t, 1, exports)
	})
}

func TestReadmeSemaphore(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, locker := t.Context(), r.Locker()
		render := func(ctx context.Context) error { return work(ctx, nil) }
		require.Equal(t, 2*time.Second, runConcurrently(t, 6, func() error {
			err := locker.WithLock(ctx, "render", 30*time.Second,
				func(ctx context.Context, _ *redislock.Lock) error { return render(ctx) },
				redislock.WithLimit(3))
			return err
		}))
	})
}

// rollUpHourly runs until the deadline of ctx.
func rollUpHourly(ctx context.Context, locker *redislock.Locker, rollUp func(context.Context, time.Time) error) error {
	hourly := schedule.CatchUp(schedule.Every(time.Hour), time.Hour)
	err := schedule.Run(ctx, locker, "rollup", hourly, 30*time.Second,
		func(ctx context.Context, tick time.Time, _ *redislock.Lock) error {
			ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
			defer cancel()
			return rollUp(ctx, tick)
		})
	if errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	return err
}

func TestReadmeScheduledJob(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		time.Sleep(50 * time.Minute)
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Hour)
		defer cancel()
		ticks := make(chan string, 10)
		rollUp := func(_ context.Context, tick time.Time) error {
			ticks <- tick.UTC().Format("15:04")
			return nil
		}
		runConcurrently(t, 3, func() error { return rollUpHourly(ctx, redislock.New(r.Client()), rollUp) })
		require.Len(t, ticks, 3)
		require.Equal(t, []string{"00:00", "01:00", "02:00"}, []string{<-ticks, <-ticks, <-ticks})
	})
}

func TestReadmeFailedJobStartsOnEveryHost(t *testing.T) {
	require.Len(t, captures("(must be safe to repeat)", readPage(t, "README.md")), 1)
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, cancel := context.WithTimeout(t.Context(), 59*time.Minute)
		defer cancel()
		var starts atomic.Int32
		runConcurrently(t, 4, func() error {
			return rollUpHourly(ctx, redislock.New(r.Client(), redislock.WithLogger(nil)), func(context.Context, time.Time) error {
				starts.Add(1)
				return errors.New("one customer has no address")
			})
		})
		require.EqualValues(t, 4, starts.Load())
	})
}

func TestReadmeLeader(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		locker, terms := r.Locker(), 0
		index := func(ctx context.Context, _ int64) error {
			if terms++; terms == 1 {
				return errors.New("the database is away")
			}
			<-ctx.Done()
			return ctx.Err()
		}
		err := leader.New(locker, "indexer", 15*time.Second).Run(ctx,
			func(ctx context.Context, term int64) error {
				if err := index(ctx, term); err != nil && ctx.Err() == nil {
					slog.Error("indexing failed", "error", err)
				}
				return nil // step down, but stay in the election
			})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, 2, terms, "the host leads again after a failure")
	})
}
