package integration_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// Releasing during the minimum hold keeps the lock held. Local and remote
// waiters acquire it when the hold ends, without waiting for the lease.
func TestServerMinHold(t *testing.T) {
	t.Parallel()
	const minHold = 3 * time.Second
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, log *logRecorder) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		here, there := locker(), locker()

		requested := time.Now()
		lock, err := here.Acquire(ctx, "a", 10*time.Minute, redislock.WithMinHold(minHold), redislock.WithMetadata("me"), redislock.WithWatchdog())
		require.NoError(t, err)
		granted := time.Now() // includes the wait for replicas
		type entry struct {
			at    time.Time
			fence int64
		}
		entries := make(chan entry, 2)
		for _, lk := range []*redislock.Locker{here, there} {
			go func() {
				assert.NoError(t, lk.WithLock(ctx, "a", time.Minute, func(_ context.Context, lock *redislock.Lock) error {
					entries <- entry{time.Now(), lock.Fence()}
					return nil
				}))
			}()
		}
		time.Sleep(minHold / 3) // simulate work
		require.NoError(t, lock.Release(ctx))
		require.ErrorIs(t, lock.Err(), redislock.ErrReleased)
		require.ErrorIs(t, lock.Release(ctx), redislock.ErrReleased)
		info, err := there.Inspect(ctx, "a")
		require.NoError(t, err)
		if time.Since(granted) < minHold/2 { // skip if the machine was too slow
			require.True(t, info.Held)
			require.Equal(t, "me", info.Metadata)
			require.Empty(t, info.Token)
			require.LessOrEqual(t, info.TTL, minHold)
		}
		for range 2 {
			got := <-entries
			require.Greater(t, got.fence, lock.Fence())
			require.GreaterOrEqual(t, redisserver.ServerElapsed(requested, got.at), minHold-tick, "acquired during the minimum hold")
			require.Less(t, got.at.Sub(granted), minHold+soon, "acquired long after the minimum hold")
		}

		brief, err := here.Acquire(ctx, "b", time.Minute, redislock.WithMinHold(time.Millisecond))
		require.NoError(t, err)
		time.Sleep(10 * time.Millisecond)
		require.NoError(t, brief.Release(ctx))
		next, err := there.TryAcquire(ctx, "b", time.Minute)
		require.NoError(t, err)
		require.NoError(t, next.Release(ctx))
		require.Empty(t, log.losses())
	})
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

// Redis enforces the minimum hold after the holder's client has closed.
func TestServerMinHoldOutlivesClient(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	client := r.relay.Client(t, shortTimeouts)
	lock := hold(t, r.lockerWith(client), "a", 10*time.Minute, redislock.WithMinHold(2*time.Second))
	granted := time.Now()
	require.NoError(t, lock.Release(t.Context()))
	require.NoError(t, client.Close())
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	next, err := redislock.New(r.server.Client(t)).Acquire(ctx, "a", time.Minute)
	require.NoError(t, err)
	require.GreaterOrEqual(t, redisserver.ServerElapsed(granted, time.Now()), 1900*time.Millisecond)
	require.Greater(t, next.Fence(), lock.Fence())
}

// An acquisition that fails to replicate is released despite its minimum hold.
func TestServerMinHoldSkippedIfNotReplicated(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk := r.replicatedLocker(t, 1, 100*time.Millisecond)
	_, err := lk.TryAcquire(t.Context(), "a", time.Minute, redislock.WithMinHold(time.Hour))
	r.checkNotReplicated(t, "a", err, "0 of 1 replicas")
}
