package integration_test

import (
	"context"
	"fmt"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// frozen controls waiters for the lock "a" that can stop responding while their
// connections and subscriptions stay open.
type frozen struct {
	freeze, thaw func()
	served       func() // waits for one waiter to acquire and release
}

// stoppedWaiters starts n waiters in a child process that freezes on SIGSTOP.
func stoppedWaiters(t *testing.T, r *rig, n int, ttl time.Duration) frozen {
	c := r.spawn(t, n, ttl)
	return frozen{
		freeze: func() { c.stop(t) },
		thaw:   func() { c.signal(t, syscall.SIGCONT) },
		served: func() {
			defer r.logOnFailure(t, "a")
			line := c.line(t, 4*soon)
			for line == "released <nil>" { // skip the previous holder's output
				line = c.line(t, 4*soon)
			}
			assert.Contains(t, line, "held")
			_, err := fmt.Fprintln(c.in)
			require.NoError(t, err)
		},
	}
}

// partitionedWaiters starts n waiters behind a relay that freezes them by
// blocking all traffic.
func partitionedWaiters(t *testing.T, r *rig, n int, ttl time.Duration) frozen {
	relay := redisserver.NewRelay(t, r.server.Addr())
	ctx, cancel := context.WithCancel(t.Context())
	served := make(chan error, n)
	var waiters sync.WaitGroup
	t.Cleanup(waiters.Wait)
	t.Cleanup(cancel)
	before := r.queued("a")
	for range n {
		// Long timeouts keep the client from noticing the partition.
		lk := redislock.New(relay.Client(t, ioTimeout(time.Minute)), redislock.WithPollInterval(time.Hour))
		waiters.Go(func() {
			lock, err := lk.Acquire(ctx, "a", ttl)
			if err == nil {
				err = lock.Release(context.Background())
			}
			served <- err
		})
	}
	require.Eventually(t, func() bool { return r.queued("a") == before+int64(n) }, soon, tick)
	return frozen{
		freeze: func() { relay.BlackHole(true) },
		thaw:   func() { relay.BlackHole(false) },
		served: func() { require.NoError(t, <-served) },
	}
}

// Any number of frozen waiters delay those behind them by one lease in total,
// regardless of the poll interval. They regain their positions when they thaw.
func TestServerFrozenWaitersDelayQueueByOneLease(t *testing.T) {
	t.Parallel()
	const ttl = 2 * time.Second
	for kind, waiters := range map[string]func(*testing.T, *rig, int, time.Duration) frozen{
		"stopped": stoppedWaiters, "partitioned": partitionedWaiters,
	} {
		for _, n := range []int{4, 10} {
			for _, interval := range []time.Duration{100 * time.Millisecond, time.Hour} {
				t.Run(fmt.Sprintf("%d %s, poll interval %s", n, kind, interval), func(t *testing.T) {
					t.Parallel()
					r := newRig(t)
					ctx := t.Context()
					locker := func() *redislock.Locker {
						return r.lockerWith(r.server.Client(t), redislock.WithPollInterval(interval))
					}
					holder := hold(t, r.locker(t), "a", time.Minute)
					f := waiters(t, r, n, ttl)
					first := r.startWaiter(ctx, t, locker(), "a", ttl)
					second := r.startWaiter(ctx, t, locker(), "a", ttl)
					f.freeze()
					released := time.Now()
					require.NoError(t, holder.Release(ctx))
					lock, err := first(t)
					require.NoError(t, err)
					served := time.Now()
					t.Logf("served %s after the release", served.Sub(released))
					assert.GreaterOrEqual(t, redisserver.ServerElapsed(released, served), ttl-tick)
					assert.LessOrEqual(t, redisserver.Between(released, served), ttl+wakeUp)
					require.NoError(t, lock.Release(ctx))
					released = time.Now()
					lock, err = second(t)
					require.NoError(t, err)
					assert.LessOrEqual(t, redisserver.Since(released), wakeUp, "the second live waiter should be next")

					newcomer := r.startWaiter(ctx, t, locker(), "a", time.Minute)
					require.NoError(t, lock.Extend(ctx, time.Minute))
					f.thaw()
					require.Eventually(t, func() bool { return r.queued("a") == int64(n)+1 }, 4*soon, tick)
					require.NoError(t, lock.Release(ctx))
					for range n {
						f.served()
					}
					r.finishWaiter(t, newcomer)
				})
			}
		}
	}
}

// When a minimum hold ends, frozen waiters do not delay the live ones by a
// lease.
func TestServerFrozenWaitersBehindMinHold(t *testing.T) {
	t.Parallel()
	const ttl, minHold = 20 * time.Second, 4 * time.Second
	for kind, waiters := range map[string]func(*testing.T, *rig, int, time.Duration) frozen{
		"stopped": stoppedWaiters, "partitioned": partitionedWaiters,
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			ctx := t.Context()
			requested := time.Now()
			holder := hold(t, r.locker(t), "a", time.Minute, redislock.WithMinHold(minHold))
			granted := time.Now()
			f := waiters(t, r, 10, ttl)
			locker := func() *redislock.Locker {
				return r.lockerWith(r.server.Client(t), redislock.WithPollInterval(time.Hour))
			}
			first := r.startWaiter(ctx, t, locker(), "a", ttl)
			second := r.startWaiter(ctx, t, locker(), "a", ttl)
			f.freeze()
			defer f.thaw()
			require.NoError(t, holder.Release(ctx))
			require.Less(t, time.Since(granted), minHold, "the machine is too busy for this test")
			for _, wait := range []pendingLock{first, second} {
				lock, err := wait(t)
				require.NoError(t, err)
				assert.GreaterOrEqual(t, redisserver.ServerElapsed(requested, time.Now()), minHold-tick)
				assert.LessOrEqual(t, redisserver.Since(granted), minHold+2*wakeUp)
				require.NoError(t, lock.Release(ctx))
			}
		})
	}
}

