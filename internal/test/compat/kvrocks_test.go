package compat_test

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// startKvrocks starts a server on a Unix socket and returns a client for it.
func startKvrocks(t *testing.T) *redis.Client {
	t.Helper()
	binary := os.Getenv("REDISLOCK_KVROCKS")
	if binary == "" {
		var err error
		if binary, err = exec.LookPath("kvrocks"); err != nil {
			t.Skip("install kvrocks, or set REDISLOCK_KVROCKS to its path")
		}
	}
	dir := t.TempDir()
	socket := filepath.Join(dir, "s")
	cmd := exec.Command(binary, "--dir", dir, "--unixsocket", socket, "--log-dir", "stdout")
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, t.Output(), t.Output()
	redisserver.StartProgram(t, cmd)
	require.EventuallyWithT(t, func(c *assert.CollectT) { assert.FileExists(c, socket) }, timeout, tick)

	client := redis.NewClient(&redis.Options{Network: "unix", Addr: socket})
	t.Cleanup(func() { _ = client.Close() })
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		assert.NoError(c, client.Ping(t.Context()).Err())
	}, timeout, tick)
	return client
}

// Waiters poll on Kvrocks, so this test does not check their order.
func TestKvrocks(t *testing.T) {
	redisserver.Long(t)
	client := startKvrocks(t)
	locker, other := redislock.New(client), redislock.New(client)
	ctx, cancel := context.WithTimeout(t.Context(), 2*timeout)
	defer cancel()

	t.Run("life cycle", func(t *testing.T) {
		lock, err := locker.Acquire(ctx, t.Name(), time.Minute, redislock.WithMetadata("holder"))
		require.NoError(t, err)
		_, err = other.TryAcquire(ctx, t.Name(), time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		require.NoError(t, lock.Extend(ctx, time.Hour))
		info, err := other.Inspect(ctx, t.Name())
		require.NoError(t, err)
		assert.Equal(t, "holder", info.Metadata)
		assert.Equal(t, lock.Fence(), info.Fence)
		assert.Greater(t, info.TTL, time.Minute)

		require.NoError(t, lock.Release(ctx))
		info, err = other.Inspect(ctx, t.Name())
		require.NoError(t, err)
		assert.False(t, info.Held)
	})

	t.Run("expiry", func(t *testing.T) {
		expired, err := locker.Acquire(ctx, t.Name(), time.Second, redislock.WithoutWatchdog())
		require.NoError(t, err)
		until := expired.Until()
		next, err := other.Acquire(ctx, t.Name(), time.Minute)
		require.NoError(t, err)
		assert.True(t, time.Now().After(until), "granted during the previous lease")
		assert.Greater(t, next.Fence(), expired.Fence())
		assert.ErrorIs(t, expired.Release(ctx), redislock.ErrNotHeld)
		assert.NoError(t, next.Release(ctx))
	})

	t.Run("break", func(t *testing.T) {
		lock, err := locker.Acquire(ctx, t.Name(), time.Minute)
		require.NoError(t, err)
		_, err = other.Break(ctx, t.Name())
		require.NoError(t, err)
		assert.ErrorIs(t, lock.Extend(ctx, time.Minute), redislock.ErrNotHeld)
	})

	t.Run("contention", func(t *testing.T) {
		var holders, lastFence atomic.Int64
		section := func(_ context.Context, lock *redislock.Lock) error {
			defer holders.Add(-1)
			assert.EqualValues(t, 1, holders.Add(1), "concurrent holders")
			assert.Greater(t, lock.Fence(), lastFence.Swap(lock.Fence()))
			time.Sleep(tick)
			return nil
		}
		var wg sync.WaitGroup
		for _, l := range []*redislock.Locker{locker, locker, other, other} {
			wg.Go(func() {
				for range 20 {
					assert.NoError(t, l.WithLock(ctx, t.Name(), time.Hour, section))
				}
			})
		}
		wg.Wait()
	})
}

func TestKvrocksCheck(t *testing.T) {
	redisserver.Long(t)
	findings, err := redislock.New(startKvrocks(t)).Check(t.Context())
	require.NoError(t, err)
	var codes []string
	for _, f := range findings {
		t.Log(f.Message)
		codes = append(codes, f.Code)
	}
	assert.Contains(t, codes, "polling")
}
