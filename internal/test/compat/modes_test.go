package compat_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

func (w *worker) acquireBy(method string, arg any) (fence int64) {
	w.t.Helper()
	require.NoError(w.t, w.call(method, arg, &fence))
	return fence
}

func TestFleetSharedHoldersExcludeSecondRelease(t *testing.T) {
	redisserver.Long(t)
	onEachDeployment(t, func(t *testing.T, servers []*redisserver.Server) {
		reader, old := startWorker(t, current, servers...), startWorker(t, secondRelease, servers...)
		fences := []int64{reader.acquireBy("AcquireShared", ""), reader.acquireBy("AcquireShared", "")}
		for _, fence := range fences {
			require.ErrorContains(t, old.call("TryAcquire", "", nil), "held")
			reader.release(fence)
		}
		assert.Greater(t, old.acquire(""), fences[1])
	})
}

func TestFleetSecondReleaseKeepsItsPlaceAmongSharedWaiters(t *testing.T) {
	redisserver.Long(t)
	for _, method := range []string{"AcquireShared", "AcquireOneOfTwo"} {
		t.Run(method, func(t *testing.T) {
			server := redisserver.Start(t)
			first, a, b := startWorker(t, current, server), startWorker(t, current, server), startWorker(t, current, server)
			old, last := startWorker(t, secondRelease, server), startWorker(t, secondRelease, server)
			fence := first.acquireBy(method, "")
			grantOld := old.enqueue("Acquire", "old")
			grantA, grantB := a.enqueue(method, "a"), b.enqueue(method, "b")
			grantLast := last.enqueue("Acquire", "last")

			first.release(fence)
			require.Equal(t, "old", first.inspect().Metadata)
			// The old script grants one exclusive lock, which a then shares.
			old.release(grantOld())
			fenceA, fenceB := grantA(), grantB()
			assert.Greater(t, fenceB, fenceA)
			assert.Equal(t, 2, first.inspect().Holders)

			b.release(fenceB)
			info := first.inspect()
			assert.Equal(t, "a", info.Metadata)
			assert.Equal(t, []string{"last"}, info.Queue)
			a.release(fenceA)
			assert.Greater(t, grantLast(), fenceB)
		})
	}
}

// Every caller competes until all have had their share.
func TestFleetSharedContentionStarvesNoOne(t *testing.T) {
	redisserver.Long(t)
	const share = 30
	for method, limit := range map[string]int64{"AcquireShared": 4, "AcquireOneOfTwo": 2} {
		t.Run(method, func(t *testing.T) {
			server, deadline := redisserver.Start(t), time.Now().Add(4*timeout)
			var places, satisfied atomic.Int64 // a writer takes all places
			var workers []*worker
			for _, v := range []version{secondRelease, current, secondRelease, current} {
				workers = append(workers, startWorker(t, v, server))
			}
			callers := slices.Repeat(workers, 2)
			var wg sync.WaitGroup
			for _, w := range callers {
				method, weight := method, int64(1)
				if w.version == secondRelease {
					method, weight = "Acquire", limit
				}
				wg.Go(func() {
					for n := 1; int(satisfied.Load()) < len(callers) && !t.Failed() && time.Now().Before(deadline); n++ {
						var fence int64
						assert.NoError(t, w.call(method, "", &fence))
						assert.LessOrEqual(t, places.Add(weight), limit)
						time.Sleep(tick)
						places.Add(-weight)
						assert.NoError(t, w.call("Release", fence, nil))
						if n == share && time.Now().Before(deadline) {
							satisfied.Add(1)
						}
					}
				})
			}
			wg.Wait()
			assert.EqualValues(t, len(callers), satisfied.Load())
		})
	}
}

