package api

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// takeTurnsFor contends for one name for d, and returns the number of critical
// sections that each Locker completed.
func takeTurnsFor(t *testing.T, d time.Duration, goroutines int, lockers ...*redislock.Locker) []int {
	ctx, cancel := sibling.WithTimeout(t.Context(), d)
	defer cancel()
	counts := make([]int, len(lockers))
	var mu sync.Mutex
	var wg sync.WaitGroup
	for i, lk := range lockers {
		for range goroutines {
			wg.Go(func() {
				for {
					lock, err := lk.Acquire(ctx, "a", time.Minute)
					if err != nil {
						return
					}
					mu.Lock()
					counts[i]++
					mu.Unlock()
					time.Sleep(5 * time.Millisecond) // the critical section
					require.NoError(t, lock.Release(context.Background()))
				}
			})
		}
	}
	wg.Wait()
	return counts
}

// Without subscriptions, processes poll. A process that always has a local
// waiter must not keep the lock forever.
func TestPollingProcessesDoNotStarveEachOther(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.refuseSubscriptions()
		// A poll finds the lock free by chance, so the shares even out slowly.
		counts := takeTurnsFor(t, 80*time.Second, 2, r.lockerOn(r.Connect()), r.lockerOn(r.Connect()))
		for _, n := range counts {
			require.Greater(t, n, (counts[0]+counts[1])/10, counts)
		}
	})
}

// Goroutines get equal shares, and a turn costs one request if the releasing
// process has another waiter.
func TestProcessesTakeTurns(t *testing.T) {
	for _, c := range []struct {
		processes, goroutines int
		cluster               bool
		requests              float64
	}{{1, 8, false, 1.1}, {2, 1, false, 2.2}, {3, 2, false, 1.1}, {3, 2, true, 1.1}} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				var lockers []*redislock.Locker // one entry for each goroutine
				for range c.processes {
					lk := r.lockerOn(r.Connect())
					if c.cluster {
						lk = r.lockerOn(r.cluster())
					}
					lockers = append(lockers, slices.Repeat([]*redislock.Locker{lk}, c.goroutines)...)
				}
				counts, turns := takeTurnsFor(t, time.Second, 1, lockers...), 0
				for _, n := range counts {
					turns += n
				}
				require.LessOrEqual(t, slices.Max(counts)-slices.Min(counts), 1, counts)
				require.Greater(t, turns, 195, "handoffs should be immediate")
				require.Less(t, float64(r.Requests(opAcquire)+r.Requests(opRelease))/float64(turns), c.requests)
			})
		})
	}
}

func TestLocalAcquireIsFIFO(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		holder, err := lk.Acquire(t.Context(), "a", time.Hour)
		require.NoError(t, err)
		var waiters []<-chan acquired
		for range 20 {
			waiters = append(waiters, waitFor(t.Context(), lk, "a", time.Hour))
			time.Sleep(time.Millisecond)
		}
		fence := holder.Fence()
		for _, w := range waiters {
			require.NoError(t, holder.Release(t.Context()))
			got := <-w
			require.NoError(t, got.err)
			require.Greater(t, got.lock.Fence(), fence)
			holder, fence = got.lock, got.lock.Fence()
		}
		require.NoError(t, holder.Release(t.Context()))
		require.LessOrEqual(t, r.Requests(opAcquire), 4, "only the first waiter should poll")
	})
}

// After a slot migration, a waiter's place may be ahead of the server's clock.
func TestPlaceInTheFutureIsNotPassedByNewcomers(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.SetTime(time.Now().Add(time.Hour))
		holder := r.acquire("a", time.Hour)
		first := lineUp(t.Context(), r.locker())
		r.SetTime(time.Now())
		r.Del("{lock:a}:queue")
		time.Sleep(2 * defaultPollInterval)
		r.SetTime(time.Now())
		second := lineUp(t.Context(), r.locker())

		r.SetTime(time.Now())
		require.NoError(t, holder.Release(t.Context()))
		require.NoError(t, servedNow(t, first).Release(t.Context()))
		servedNow(t, second)
	})
}
