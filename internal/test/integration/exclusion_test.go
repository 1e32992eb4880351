package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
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

func TestServerFencesGrowWhateverHappens(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	lk := r.lockerWith(r.relay.Client(t), redislock.WithFenceRetention(time.Minute))
	acquire := func() *redislock.Lock { return hold(t, lk, "a", 50*time.Millisecond) }
	last := acquire()
	expire := func() { r.awaitFree(t, "a", soon) }
	var recorded int64
	for i, event := range []func(){
		func() { _ = last.Release(ctx) },
		expire,
		func() { require.NoError(t, r.direct.Del(ctx, keyOf("a")).Err()) },
		func() { require.NoError(t, r.direct.Del(ctx, keyOf("a"), fenceOf("a")).Err()) },
		func() { require.NoError(t, r.direct.FlushAll(ctx).Err()) },
		r.server.Restart, // without persistence
		func() { r.server.Kill(); r.server.Restart() },
		func() { // simulate the server's clock going back an hour
			recorded = last.Fence() + 3_600_000_000
			require.NoError(t, r.direct.Set(ctx, fenceOf("a"), recorded, time.Minute).Err())
			expire()
		},
		func() { _ = last.Release(ctx); expire() },
	} {
		event()
		var next *redislock.Lock
		require.Eventually(t, func() (ok bool) { // the pool may hold connections to the old process
			var err error
			next, err = lk.TryAcquire(ctx, "a", 50*time.Millisecond)
			return err == nil
		}, soon, tick)
		assert.Greater(t, next.Fence(), last.Fence(), "after event %d", i)
		assert.Greater(t, next.Fence(), recorded, "after event %d", i)
		last = next
	}
	_ = last.Release(ctx)
}

func TestServerFencesIncreaseUnderContention(t *testing.T) {
	t.Parallel()
	const lockers, each = 4, 25
	r := newRig(t)
	var fences []int64 // guarded by the lock under test
	var wg sync.WaitGroup
	for range lockers {
		lk := r.poller(t)
		for range each {
			wg.Go(func() {
				assert.NoError(t, lk.WithLock(t.Context(), "a", 10*time.Second, func(_ context.Context, lock *redislock.Lock) error {
					fences = append(fences, lock.Fence())
					return nil
				}))
			})
		}
	}
	wg.Wait()
	require.Len(t, fences, lockers*each)
	for i := range fences[1:] {
		assert.Greater(t, fences[i+1], fences[i])
	}
}

