package compat_test

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

type exchange func(t *testing.T, from, to version)

// inBothDirections runs test with old and the working tree in each of the two
// roles.
func inBothDirections(t *testing.T, old version, test exchange) {
	t.Run(string(old)+" to current", func(t *testing.T) { test(t, old, current) })
	t.Run("current to "+string(old), func(t *testing.T) { test(t, current, old) })
}

// withEachRelease runs test in both directions with every release that can run
// beside the working tree.
func withEachRelease(t *testing.T, test exchange) {
	inBothDirections(t, secondRelease, test)
	withFormat3Releases(t, test)
}

func withFormat3Releases(t *testing.T, test exchange) {
	for _, old := range releasesFrom(thirdRelease) {
		inBothDirections(t, old, test)
	}
}

func onEachDeployment(t *testing.T, test func(t *testing.T, servers []*redisserver.Server)) {
	t.Run("single", func(t *testing.T) { test(t, redisserver.StartMany(t, 1)) })
	t.Run("quorum", func(t *testing.T) { test(t, redisserver.StartMany(t, 3)) })
}

func TestFleetExclusion(t *testing.T) {
	redisserver.Long(t)
	withEachRelease(t, func(t *testing.T, from, to version) {
		onEachDeployment(t, func(t *testing.T, servers []*redisserver.Server) {
			holder, other := startWorker(t, from, servers...), startWorker(t, to, servers...)
			fence := holder.acquire("first holder")

			require.ErrorContains(t, other.call("TryAcquire", "", nil), `held by "first holder"`)
			info := other.inspect()
			assert.True(t, info.Held)
			assert.Equal(t, "first holder", info.Metadata)

			holder.release(fence)
			assert.Greater(t, other.acquire(""), fence)
		})
	})
}

func TestFleetServesWaitersInOrder(t *testing.T) {
	redisserver.Long(t)
	withEachRelease(t, func(t *testing.T, from, to version) {
		server := redisserver.Start(t)
		holder := startWorker(t, from, server)
		fence := holder.acquire("")

		var (
			waiters []*worker
			names   []string
			granted []func() int64
		)
		for i, v := range []version{to, from, from, to, to, from} {
			waiters = append(waiters, startWorker(t, v, server))
			names = append(names, fmt.Sprint("waiter ", i))
			granted = append(granted, waiters[i].enqueue("Acquire", names[i]))
		}

		for i, next := range waiters {
			require.Equal(t, names[i:], holder.inspect().Queue)
			holder.release(fence)
			info := holder.inspect()
			require.Equal(t, names[i], info.Metadata, "holder after the release")
			require.Greater(t, info.Fence, fence)
			holder, fence = next, granted[i]()
			require.Equal(t, info.Fence, fence)
		}
		holder.release(fence)
		assert.False(t, holder.inspect().Held)
	})
}

func TestFleetHandsOffByPush(t *testing.T) {
	redisserver.Long(t)
	withEachRelease(t, func(t *testing.T, from, to version) {
		server := redisserver.Start(t)
		holder, waiter := startWorker(t, from, server), startWorker(t, to, server)

		// The waiter's fallback poll can overtake a push, but only rarely.
		const rounds = 20
		via := map[string]int{}
		for range rounds {
			fence := holder.acquire("")
			granted := waiter.enqueue("Acquire", "")
			holder.release(fence)
			fence = granted()
			via[waiter.via(fence)]++
			waiter.release(fence)
		}
		assert.Greater(t, via["push"], rounds/2, "grants: %v", via)
	})
}

// Fencing tokens follow the server's clock, so they would grow even if the two
// versions kept separate records. Moving the record ahead of the clock shows
// that they share it.
func TestFleetSharesFenceRecord(t *testing.T) {
	redisserver.Long(t)
	withEachRelease(t, func(t *testing.T, from, to version) {
		server := redisserver.Start(t)
		a, b := startWorker(t, from, server), startWorker(t, to, server)
		a.release(a.acquire(""))
		keys := server.Do(t, "KEYS", "*").([]any)
		require.Len(t, keys, 1, "only the fence record outlives a lock")
		last := server.Do(t, "INCRBY", keys[0], time.Hour.Microseconds()).(int64)

		require.Equal(t, last+1, b.acquire(""))
		granted := a.enqueue("Acquire", "")
		b.release(last + 1)
		require.Equal(t, last+2, granted())
		a.release(last + 2)
		require.Equal(t, last+3, a.acquire(""))
	})
}

func TestFleetUnderContention(t *testing.T) {
	redisserver.Long(t)
	onEachDeployment(t, contend)
	t.Run("quorum with a node down", func(t *testing.T) {
		servers := redisserver.StartMany(t, 5)
		servers[0].Kill()
		contend(t, servers)
	})
}

// contend runs critical sections in processes of several versions, checking
// exclusion and fencing tokens. All of them keep competing until each has had
// its share, so that starving one version fails the test.
func contend(t *testing.T, servers []*redisserver.Server) {
	const share = 20
	var workers []*worker
	versions := append([]version{current, current, current}, releasesFrom(secondRelease)...)
	for _, v := range versions {
		workers = append(workers, startWorker(t, v, servers...))
	}

	var (
		holders, lastFence atomic.Int64
		mu                 sync.Mutex
		sections           = make([]int, len(workers))
	)
	section := func(i int) (done bool) {
		var fence int64
		if !assert.NoError(t, workers[i].call("Acquire", "", &fence)) {
			return true
		}
		assert.EqualValues(t, 1, holders.Add(1), "concurrent holders")
		assert.Greater(t, fence, lastFence.Swap(fence))
		time.Sleep(tick) // give a second holder time to show up
		holders.Add(-1)
		assert.NoError(t, workers[i].call("Release", fence, nil))

		mu.Lock()
		defer mu.Unlock()
		sections[i]++
		return slices.Min(sections) >= share
	}

	deadline := time.Now().Add(2 * timeout)
	var wg sync.WaitGroup
	// Two callers per process also exercise handoffs within a process.
	for caller := range 2 * len(workers) {
		wg.Go(func() {
			for !section(caller/2) && !t.Failed() && time.Now().Before(deadline) {
				// The second release polls a quorum and would starve its own peers.
				if len(servers) > 1 && versions[caller/2] == secondRelease {
					time.Sleep(10 * tick)
				}
			}
		})
	}
	wg.Wait()
	assert.GreaterOrEqual(t, slices.Min(sections), share, "sections per process: %v", sections)
}
