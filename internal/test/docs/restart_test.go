package docs

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/redislocktest"
)

// These tests check the advice on restarts in docs/deployments.md. packOrder
// has the TTL that it names.

func patientLocker(r *fakeredis.Redis) *redislock.Locker {
	r.CaptureDefaultLog()
	client := r.Connect(func(o *redis.Options) { o.DialerRetries = 1 })
	locker := redislock.New(client, redislock.WithOutageWait(15*time.Second))
	return locker
}

func downFor(r *fakeredis.Redis, d time.Duration) {
	r.Net.Down()
	time.AfterFunc(d, r.Net.Up)
}

func TestNewCallOutlastsRestartButNotLongOutage(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		locker, pack := patientLocker(r), func(context.Context) error { return nil }
		downFor(r, 13*time.Second) // the client needs a moment to reconnect
		require.NoError(t, packOrder(t.Context(), locker, "42", pack))

		downFor(r, 20*time.Second)
		require.ErrorIs(t, packOrder(t.Context(), locker, "42", pack), redislock.ErrNotRun)
	})
}

func TestAdvisedTTLOutlastsRestart(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		require.NoError(t, packOrder(t.Context(), patientLocker(r), "42", func(ctx context.Context) error {
			time.Sleep(9900 * time.Millisecond) // the worst moment, just before a renewal
			downFor(r, 15*time.Second)
			time.Sleep(time.Minute)
			return ctx.Err()
		}))
	})
}

func TestWorkThatEndsDuringRestartIsNotReleased(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		require.ErrorIs(t, packOrder(t.Context(), patientLocker(r), "42", func(context.Context) error {
			downFor(r, 15*time.Second)
			return nil
		}), redislock.ErrNotReleased)
	})
}

// The README says so, for a Locker without WithOutageWait.
func TestCallBehindOwnLockerWaitsInOutageUntilItsLimit(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, locker := t.Context(), redislock.New(r.Client(), redislock.WithLogger(nil))
		_, err := locker.Acquire(ctx, "held", time.Hour)
		require.NoError(t, err)
		r.Hold("awaited")
		go locker.Acquire(ctx, "awaited", time.Hour)
		time.Sleep(time.Second)

		r.Down()
		for name, want := range map[string]time.Duration{"held": time.Minute, "awaited": time.Minute, "other": 0} {
			start := time.Now()
			_, err := locker.Acquire(ctx, name, time.Hour, redislock.WithWait(time.Minute))
			require.Error(t, err)
			require.WithinDuration(t, start.Add(want), time.Now(), time.Second, name)
		}
	})
}

func TestCallBehindOwnHolderWaitsForItsLimit(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		locker := patientLocker(r)
		lock, err := locker.Acquire(t.Context(), "a", time.Hour)
		require.NoError(t, err)
		defer lock.Detach()
		r.Net.Down()
		start := time.Now()
		_, err = locker.Acquire(t.Context(), "a", time.Hour, redislock.WithWait(time.Minute))
		require.Error(t, err)
		require.WithinDuration(t, start.Add(time.Minute), time.Now(), time.Second)
	})
}

func TestReleaseDuringRestartMustBeRepeated(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		locker := patientLocker(r)
		lock, err := locker.Acquire(t.Context(), "plain", 30*time.Second)
		require.NoError(t, err)
		_ = packOrder(t.Context(), locker, "42", func(ctx context.Context) error {
			downFor(r, 3*time.Second)
			require.Error(t, lock.Release(ctx))
			return nil
		})
		time.Sleep(10 * time.Second)
		require.Equal(t, []string{lock.Key()}, r.LockKeys(), "only WithLock keeps trying")
		require.NoError(t, lock.Release(t.Context()))
		require.Empty(t, r.LockKeys())
	})
}
