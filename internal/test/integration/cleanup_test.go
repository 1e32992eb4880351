package integration_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// holdAll acquires n locks concurrently.
func holdAll(t *testing.T, lk *redislock.Locker, n int) []*redislock.Lock {
	t.Helper()
	locks, errs := make([]*redislock.Lock, n), make([]error, n)
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { locks[i], errs[i] = lk.TryAcquire(t.Context(), fmt.Sprint("n", i), 10*time.Minute) })
	}
	calls.Wait()
	for _, err := range errs {
		require.NoError(t, err)
	}
	return locks
}

// startWaiters starts a waiter for each of n names and returns once all have
// tickets. It starts them in groups so that their first attempts do not time
// out.
func startWaiters(ctx context.Context, t *testing.T, lk *redislock.Locker, n int, tickets func() int) (returned *sync.WaitGroup, locks []*redislock.Lock) {
	t.Helper()
	returned, locks = &sync.WaitGroup{}, make([]*redislock.Lock, n)
	for i := range n {
		returned.Go(func() { locks[i], _ = lk.Acquire(ctx, fmt.Sprint("n", i), 10*time.Minute) })
		if started := i + 1; started%500 == 0 || started == n {
			awaitCount(t, tickets, started, cleanupTimeout)
		}
	}
	return returned, locks
}

func releaseAll(t *testing.T, locks []*redislock.Lock) {
	t.Helper()
	errs := make([]error, len(locks))
	var calls sync.WaitGroup
	for i, lock := range locks {
		calls.Go(func() { errs[i] = lock.Release(t.Context()) })
	}
	calls.Wait()
	for _, err := range errs {
		require.NoError(t, err)
	}
}

// keyCounter returns a function that counts the keys matching pattern, or
// returns -1 on error.
func keyCounter(client *redis.Client, pattern string) func() int {
	return func() int {
		keys, err := client.Keys(context.Background(), pattern).Result()
		if err != nil {
			return -1
		}
		return len(keys)
	}
}

// awaitCount waits until count returns n.
func awaitCount(t *testing.T, count func() int, n int, within time.Duration) {
	t.Helper()
	last := 0
	counted := func() bool { last = count(); return last == n }
	for end := time.Now().Add(within); !counted(); time.Sleep(20 * time.Millisecond) {
		require.True(t, time.Now().Before(end), "count = %d, want %d", last, n)
	}
}

// Make 300 calls a second with a 30ms deadline over a 50ms link. Redis grants
// every lock, but the caller has already timed out.
func TestServerTimedOutCallsLeaveNoLocks(t *testing.T) {
	t.Parallel()
	for _, timeouts := range []bool{false, true} {
		t.Run(fmt.Sprint("ContextTimeoutEnabled=", timeouts), func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			lk := r.locker(t, func(o *redis.Options) { o.ContextTimeoutEnabled = timeouts })
			r.relay.Delay(50 * time.Millisecond)
			var calls sync.WaitGroup
			ticker := time.NewTicker(time.Second / 300)
			defer ticker.Stop()
			for i := range redisserver.Rounds(900, 3000) {
				<-ticker.C
				calls.Go(func() {
					ctx, cancel := context.WithTimeout(context.Background(), 30*time.Millisecond)
					defer cancel()
					lock, err := lk.TryAcquire(ctx, fmt.Sprint("n", i), 10*time.Minute)
					if err == nil { // on a busy machine, the reply can beat the deadline
						_ = lock.Release(context.Background())
					}
				})
			}
			calls.Wait()
			r.awaitNoLocks(t)
			r.awaitIdle(t, cleanupTimeout)
			r.awaitNoLocks(t)
		})
	}
}

