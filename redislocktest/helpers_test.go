package redislocktest_test

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

func init() { logging.Disable() } // go-redis would log every refused connection

// soon bounds anything that does not wait for a lease, even on a busy machine.
const soon = 10 * time.Second

// inBoth runs a test in real time and in a bubble.
func inBoth(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	t.Parallel()
	t.Run("real time", func(t *testing.T) {
		t.Parallel()
		test(t)
	})
	t.Run("bubble", func(t *testing.T) {
		t.Parallel()
		synctest.Test(t, test)
	})
}

// onEachBackend is like inBoth, on one server and on a quorum.
func onEachBackend(t *testing.T, test func(t *testing.T, r *redislocktest.Redis)) {
	t.Run("single", func(t *testing.T) { inBoth(t, func(t *testing.T) { test(t, redislocktest.New(t)) }) })
	t.Run("quorum", func(t *testing.T) { inBoth(t, func(t *testing.T) { test(t, redislocktest.NewQuorum(t, 3)) }) })
}

// acquire calls TryAcquire and requires it to succeed.
func acquire(t *testing.T, lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) *redislock.Lock {
	t.Helper()
	lock, err := lk.TryAcquire(t.Context(), name, ttl, opts...)
	require.NoError(t, err)
	return lock
}

// A result is the outcome of Acquire.
type result struct {
	lock *redislock.Lock
	err  error
}

// wait starts an Acquire and returns once it is queued.
func wait(t *testing.T, lk *redislock.Locker, name string, ttl time.Duration) <-chan result {
	t.Helper()
	ctx := t.Context()
	time.Sleep(time.Millisecond) // simultaneous arrivals in a bubble have no order
	before := waiters(t, lk, name)
	got := make(chan result, 1)
	go func() {
		lock, err := lk.Acquire(ctx, name, ttl)
		got <- result{lock, err}
	}()
	require.Eventually(t, func() bool { return waiters(t, lk, name) > before }, soon, time.Millisecond)
	return got
}

func waiters(t *testing.T, lk *redislock.Locker, name string) int {
	info, err := lk.Inspect(t.Context(), name)
	require.NoError(t, err)
	return info.Waiters
}

// granted waits for the lock of a waiter.
func granted(t *testing.T, got <-chan result) *redislock.Lock {
	t.Helper()
	select {
	case r := <-got:
		require.NoError(t, r.err)
		return r.lock
	case <-time.After(soon):
		require.Fail(t, "the waiter did not get the lock")
		return nil
	}
}

func requireLost(t *testing.T, lock *redislock.Lock) {
	t.Helper()
	select {
	case <-lock.Done():
	default:
		require.Fail(t, "Done is not closed")
	}
	require.ErrorIs(t, lock.Err(), redislock.ErrLost)
	require.ErrorIs(t, lock.Release(context.Background()), redislock.ErrNotHeld)
}

// A fakeT records a failure instead of failing the test.
type fakeT struct {
	testing.TB

	mu       sync.Mutex
	cleanups []func()
	failure  string
}

func (t *fakeT) Helper() {}

func (t *fakeT) Cleanup(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, f)
}

func (t *fakeT) Fatalf(format string, args ...any) {
	t.mu.Lock()
	t.failure = fmt.Sprintf(format, args...)
	t.mu.Unlock()
	runtime.Goexit()
}

// failureOf runs test with a fakeT and returns its failure message.
func failureOf(t *testing.T, test func(r *redislocktest.Redis), opts ...redislock.Option) string {
	t.Helper()
	fake := &fakeT{TB: t}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		defer func() {
			for _, f := range fake.cleanups {
				f()
			}
		}()
		test(redislocktest.New(fake, opts...))
	}()
	<-ended
	return strings.TrimSpace(fake.failure)
}
