//go:build unix

package integration_test

import (
	"context"
	"errors"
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

// With SENTINEL FAILOVER alone, this load repeats ticks or stalls for a TTL.
func TestServerSentinelPlannedFailoverLosesNothing(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	d := newSentinelRig(t)
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()

	// Each process asks for the last tick again before the next one, and so would
	// repeat it if its record were lost.
	var lastTick atomic.Int64
	var inside atomic.Int32
	var fences resource
	for _, readTimeout := range []time.Duration{time.Second, time.Second, 0} {
		lk := redislock.New(d.Client(t, func(o *redis.FailoverOptions) { o.ReadTimeout = readTimeout }))
		wg.Go(func() {
			for ctx.Err() == nil {
				tick := lastTick.Load() + 1
				for _, tick := range []int64{max(tick-1, 1), tick} {
					_, err := lk.Once(ctx, "job", time.Unix(tick, 0), time.Minute, func(_ context.Context, lock *redislock.Lock) error {
						assert.Equal(t, int32(1), inside.Add(1), "mutual exclusion violated")
						defer inside.Add(-1)
						assert.True(t, fences.write(lock.Fence()))
						assert.True(t, lastTick.CompareAndSwap(tick-1, tick), "tick %d ran twice", tick)
						return nil
					})
					assert.False(t, errors.Is(err, redislock.ErrLost) || isNotHeld(err), "%v", err)
				}
				time.Sleep(time.Millisecond)
			}
		})
	}
	awaitTicks := func() {
		t.Helper()
		before := lastTick.Load()
		require.Eventually(t, func() bool { return lastTick.Load() > before+3 }, soon, tick, "the name is stalled")
	}
	holder := hold(t, d.locker(t), "held", time.Minute, redislock.WithWatchdog())
	awaitTicks()

	old := d.Primary(t)
	d.setDownAfter(t, patientSentinel)
	run := d.failOverAsDocumented(t, "sh", scriptFault{})
	require.Zero(t, run.status, run.output)
	require.NotSame(t, old, d.Primary(t))
	awaitTicks()
	require.NoError(t, holder.Release(ctx))
	d.WaitReady(t, 2*soon)
	awaitTicks()
}