// Cancel 10,000 waiters for distinct names at once over a 30ms link, then
// release the locks.
func TestServerMassCancellationLeavesNoTickets(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const names = 10_000
	r := newRig(t)
	locks := holdAll(t, r.locker(t), names)
	r.relay.Delay(30 * time.Millisecond)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	returned, acquired := startWaiters(ctx, t, r.slowPoller(t), names, keyCounter(r.direct, "*:queue"))
	cancel()
	returned.Wait()
	for _, lock := range acquired {
		require.Nil(t, lock)
	}
	awaitCount(t, keyCounter(r.direct, "*:queue"), 0, cleanupTimeout)
	releaseAll(t, locks)
	awaitCount(t, keyCounter(r.direct, "lock:n*"), 0, soon)
	r.awaitIdle(t, cleanupTimeout)
}

// If a release races with cancellation, a grant to the departed waiter is
// released.
func TestServerGrantsToCanceledWaitersAreReleased(t *testing.T) {
	t.Parallel()
	const names = 2000
	r := newRig(t)
	locks := holdAll(t, r.locker(t), names)
	r.relay.Delay(30 * time.Millisecond)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	returned, acquired := startWaiters(ctx, t, r.slowPoller(t), names, keyCounter(r.direct, "*:queue"))
	time.AfterFunc(100*time.Millisecond, cancel)
	releaseAll(t, locks)
	returned.Wait()
	releaseAll(t, slices.DeleteFunc(acquired, func(lock *redislock.Lock) bool { return lock == nil }))
	awaitCount(t, keyCounter(r.direct, "*:queue"), 0, cleanupTimeout)
	awaitCount(t, keyCounter(r.direct, "lock:n*"), 0, cleanupTimeout)
}

// Fail 100 calls a second for eight seconds while Redis is paused.
func TestServerCleanupIsBoundedDuringPause(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	r := newRig(t)
	lk := r.labelingLocker(t)
	lock := hold(t, lk, "warm", time.Minute)
	require.NoError(t, lock.Release(t.Context()))
	r.server.Pause()
	t.Cleanup(r.server.Resume)
	most := 0
	var calls sync.WaitGroup
	for i := range 800 {
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 30*time.Millisecond)
			defer cancel()
			_, err := lk.TryAcquire(ctx, fmt.Sprint("n", i), 10*time.Minute)
			assert.Error(t, err)
		})
		if i%20 == 0 {
			stacks := slices.DeleteFunc(r.goroutines(), func(stack string) bool { return !isCleanup(stack) })
			most = max(most, len(stacks))
		}
		time.Sleep(10 * time.Millisecond)
	}
	calls.Wait()
	r.server.Resume()
	require.Positive(t, most)
	require.LessOrEqual(t, most, 8)
	r.awaitIdle(t, 2*cleanupTimeout)
	r.awaitNoLocks(t)
}

// Cancel waiters on all three nodes while one node is paused.
func TestServerClusterStalledNodeDoesNotBlockCleanup(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const names = 1500
	c := &clusterRig{Cluster: redisserver.StartCluster(t, 3, 0), log: &logRecorder{}}
	c.direct = c.Client(t)
	locks := holdAll(t, c.locker(t), names)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	nodes := make([]*redis.Client, len(c.Nodes()))
	for i, s := range c.Nodes() {
		nodes[i] = s.Client(t)
	}
	tickets := func() (n int) {
		for _, node := range nodes {
			n += keyCounter(node, "*:queue")()
		}
		return n
	}
	returned, _ := startWaiters(ctx, t, c.slowPoller(t), names, tickets)
	require.Positive(t, keyCounter(nodes[0], "*:queue")())
	silent := c.Nodes()[0]
	silent.Pause()
	t.Cleanup(silent.Resume)
	cancel()
	returned.Wait()
	for _, node := range nodes[1:] {
		awaitCount(t, keyCounter(node, "*:queue"), 0, soon)
	}
	silent.Resume()
	awaitCount(t, keyCounter(nodes[0], "*:queue"), 0, cleanupTimeout)
	releaseAll(t, locks)
	for _, node := range nodes {
		awaitCount(t, keyCounter(node, "lock:n*"), 0, soon)
	}
}
