package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// An overlapDetector counts the holders that start before the previous holder
// has been notified of its loss.
type overlapDetector struct {
	mu       sync.Mutex
	last     context.Context
	lock     *redislock.Lock
	holders  int
	overlaps int    // number of overlaps
	first    string // describes the first overlap
}

func (d *overlapDetector) enter(ctx context.Context, lock *redislock.Lock) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if ctx.Err() != nil {
		return // already notified; the next holder may have entered
	}
	if d.last != nil && (d.last.Err() == nil || d.lock.Err() == nil || lock.Fence() <= d.lock.Fence()) {
		if d.overlaps++; d.overlaps == 1 {
			d.first = fmt.Sprintf("context alive: %t, handle alive: %t, lease left: %s, fences: %d, %d",
				d.last.Err() == nil, d.lock.Err() == nil, time.Until(d.lock.Until()), d.lock.Fence(), lock.Fence())
		}
	}
	d.last, d.lock = ctx, lock
	d.holders++
}

// run calls remove repeatedly for limit, while goroutines on several Lockers
// each hold the lock until their context is canceled. Waiters poll often so
// that they can beat the holder's notification.
func (d *overlapDetector) run(t *testing.T, limit time.Duration, locker func(...redislock.Option) *redislock.Locker, remove func(*redislock.Locker, context.Context, string) (redislock.Info, error)) {
	ctx, cancel := context.WithTimeout(t.Context(), limit)
	defer cancel()
	var wg sync.WaitGroup
	for range 3 {
		lk := locker(redislock.WithPollInterval(20 * time.Millisecond))
		for range 2 {
			wg.Go(func() {
				for ctx.Err() == nil {
					_ = lk.WithLock(ctx, "a", 600*time.Millisecond, func(held context.Context, lock *redislock.Lock) error {
						d.enter(held, lock)
						<-held.Done()
						return nil
					})
				}
			})
		}
	}
	operator := locker()
	for ctx.Err() == nil {
		_, _ = remove(operator, ctx, "a") // the lock may be free
		time.Sleep(rand.N(2 * time.Millisecond))
	}
	wg.Wait()
}

// Revoke never lets holders overlap, even with waiters and renewals. Break
// does, which proves that the test can detect it (docs/faults.md, 60).
func TestServerRevokePreservesMutualExclusion(t *testing.T) {
	t.Parallel()
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, _ *logRecorder) {
		limit := time.Duration(redisserver.Rounds(2, 20)) * time.Second
		var revoked, broken overlapDetector
		revoked.run(t, limit, locker, (*redislock.Locker).Revoke)
		broken.run(t, limit, locker, (*redislock.Locker).Break)
		t.Logf("overlaps: %d of %d with Revoke, %d of %d with Break", revoked.overlaps, revoked.holders, broken.overlaps, broken.holders)
		require.Greater(t, revoked.holders, 1)
		require.Zero(t, revoked.overlaps, revoked.first)
		require.Positive(t, broken.overlaps)
	})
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