func TestServerInteroperatesWithOtherLibraries(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.poller(t)
	theirs := func(name string, ttl time.Duration) bool { // SET key token NX PX
		return r.direct.SetNX(ctx, keyOf(name), "theirs", ttl).Val()
	}
	t.Run("theirs excludes ours", func(t *testing.T) {
		require.True(t, theirs("a", time.Minute))
		_, err := lk.TryAcquire(ctx, "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		info, err := lk.Inspect(ctx, "a")
		require.NoError(t, err)
		assert.True(t, info.Held)
		assert.Equal(t, "theirs", info.Token)
		wait := r.startWaiter(ctx, t, lk, "a", time.Minute)
		require.Equal(t, int64(1), deleteIf.Run(ctx, r.direct, []string{keyOf("a")}, "theirs").Val())
		lock, err := wait(t)
		require.NoError(t, err)
		require.NoError(t, lock.Release(ctx))
	})
	for _, metadata := range []string{"", "me"} {
		t.Run(fmt.Sprintf("ours excludes theirs, metadata %q", metadata), func(t *testing.T) {
			lock := hold(t, lk, "b", time.Minute, redislock.WithMetadata(metadata))
			assert.False(t, theirs("b", time.Minute))
			assert.Equal(t, int64(0), deleteIf.Run(ctx, r.direct, []string{keyOf("b")}, "theirs").Val())
			if metadata == "" {
				assert.Equal(t, lock.Token(), r.value(t, "b"), "the value should be just the token")
			} else {
				assert.Equal(t, lock.Token()+" "+metadata, r.value(t, "b"))
			}
			require.NoError(t, lock.Release(ctx))
			assert.True(t, theirs("b", time.Millisecond))
			r.awaitFree(t, "b", soon)
		})
	}
	t.Run("theirs can release ours by its token", func(t *testing.T) {
		lock := hold(t, lk, "c", time.Minute)
		require.Equal(t, int64(1), deleteIf.Run(ctx, r.direct, []string{keyOf("c")}, lock.Token()).Val())
		require.ErrorIs(t, lock.Release(ctx), redislock.ErrNotHeld)
	})
	t.Run("ours resumes theirs by its token", func(t *testing.T) {
		require.True(t, theirs("d", time.Minute))
		lock, err := lk.Resume(ctx, "d", "theirs", 2*time.Minute)
		require.NoError(t, err)
		assert.Positive(t, lock.Fence())
		assert.Greater(t, r.direct.PTTL(ctx, keyOf("d")).Val(), time.Minute)
		require.NoError(t, lock.Release(ctx))
		assert.Empty(t, r.value(t, "d"))
	})
	t.Run("token is a prefix of another", func(t *testing.T) {
		require.NoError(t, r.direct.Set(ctx, keyOf("e"), "tokens", time.Minute).Err())
		_, err := lk.Resume(ctx, "e", "token", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
	})
}

// A hammer checks mutual exclusion among many goroutines and a foreign client
// that uses SET NX PX. Only the lock under test guards sections and fence.
//
// Waiters hand the lock directly to each other, which would starve the foreign
// client, so it periodically closes gate to let the queue drain.
type hammer struct {
	gate      sync.RWMutex // write-locked to block new acquisitions
	inside    atomic.Int32 // goroutines in the critical section
	violation atomic.Int32
	sections  int   // guarded by the lock under test
	fence     int64 // highest seen; guarded by the lock under test
	counted   atomic.Int64
	foreign   atomic.Int64
}

func (h *hammer) section(t *testing.T, fence int64) {
	if h.inside.Add(1) != 1 {
		h.violation.Add(1)
	}
	n := h.sections
	if fence != 0 {
		if fence <= h.fence {
			t.Errorf("fence %d after %d", fence, h.fence)
		}
		h.fence = fence
	}
	time.Sleep(200 * time.Microsecond) // simulate work
	h.sections = n + 1
	h.counted.Add(1)
	h.inside.Add(-1)
}

func (h *hammer) foreignClient(ctx context.Context, t *testing.T, c *redis.Client) {
	for i := 0; ctx.Err() == nil; i++ {
		token := fmt.Sprint("foreign", i)
		drain := i%50 == 49
		if drain {
			h.gate.Lock()
		}
		ok, err := c.SetNX(ctx, keyOf("a"), token, time.Minute).Result()
		if drain {
			h.gate.Unlock() // contend while the foreign client holds the lock
		}
		if err != nil || !ok {
			continue
		}
		h.section(t, 0)
		h.foreign.Add(1)
		assert.Equal(t, int64(1), deleteIf.Run(context.Background(), c, []string{keyOf("a")}, token).Val())
		time.Sleep(2 * time.Millisecond) // give the others a turn
	}
}

func (h *hammer) goroutine(ctx context.Context, t *testing.T, lk *redislock.Locker, i int) {
	for ctx.Err() == nil {
		h.once(ctx, t, lk, i%5 == 0)
	}
}

// once runs one critical section, using TryAcquire without a watchdog if try is
// set and WithLock otherwise.
func (h *hammer) once(ctx context.Context, t *testing.T, lk *redislock.Locker, try bool) {
	h.gate.RLock()
	defer h.gate.RUnlock()
	if !try {
		err := lk.WithLock(ctx, "a", 3*time.Second, func(_ context.Context, lock *redislock.Lock) error {
			h.section(t, lock.Fence())
			return nil
		})
		assert.NotErrorIs(t, err, redislock.ErrLost)
		assert.NotErrorIs(t, err, redislock.ErrNotHeld)
		return
	}
	lock, err := lk.TryAcquire(ctx, "a", 10*time.Second)
	if err != nil {
		return
	}
	h.section(t, lock.Fence())
	for err = lock.Release(context.Background()); err != nil; err = lock.Release(context.Background()) {
		if !assert.NotErrorIs(t, err, redislock.ErrNotHeld) || !assert.NotErrorIs(t, err, redislock.ErrReleased) {
			return
		}
	}
}

// This test is not parallel because it saturates the CPU.
func TestServerMutualExclusionHoldsUnderChaos(t *testing.T) {
	const lockers, goroutines, sections = 3, 50, 100
	r := newRig(t)
	minEnd := time.Now().Add(time.Duration(redisserver.Rounds(1, 5)) * time.Second)
	ctx, cancel := context.WithDeadline(t.Context(), minEnd.Add(soon))
	defer cancel()
	var h hammer
	var wg sync.WaitGroup
	for l := range lockers {
		lk := r.lockerWith(r.relay.Client(t), redislock.WithPollInterval(10*time.Millisecond))
		for i := l; i < goroutines; i += lockers {
			wg.Go(func() { h.goroutine(ctx, t, lk, i) })
		}
	}
	wg.Go(func() { h.foreignClient(ctx, t, r.server.Client(t, named("foreign"))) })
	busy := func() bool { // a busy machine may need longer
		return time.Now().Before(minEnd) || h.counted.Load() <= sections || h.foreign.Load() == 0
	}
	kills := 0
	for ctx.Err() == nil && busy() {
		kills += r.killOne(t)
		if kills%4 == 0 {
			assert.NoError(t, r.direct.ScriptFlush(t.Context()).Err())
		}
		select {
		case <-ctx.Done():
		case <-time.After(5 * time.Millisecond): // interval between faults
		}
	}
	cancel()
	wg.Wait()
	r.awaitIdle(t, cleanupTimeout)
	assert.Zero(t, h.violation.Load(), "mutual exclusion violated")
	assert.Equal(t, h.counted.Load(), int64(h.sections), "increments were lost")
	assert.Greater(t, h.counted.Load(), int64(sections))
	assert.Positive(t, h.foreign.Load())
	t.Logf("%d sections, %d by the foreign client; %d connections killed", h.sections, h.foreign.Load(), kills)
	assert.Empty(t, r.log.losses())
}

func named(name string) func(*redis.Options) {
	return func(o *redis.Options) { o.ClientName = name }
}

// killOne kills a random connection and returns the number killed. It spares
// its own and the foreign client's, whose retries are unsafe.
func (r *rig) killOne(t *testing.T) int {
	ctx := context.Background()
	var ids []string
	for line := range strings.Lines(r.direct.ClientList(ctx).Val()) {
		if id, _, ok := strings.Cut(strings.TrimPrefix(line, "id="), " "); ok && !strings.Contains(line, "name=foreign") && !strings.Contains(line, "cmd=client") {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return 0
	}
	return int(r.direct.ClientKillByFilter(ctx, "ID", ids[rand.N(len(ids))]).Val())
}
