package api

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

// tryUnrun calls TryWithLock for the name "a", and fails if fn is called.
func tryUnrun(ctx context.Context, t *testing.T, lk *redislock.Locker, opts ...redislock.AcquireOption) error {
	t.Helper()
	ran, err := lk.TryWithLock(ctx, "a", time.Minute, func(context.Context, *redislock.Lock) error {
		t.Error("fn was called")
		return nil
	}, opts...)
	require.False(t, ran)
	return err
}

func TestTryWithLockRenewsAndReleases(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		ran, err := r.locker().TryWithLock(t.Context(), "a", time.Second, func(ctx context.Context, lock *redislock.Lock) error {
			time.Sleep(10 * time.Second)
			require.Equal(t, lock.Token()+" web1", r.Value("lock:a"))
			return ctx.Err()
		}, redislock.WithMetadata("web1"))
		require.NoError(t, err)
		require.True(t, ran)
		r.RequireFree("a")
	})
}

func TestTryWithLockSkipsTakenName(t *testing.T) {
	skips := func(t *testing.T, lk *redislock.Locker) {
		_, err := lk.Acquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.Less(t, fakeredis.Elapsed(func() {
			require.NoError(t, tryUnrun(t.Context(), t, lk))
			require.NoError(t, tryUnrun(t.Context(), t, lk, redislock.WithWait(time.Hour)))
			require.NoError(t, tryUnrun(t.Context(), t, lk, redislock.WithShared()))
		}), time.Second)
	}
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		skips(t, r.locker(redislock.WithDefaults(redislock.WithWait(time.Hour))))
	})
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) { skips(t, q.Locker) })
}

func TestTryWithLockReportsWhatHappenedInFn(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.TakeOver("lock:b")
		ran, err := lk.TryWithLock(t.Context(), "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
			_, err := lk.TryAcquire(ctx, "b", time.Minute)
			return err
		})
		require.True(t, ran)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		ran, err = lk.TryWithLock(t.Context(), "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
			r.TakeOver("lock:a")
			<-ctx.Done()
			return nil
		})
		require.True(t, ran)
		require.ErrorIs(t, err, redislock.ErrLost)
	})
}

func TestTryWithLockReportsOtherFailures(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		require.PanicsWithValue(t, "redislock: TryWithLock(nil): a function is needed", func() {
			_, _ = lk.TryWithLock(t.Context(), "a", time.Minute, nil)
		})
		require.ErrorIs(t, tryUnrun(t.Context(), t, lk, redislock.WithMaxHold(0)), redislock.ErrInvalidTTL)
		ended, cancel := sibling.WithCancel(t.Context())
		cancel()
		require.ErrorIs(t, tryUnrun(ended, t, lk), context.Canceled)
		require.ErrorIs(t, lk.WithLock(t.Context(), "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
			return tryUnrun(ctx, t, lk)
		}), redislock.ErrDeadlock)

		r.Net.Down()
		err := tryUnrun(t.Context(), t, lk)
		require.ErrorIs(t, err, redislock.ErrNotRun)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired)
		r.Net.Up()
	})
}
