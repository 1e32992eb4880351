package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// Callers that lock overlapping names in any order neither deadlock nor
// overlap, and each name's fencing tokens increase. On a cluster, the names
// span several nodes.
func TestServerOverlappingLockSetsDoNotDeadlock(t *testing.T) {
	t.Parallel()
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, log *logRecorder) {
		const processes, callers, rounds = 3, 3, 15
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()
		names := []string{"a", "b", "c", "d", "e"}
		inside, fences := make([]atomic.Int32, len(names)), make([]int64, len(names))
		var all sync.WaitGroup
		for range processes {
			lk := locker()
			for range callers {
				all.Go(func() {
					for range rounds {
						set := rand.Perm(len(names))[:2+rand.N(2)]
						wanted := make([]string, len(set))
						for i, n := range set {
							wanted[i] = names[n]
						}
						err := lk.WithLocks(ctx, wanted, 10*time.Second, func(ctx context.Context, locks *redislock.Locks) error {
							for i, n := range set {
								assert.EqualValues(t, 1, inside[n].Add(1), wanted[i])
								assert.Greater(t, locks.Lock(wanted[i]).Fence(), fences[n], wanted[i])
								fences[n] = locks.Lock(wanted[i]).Fence()
							}
							time.Sleep(time.Millisecond) // simulate work
							for _, n := range set {
								inside[n].Add(-1)
							}
							return ctx.Err()
						})
						assert.NoError(t, err)
					}
				})
			}
		}
		all.Wait()
		require.Empty(t, log.losses())
	})
}

// If one name is held, AcquireAll fails and leaves the others free.
func TestServerAcquireAllIsAllOrNothing(t *testing.T) {
	t.Parallel()
	const ttl = 2 * time.Second
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, log *logRecorder) {
		ctx := t.Context()
		here, there := locker(), locker()
		names := []string{"a", "b", "c", "d"}
		taken := hold(t, there, "c", time.Minute)
		for _, wait := range []time.Duration{0, 300 * time.Millisecond} {
			_, err := here.AcquireAll(ctx, names, time.Minute, redislock.WithWait(wait), redislock.WithMinHold(time.Minute))
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			require.NoError(t, here.Drain(ctx)) // a busy machine may exceed the grace period
			for _, name := range []string{"a", "b", "d"} {
				require.NoError(t, hold(t, there, name, time.Minute).Release(ctx), name)
			}
		}
		waiter := goCall(func() (*redislock.Locks, error) {
			return here.AcquireAll(ctx, names, ttl, redislock.WithWatchdog())
		})
		require.NoError(t, taken.Release(ctx))
		locks, err := waiter(t)
		require.NoError(t, err)
		for _, name := range names {
			require.GreaterOrEqual(t, time.Until(locks.Lock(name).Until()), ttl*8/10, name) // the machine may be busy
		}
		time.Sleep(ttl + ttl/4)
		require.NoError(t, locks.Err())
		require.NoError(t, locks.Release(ctx))
		<-locks.Done()
		for _, name := range names {
			require.NoError(t, hold(t, there, name, time.Minute).Release(ctx), name)
		}
		require.Empty(t, log.losses())
	})
}

func numberedNames(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%s:%06d", prefix, i)
	}
	return names
}

func TestServerConcurrentAcquireAllHasOneWinner(t *testing.T) {
	t.Parallel()
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, _ *logRecorder) {
		lockers := []*redislock.Locker{locker(), locker()}
		for round := range 12 {
			names := numberedNames(fmt.Sprint(round), []int{2, 10, 300}[round%3])
			var winners atomic.Int32
			var wg sync.WaitGroup
			for i := range 3 {
				wg.Go(func() {
					if _, err := lockers[i%2].AcquireAll(t.Context(), names, time.Minute, redislock.WithWait(0)); err == nil {
						winners.Add(1)
					} else {
						assert.ErrorIs(t, err, redislock.ErrNotAcquired)
					}
				})
			}
			wg.Wait()
			require.EqualValues(t, 1, winners.Load(), "%d names", len(names))
		}
	})
}

// This test is not parallel, because its load would disturb timed tests.
func TestServerLargeSet(t *testing.T) {
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, log *logRecorder) {
		lk := locker()
		err := lk.WithLocks(t.Context(), numberedNames("n", 2000), time.Minute, func(ctx context.Context, locks *redislock.Locks) error {
			return locks.Extend(ctx, time.Hour)
		})
		require.NoError(t, err)
		for info, err := range lk.List(t.Context(), "") {
			require.NoError(t, err)
			require.Fail(t, "a lock is left", info.Name)
		}
		require.Empty(t, log.losses())
	})
}
