package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

func (r *rig) outOfMemory(t *testing.T, on bool) {
	t.Helper()
	limit := "0"
	if on {
		limit = "1"
	}
	require.NoError(t, r.direct.ConfigSet(t.Context(), "maxmemory", limit).Err())
}

func TestServerOutOfMemoryRefusesOnlyAcquisitions(t *testing.T) {
	t.Parallel()
	r := newRig(t, redisserver.WithConfig("maxmemory-policy", "noeviction"))
	ctx, lk := t.Context(), r.locker(t)
	held := hold(t, lk, "held", time.Minute)
	bare := hold(t, lk, "without fence", time.Minute)
	require.NoError(t, r.direct.Del(ctx, fenceOf("without fence")).Err())
	contended := hold(t, lk, "awaited", time.Minute)
	wait := r.startWaiter(ctx, t, r.slowPoller(t), "awaited", time.Minute)
	require.NoError(t, r.direct.Set(ctx, keyOf("other's"), "other", 0).Err())
	waitForOther := r.startWaiter(ctx, t, r.poller(t), "other's", time.Minute)

	r.outOfMemory(t, true)
	for method, acquire := range acquirers {
		t.Run(method, func(t *testing.T) {
			err := acquire(ctx, lk, "new", func(*redislock.Lock) { t.Error("callback ran without the lock") })
			require.ErrorContains(t, err, "OOM")
			require.ErrorContains(t, err, "maxmemory")
			require.ErrorContains(t, err, keyOf("new"))
			assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
			assert.Empty(t, r.value(t, "new"))
		})
	}
	t.Run("contention is still reported", func(t *testing.T) {
		_, err := lk.TryAcquire(ctx, "held", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
	t.Run("Extend", func(t *testing.T) {
		for _, lock := range []*redislock.Lock{held, bare} {
			require.NoError(t, lock.Extend(ctx, 2*time.Minute), lock.Name())
			assert.Greater(t, r.direct.PTTL(ctx, lock.Key()).Val(), time.Minute, lock.Name())
		}
	})
	t.Run("TTL and Inspect", func(t *testing.T) {
		_, err := held.TTL(ctx)
		require.NoError(t, err)
		_, err = lk.Inspect(ctx, "held")
		require.NoError(t, err)
	})
	t.Run("Resume", func(t *testing.T) {
		for _, lock := range []*redislock.Lock{held, bare} {
			resumed, err := lk.Resume(ctx, lock.Name(), lock.Token(), time.Minute)
			require.NoError(t, err, lock.Name())
			assert.GreaterOrEqual(t, resumed.Fence(), lock.Fence())
		}
	})
	t.Run("Release", func(t *testing.T) {
		for _, lock := range []*redislock.Lock{held, bare} {
			require.NoError(t, lock.Release(ctx), lock.Name())
			assert.Empty(t, r.value(t, lock.Name()))
		}
	})
	t.Run("Release hands off to queued waiters", func(t *testing.T) {
		require.NoError(t, contended.Release(ctx))
		lock, err := wait(t)
		require.NoError(t, err)
		assert.Equal(t, lock.Token(), r.value(t, "awaited"))
		assert.Greater(t, lock.Fence(), contended.Fence())
		require.NoError(t, lock.Release(ctx))
		assert.Empty(t, r.value(t, "awaited"))
	})
	t.Run("polling waiter gets the error", func(t *testing.T) {
		require.NoError(t, r.direct.Del(ctx, keyOf("other's"), queueOf("other's")).Err())
		_, err := waitForOther(t)
		require.ErrorContains(t, err, "OOM")
		assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
	})
	r.outOfMemory(t, false)
	require.NoError(t, hold(t, lk, "new", time.Minute).Release(ctx))
	assert.Empty(t, r.log.matching())
}

// The first reply is lost, and Redis runs out of memory before the retry.
func TestServerOutOfMemoryDuringAcquireRetry(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lost := r.relay.Once(runs("acquire", "a"), redisserver.SwallowReply)
	lk := r.locker(t)
	wait := goCall(func() (*redislock.Lock, error) { return lk.TryAcquire(t.Context(), "a", time.Minute) })
	await(t, lost.Hit(), "reply")
	r.outOfMemory(t, true)
	r.relay.Cut()
	lock, err := wait(t)
	require.NoError(t, err)
	assert.Equal(t, lock.Token(), r.value(t, "a"))
	require.NoError(t, lock.Release(t.Context()))
}

func TestServerEvictionIsReportedAsLoss(t *testing.T) {
	t.Parallel()
	r := newRig(t, redisserver.WithConfig("maxmemory-policy", "allkeys-lru"))
	lock := hold(t, r.locker(t), "a", renewedTTL, redislock.WithWatchdog())
	r.outOfMemory(t, true)
	r.awaitFree(t, "a")
	r.outOfMemory(t, false)

	await(t, lock.Done(), "end of the lock")
	require.ErrorIs(t, lock.Err(), redislock.ErrLost)
	assert.True(t, time.Now().Before(lock.Until()), "the renewal should notice before the lease ends")
	require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
	assert.Empty(t, r.value(t, "a"))
}

// Like a plain release, a release during the minimum hold works when Redis is
// out of memory.
func TestServerMinHoldWhileOutOfMemory(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	lock := hold(t, lk, "a", time.Minute, redislock.WithMinHold(time.Hour), redislock.WithMetadata("me"))
	require.NoError(t, r.direct.ConfigSet(ctx, "maxmemory", "1").Err())
	require.NoError(t, lock.Release(ctx))
	require.Equal(t, "kept:"+lock.Token()+" me", r.value(t, "a"))
	left, err := r.direct.PTTL(ctx, keyOf("a")).Result()
	require.NoError(t, err)
	require.InDelta(t, time.Hour, left, float64(time.Minute))
}

// Revoke and Break work when Redis is out of memory. Revoke preserves the key's
// expiry, or lack of one.
func TestServerRevokeAndBreakAtMemoryLimit(t *testing.T) {
	t.Parallel()
	r := newRig(t, redisserver.WithConfig("maxmemory-policy", "noeviction"))
	ctx, operator := t.Context(), r.locker(t)
	for name, ttl := range map[string]time.Duration{"leased": time.Minute, "endless": 0} {
		require.NoError(t, r.direct.Set(ctx, keyOf(name), "theirs", ttl).Err())
	}
	lock := hold(t, r.locker(t), "ours", time.Minute)
	r.outOfMemory(t, true)
	for name, left := range map[string]time.Duration{"leased": time.Minute, "ours": time.Minute, "endless": -1} {
		previous, err := operator.Revoke(ctx, name)
		require.NoError(t, err, name)
		require.True(t, previous.Held)
		require.InDelta(t, left, r.direct.PTTL(ctx, keyOf(name)).Val(), float64(soon), name)
		info, err := operator.Inspect(ctx, name)
		require.NoError(t, err)
		require.True(t, info.Revoked)
		require.Equal(t, left < 0, info.TTL < 0, name)
	}
	require.ErrorIs(t, lock.Extend(ctx, time.Minute), redislock.ErrNotHeld)
	for _, name := range []string{"leased", "endless"} {
		_, err := operator.Break(ctx, name)
		require.NoError(t, err)
	}
	r.outOfMemory(t, false)
	r.awaitNoLocks(t)
}
