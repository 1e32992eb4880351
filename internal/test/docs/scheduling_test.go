package docs

import (
	"context"
	"errors"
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

func runCleanup(ctx context.Context, locker *redislock.Locker, clean func(ctx context.Context, before time.Time) error) error {
	return schedule.Run(ctx, locker, "cleanup", schedule.Every(5*time.Minute), 30*time.Second,
		func(ctx context.Context, tick time.Time, _ *redislock.Lock) error {
			return clean(ctx, tick.Add(-24*time.Hour))
		})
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
		ctx, cancel := context.WithTimeout(t.Context(), 11*time.Minute)
		defer cancel()
		var cutoffs []string
		require.Equal(t, context.DeadlineExceeded, runCleanup(ctx, r.Locker(), func(_ context.Context, before time.Time) error {
			cutoffs = append(cutoffs, before.UTC().Format(time.DateTime))
			return nil
		}))
		require.Equal(t, []string{"1999-12-31 00:05:00", "1999-12-31 00:10:00"}, cutoffs)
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