// If no waiter is frozen, expiry or deletion of the key preserves the queue
// order, whichever waiter notices first.
func TestServerQueueOrderSurvivesExpiry(t *testing.T) {
	t.Parallel()
	for how, end := range map[string]func(*testing.T, *rig, *redislock.Lock){
		"expired": func(t *testing.T, r *rig, _ *redislock.Lock) {
			require.True(t, r.direct.PExpire(t.Context(), keyOf("a"), 400*time.Millisecond).Val())
		},
		"deleted": func(t *testing.T, r *rig, _ *redislock.Lock) {
			require.EqualValues(t, 1, r.direct.Del(t.Context(), keyOf("a")).Val())
		},
	} {
		t.Run(how, func(t *testing.T) {
			t.Parallel()
			const waiters = 12
			r := newRig(t)
			ctx := t.Context()
			holder := hold(t, r.locker(t), "a", time.Minute)
			var waits []pendingLock
			for range waiters {
				waits = append(waits, r.startWaiter(ctx, t, r.poller(t), "a", time.Minute))
			}
			end(t, r, holder)
			var fence int64
			for _, wait := range waits {
				lock := r.finishWaiter(t, wait)
				assert.Greater(t, lock.Fence(), fence)
				fence = lock.Fence()
			}
			r.awaitClean(t)
		})
	}
}

// Callers that spin on TryAcquire do not starve queued waiters.
func TestServerTryAcquireDoesNotStarveQueue(t *testing.T) {
	t.Parallel()
	const ttl, leases, waiters = 50 * time.Millisecond, 20, 3
	r := newRig(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	hold(t, r.locker(t), "a", ttl)
	var all sync.WaitGroup
	var mu sync.Mutex
	turns, stolen := 0, 0
	for range waiters {
		lk := r.lockerWith(r.server.Client(t))
		all.Go(func() {
			for {
				_, err := lk.Acquire(ctx, "a", ttl) // left to expire
				if err != nil {
					assert.ErrorIs(t, err, context.Canceled)
					return
				}
				mu.Lock()
				if turns++; turns == leases {
					cancel()
				}
				mu.Unlock()
			}
		})
	}
	require.Eventually(t, func() bool { return r.queued("a") > 0 }, soon, tick)
	for range 2 {
		lk := r.lockerWith(r.server.Client(t))
		all.Go(func() {
			for ctx.Err() == nil {
				_, err := lk.TryAcquire(context.WithoutCancel(ctx), "a", ttl)
				if err == nil {
					mu.Lock()
					stolen++
					mu.Unlock()
				}
			}
		})
	}
	awaited := make(chan struct{})
	go func() { all.Wait(); close(awaited) }()
	awaitWithin(t, awaited, 4*soon, "progress by the waiters")
	t.Logf("%d turns for Acquire, %d for TryAcquire", turns, stolen)
	assert.LessOrEqual(t, stolen, leases)
}

// A queue of only frozen waiters blocks TryAcquire for little more than one
// lease.
func TestServerFrozenQueueDoesNotBlockTryAcquire(t *testing.T) {
	t.Parallel()
	const ttl = 300 * time.Millisecond
	r := newRig(t)
	ctx := t.Context()
	holder := hold(t, r.locker(t), "a", time.Minute)
	f := partitionedWaiters(t, r, 10, ttl)
	f.freeze()
	defer f.thaw()
	require.NoError(t, holder.Release(ctx))
	released := time.Now()
	lk := r.locker(t)
	var lock *redislock.Lock
	require.Eventually(t, func() bool {
		var err error
		lock, err = lk.TryAcquire(ctx, "a", time.Minute)
		return err == nil
	}, soon, tick)
	assert.LessOrEqual(t, redisserver.Since(released), ttl+wakeUp)
	require.NoError(t, lock.Release(ctx))
}

// One script call notifies a bounded number of waiters. The rest find out by
// polling.
func TestServerLongQueueDrainsInBoundedTime(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	monitor := r.direct.Subscribe(ctx, "lock:inbox:elsewhere")
	defer func() { _ = monitor.Close() }()
	_, err := monitor.Receive(ctx)
	require.NoError(t, err)
	_, err = r.direct.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i := range 3000 {
			p.ZAdd(ctx, queueOf("a"), redis.Z{Score: float64(i), Member: fmt.Sprintf("token%d 60000 5 1 elsewhere", i)})
		}
		return nil
	})
	require.NoError(t, err)
	lk := r.locker(t)
	took := activeTime(func() { _, err = lk.TryAcquire(ctx, "a", time.Minute) })
	t.Logf("took %s", took)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	assert.Zero(t, r.queued("a"))
	info, err := lk.Inspect(ctx, "a")
	require.NoError(t, err)
	assert.True(t, info.Held)
	assert.Empty(t, info.Token, "the key should have no owner while waiters re-register")
	notified := 0
	for message := range monitor.Channel() {
		assert.Equal(t, fmt.Sprintf("token%d 0 -1", notified), message.Payload)
		if notified++; notified == 1000 {
			break
		}
	}
}
