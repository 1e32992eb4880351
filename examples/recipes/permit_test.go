package recipes

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

const (
	permits = 3
	step    = 100 * time.Millisecond
)

// A quorum is three servers, each at a distance of fakeredis.RTT.
type quorum []*fakeredis.Redis

func inQuorum(t *testing.T, test func(t *testing.T, q quorum)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		q := quorum{fakeredis.New(t), fakeredis.New(t), fakeredis.New(t)}
		for _, r := range q {
			r.AddLatency()
		}
		test(t, q)
		time.Sleep(2 * time.Minute) // for cleanup in the background
	})
}

// locker returns the Locker of a new process.
func (q quorum) locker(t *testing.T, opts ...redislock.Option) *redislock.Locker {
	t.Helper()
	var clients []redislock.Client
	for _, r := range q {
		clients = append(clients, r.Connect(func(o *redis.Options) { o.DialerRetries = 1 }))
	}
	locker, err := redislock.NewQuorum(clients, append(opts, redislock.WithLogger(nil))...)
	require.NoError(t, err)
	return locker
}

// takeAll takes every permit for an hour.
func (q quorum) takeAll(t *testing.T) (locks []*redislock.Lock) {
	t.Helper()
	locker := q.locker(t)
	for i := range permits {
		lock, err := locker.TryAcquire(t.Context(), fmt.Sprint("render/", i), time.Hour)
		require.NoError(t, err)
		locks = append(locks, lock)
	}
	return locks
}

func heldNames(t *testing.T, locker *redislock.Locker) (names []string) {
	t.Helper()
	for info, err := range locker.List(t.Context(), "") {
		require.NoError(t, err)
		names = append(names, info.Name)
	}
	return names
}

// onAcquired calls f before each successful Acquire returns.
func onAcquired(f func()) redislock.Option {
	return redislock.WithObserver(func(_ context.Context, e redislock.Event) {
		if e.Kind == redislock.EventAcquired {
			f()
		}
	})
}

func TestPermitsKeepLimitWhileEachProcessMissesAnotherServer(t *testing.T) {
	inQuorum(t, func(t *testing.T, q quorum) {
		unreachable := fakeredis.New(t)
		unreachable.Net.Down()
		var holders atomic.Int32
		var filled atomic.Bool
		var workers sync.WaitGroup
		for missed := range q {
			view := quorum{q[0], q[1], q[2]}
			view[missed] = unreachable
			locker := view.locker(t)
			for range 2 * permits {
				workers.Go(func() {
					permit, err := acquirePermit(t.Context(), locker, "render", permits, step)
					if !assert.NoError(t, err) {
						return
					}
					now := holders.Add(1)
					assert.LessOrEqual(t, int(now), permits)
					filled.CompareAndSwap(false, now == permits)
					time.Sleep(10 * step)
					holders.Add(-1)
					assert.NoError(t, permit.Release(t.Context()))
				})
			}
		}
		workers.Wait()
		assert.True(t, filled.Load(), "some permit was always unused")
	})
}

func TestLastFreePermitIsFoundAndRenewed(t *testing.T) {
	inQuorum(t, func(t *testing.T, q quorum) {
		locker := q.locker(t)
		for _, last := range q.takeAll(t) {
			require.NoError(t, last.Release(t.Context()))
			ctx, cancel := context.WithTimeout(t.Context(), permits*step)
			permit, err := acquirePermit(ctx, locker, "render", permits, step)
			cancel()
			require.NoError(t, err)
			require.Equal(t, last.Name(), permit.Name())
			time.Sleep(time.Minute)
			defer func() { assert.NoError(t, permit.Release(t.Context())) }()
		}
	})
}

func TestFreePermitTakesOneWait(t *testing.T) {
	inQuorum(t, func(t *testing.T, q quorum) {
		var events atomic.Int32
		locker := q.locker(t, redislock.WithObserver(func(context.Context, redislock.Event) { events.Add(1) }))
		began := time.Now()
		permit, err := acquirePermit(t.Context(), locker, "render", 50, time.Second)
		require.NoError(t, err)
		assert.Less(t, time.Since(began), time.Second)
		assert.EqualValues(t, 1, events.Load())
		require.NoError(t, permit.Release(t.Context()))

		_, err = acquirePermit(t.Context(), locker, "render", 0, step)
		assert.ErrorContains(t, err, "no permits")
	})
}

func TestFurtherPermitsAreReleased(t *testing.T) {
	inQuorum(t, func(t *testing.T, q quorum) {
		var allWon sync.WaitGroup
		allWon.Add(permits)
		locker := q.locker(t, onAcquired(func() { allWon.Done(); allWon.Wait() }))
		permit, err := acquirePermit(t.Context(), locker, "render", permits, step)
		require.NoError(t, err)
		assert.Equal(t, []string{permit.Name()}, heldNames(t, locker))
		require.NoError(t, permit.Release(t.Context()))
	})
}

// The call is canceled just as it wins a permit, or sooner.
func TestCanceledCallLeavesNoPermit(t *testing.T) {
	for after := fakeredis.RTT / 2; after < permits*step; after += step / 3 {
		inQuorum(t, func(t *testing.T, q quorum) {
			ctx, cancel := context.WithCancel(t.Context())
			locker, others := q.locker(t, onAcquired(cancel)), q.takeAll(t)
			require.NoError(t, others[0].Release(t.Context()))
			time.AfterFunc(after, cancel)
			if permit, err := acquirePermit(ctx, locker, "render", permits, step); err == nil {
				require.NoError(t, permit.Release(t.Context()))
			} else {
				require.ErrorIs(t, err, context.Canceled)
			}
			for _, lock := range others[1:] {
				require.NoError(t, lock.Release(t.Context()))
			}
			require.NoError(t, locker.Drain(t.Context()))
			assert.Empty(t, heldNames(t, locker))
		})
	}
}

func TestPermitTellsOutageFromContention(t *testing.T) {
	for name, c := range map[string]struct {
		downAfter, limit time.Duration
		outage           bool
	}{
		"down from the start":     {0, time.Hour, true},
		"down before a step":      {step / 2, time.Hour, true},
		"down after the steps":    {time.Second, 10 * time.Second, true},
		"busy":                    {time.Minute, 10 * time.Second, false},
		"busy, just after a step": {time.Minute, step + fakeredis.RTT/2, false},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, func(t *testing.T, q quorum) {
				q.takeAll(t)
				locker := q.locker(t)
				time.AfterFunc(c.downAfter, func() { q[0].Net.Down(); q[1].Net.Down() })
				ctx, cancel := context.WithTimeout(t.Context(), c.limit)
				defer cancel()
				began := time.Now()
				_, err := acquirePermit(ctx, locker, "render", permits, step)
				assert.Less(t, time.Since(began), time.Minute)
				if c.outage {
					assert.ErrorContains(t, err, "no quorum")
					assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
				} else {
					assert.ErrorIs(t, err, redislock.ErrNotAcquired)
				}
			})
		})
	}
}
