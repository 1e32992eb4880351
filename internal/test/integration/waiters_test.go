package integration_test

import (
	"bytes"
	"context"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// A pendingLock waits for the result of an acquisition started with goCall.
type pendingLock = func(testing.TB) (*redislock.Lock, error)

// goCall runs call in a new goroutine and returns a function that waits for its
// result.
func goCall[T any](call func() (T, error)) func(testing.TB) (T, error) {
	type result struct {
		value T
		err   error
	}
	results := make(chan result, 1)
	go func() {
		value, err := call()
		results <- result{value, err}
	}()
	return func(t testing.TB) (T, error) {
		t.Helper()
		timer := time.NewTimer(2 * soon)
		defer timer.Stop()
		select {
		case r := <-results:
			return r.value, r.err
		case <-timer.C:
			require.FailNow(t, "the call did not return")
			panic("unreachable")
		}
	}
}

// startWaiter starts an Acquire and returns once its ticket is queued. lk must
// not already hold or be waiting for name.
func (r *rig) startWaiter(ctx context.Context, t *testing.T, lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) pendingLock {
	t.Helper()
	before := r.queued(name)
	wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, name, ttl, opts...) })
	require.Eventually(t, func() bool { return r.queued(name) > before }, soon, tick, "no ticket in the queue for %q", name)
	return wait
}

// A spyContext closes waiting when the wait loop first checks it. Nothing else
// shows that a goroutine has queued behind a local waiter or holder.
type spyContext struct {
	context.Context
	once    sync.Once
	waiting chan struct{}
}

func (c *spyContext) Err() error {
	if bytes.Contains(debug.Stack(), []byte(".waitLoop(")) {
		c.once.Do(func() { close(c.waiting) })
	}
	return c.Context.Err()
}

// startLocalWaiter starts an Acquire and returns once it has joined lk's local
// queue.
func startLocalWaiter(ctx context.Context, t testing.TB, lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) pendingLock {
	t.Helper()
	watched := &spyContext{Context: ctx, waiting: make(chan struct{})}
	wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(watched, name, ttl, opts...) })
	await(t, watched.waiting, "local waiter")
	return wait
}

// finishWaiter waits for an acquisition and calls checkAndRelease.
func (r *rig) finishWaiter(t testing.TB, wait pendingLock) *redislock.Lock {
	t.Helper()
	lock, err := wait(t)
	require.NoError(t, err)
	r.checkAndRelease(t, lock)
	return lock
}

// checkAndRelease checks that Redis agrees with lock, and releases it.
func (r *rig) checkAndRelease(t testing.TB, lock *redislock.Lock) {
	t.Helper()
	require.NoError(t, lock.Err())
	value := r.value(t, lock.Name())
	assert.Equal(t, lock.Token(), strings.SplitN(value, " ", 2)[0], "the key holds another token")
	assert.Equal(t, r.fence(t, lock.Name()), lock.Fence())
	require.NoError(t, lock.Release(context.Background()))
}

type viaKey struct{}

// recordVia tells handOff how its waiter got the lock.
func recordVia(ctx context.Context, e redislock.Event) {
	if via, ok := ctx.Value(viaKey{}).(chan redislock.Via); ok && e.Kind == redislock.EventAcquired {
		via <- e.Via
	}
}

// handOff passes a lock from one Locker to a waiter of another, once ready
// returns true, and reports how the waiter got it.
func handOff(t *testing.T, name string, from, to *redislock.Locker, ready func() bool) redislock.Via {
	t.Helper()
	holder, err := from.Acquire(t.Context(), name, time.Hour, redislock.WithWait(soon))
	require.NoError(t, err)
	via := make(chan redislock.Via, 1)
	ctx := context.WithValue(t.Context(), viaKey{}, via)
	wait := goCall(func() (*redislock.Lock, error) { return to.Acquire(ctx, name, time.Hour) })
	require.True(t, eventually(ready), "the waiter is not ready")
	releaseEach(t, holder)
	lock, err := wait(t)
	require.NoError(t, err)
	assert.Greater(t, lock.Fence(), holder.Fence())
	releaseEach(t, lock)
	return <-via
}

// requirePush checks that a release wakes another Locker's waiter by push. A
// poll can overtake the push, so it tries several times.
func requirePush(t *testing.T, name string, from, to *redislock.Locker) {
	t.Helper()
	queued := func() bool {
		info, err := from.Inspect(t.Context(), name)
		return err == nil && info.Waiters > 0
	}
	for range 20 {
		if handOff(t, name, from, to, queued) == redislock.ViaPush {
			return
		}
	}
	require.Fail(t, "no grant was pushed", name)
}

// serveAll releases each lock as it is granted, in any order, and checks that
// the fences exceed after and keep growing.
func serveAll(t *testing.T, after int64, waits ...pendingLock) {
	t.Helper()
	var last atomic.Int64
	last.Store(after)
	var wg sync.WaitGroup
	for _, wait := range waits {
		wg.Go(func() {
			if lock, err := wait(t); assert.NoError(t, err) {
				assert.Greater(t, lock.Fence(), last.Swap(lock.Fence()))
				assert.NoError(t, lock.Release(t.Context()))
			}
		})
	}
	wg.Wait()
}