// The second release has no queue on a quorum, and takes a free lock again at once.
func TestFleetBusySecondReleaseStarvesNoReader(t *testing.T) {
	redisserver.Long(t)
	onEachDeployment(t, func(t *testing.T, servers []*redisserver.Server) {
		reader, old := startWorker(t, current, servers...), startWorker(t, secondRelease, servers...)
		var sections atomic.Int64
		var writing, stop atomic.Bool
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stop.Store(true)
		for range 2 {
			writers.Go(func() {
				for !stop.Load() && !t.Failed() {
					var fence int64
					assert.NoError(t, old.call("Acquire", "", &fence))
					writing.Store(true)
					sections.Add(1)
					time.Sleep(tick)
					writing.Store(false)
					assert.NoError(t, old.call("Release", fence, nil))
				}
			})
		}
		for range 5 {
			before := sections.Load()
			require.Eventually(t, func() bool { return sections.Load() > before }, timeout, tick)
			fence := reader.acquireBy("AcquireShared", "")
			assert.False(t, writing.Load())
			reader.release(fence)
		}
	})
}

// The order is not checked: an old script has the waiters register again after
// the hold, and passes over one that a busy machine delays by 50 ms.
func TestFleetServesEveryWaiterAfterMinHold(t *testing.T) {
	redisserver.Long(t)
	const hold = 2 * time.Second
	inBothDirections(t, secondRelease, func(t *testing.T, from, to version) {
		for _, methods := range [][]string{{"Acquire", "AcquireShared", "Acquire"}, {"AcquireShared", "Acquire", "AcquireShared"}} {
			t.Run(methods[0]+" first", func(t *testing.T) {
				t.Parallel()
				server := redisserver.Start(t)
				holder, observer := startWorker(t, from, server), startWorker(t, to, server)
				var waiters []*worker
				for _, method := range methods {
					v := current
					if method == "Acquire" {
						v = secondRelease
					}
					waiters = append(waiters, startWorker(t, v, server))
				}
				start := time.Now()
				fence := holder.acquireBy("AcquireWithMinHold", hold)
				var places atomic.Int64
				var wg sync.WaitGroup
				for i, w := range waiters {
					weight := map[version]int64{current: 1, secondRelease: 2}[w.version]
					wg.Go(func() {
						var next int64
						assert.NoError(t, w.call(methods[i], "", &next))
						assert.GreaterOrEqual(t, redisserver.ServerElapsed(start, time.Now()), hold-tick)
						assert.Greater(t, next, fence)
						assert.LessOrEqual(t, places.Add(weight), int64(2))
						time.Sleep(10 * tick)
						places.Add(-weight)
						assert.NoError(t, w.call("Release", next, nil))
					})
					assert.Eventually(t, func() bool { return observer.inspect().Waiters > i }, timeout, tick)
				}
				holder.release(fence)
				wg.Wait()
				assert.False(t, observer.inspect().Held)
			})
		}
	})
}

func TestFleetServesWaiterOfFirstRelease(t *testing.T) {
	redisserver.Long(t)
	for _, method := range []string{"Acquire", "AcquireShared"} {
		t.Run(method, func(t *testing.T) {
			server := redisserver.Start(t)
			holder, old, behind := startWorker(t, current, server), startWorker(t, firstRelease, server), startWorker(t, current, server)
			fence := holder.acquireBy(method, "")
			// The first release cannot list the queue, as enqueue would have it do.
			var oldFence int64
			waitOld := old.send("Acquire", "old", &oldFence)
			holder.await(func(c *assert.CollectT, info redislock.Info) { assert.Equal(c, 1, info.Waiters) })
			grantBehind := behind.enqueue(method, "behind")

			holder.release(fence)
			info := holder.inspect()
			require.Equal(t, "old", info.Metadata, "holder after the release")
			require.NoError(t, waitOld())
			require.Equal(t, info.Fence, oldFence)
			// The old script drops the newer ticket, whose owner then retries.
			old.release(info.Fence)
			assert.Greater(t, grantBehind(), info.Fence)
		})
	}
}
