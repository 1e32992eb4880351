package integration_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// While the server is paused, requests pile up on several connections. They
// execute in arbitrary order after their callers have left.
func TestServerCleanupAfterPause(t *testing.T) {
	t.Parallel()
	for _, enabled := range []bool{false, true} {
		t.Run(fmt.Sprint("ContextTimeoutEnabled=", enabled), func(t *testing.T) {
			r := newRig(t)
			lk := r.locker(t, ioTimeout(time.Hour), func(o *redis.Options) { o.ContextTimeoutEnabled = enabled })
			inspect(t, lk, "warm up")
			r.server.Pause()
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var waits []pendingLock
			for i := range 20 {
				waits = append(waits, goCall(func() (*redislock.Lock, error) { return lk.TryAcquire(ctx, fmt.Sprint(i), time.Hour) }))
				if i == 0 {
					r.awaitRequests(t, 1, runs("acquire", "0"))
				}
			}
			cancel()
			for _, wait := range waits {
				_, err := wait(t)
				require.ErrorIs(t, err, context.Canceled)
			}
			r.server.Resume()
			require.True(t, eventually(func() bool { return r.exists(fenceOf("0")) }), "the request never executed")
			r.awaitNoLocks(t)
		})
	}
}

// Cancel waiters on all three nodes while one node is paused.
func TestServerClusterStalledNodeDoesNotBlockCleanup(t *testing.T) {
	t.Parallel()
	const names = 300
	c := redisserver.StartCluster(t, 3, 0)
	_, err := redislock.New(c.Client(t)).AcquireAll(t.Context(), numberedNames("n", names), time.Hour)
	require.NoError(t, err)
	awaitTickets := func(want int, nodes ...*redisserver.Server) {
		t.Helper()
		require.True(t, eventually(func() bool {
			n := 0
			for _, s := range nodes {
				n += len(s.Do(t, "KEYS", "*:queue").([]any))
			}
			return n == want
		}), "want %d tickets", want)
	}
	lk := redislock.New(c.Client(t, func(o *redis.ClusterOptions) { o.ReadTimeout = time.Hour }), rarePolls)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var waiters sync.WaitGroup
	for _, name := range numberedNames("n", names) {
		waiters.Go(func() { _, _ = lk.Acquire(ctx, name, time.Hour) })
	}
	awaitTickets(names, c.Nodes()...)

	silent := c.Nodes()[0]
	require.NotEmpty(t, silent.Do(t, "KEYS", "*:queue"))
	silent.Pause()
	defer silent.Resume()
	cancel()
	waiters.Wait()
	awaitTickets(0, c.Nodes()[1:]...)
	silent.Resume()
	awaitTickets(0, silent)
}
