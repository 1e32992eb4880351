package compat_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// inFormat3 runs test with each release of that format, in both directions and on each
// deployment.
func inFormat3(t *testing.T, test func(t *testing.T, start func(version) *worker, from, to version)) {
	withFormat3Releases(t, func(t *testing.T, from, to version) {
		onEachDeployment(t, func(t *testing.T, servers []*redisserver.Server) {
			test(t, func(v version) *worker { return startWorker(t, v, servers...) }, from, to)
		})
	})
}

func TestFleetSharesReadLocks(t *testing.T) {
	redisserver.Long(t)
	inFormat3(t, func(t *testing.T, start func(version) *worker, from, to version) {
		a, b, writer := start(from), start(to), start(from)
		fenceA, fenceB := a.acquireBy("AcquireShared", ""), b.acquireBy("AcquireShared", "")
		assert.Greater(t, fenceB, fenceA)
		fresh, old := a, b
		if to == current {
			fresh, old = b, a
		}
		assert.Equal(t, 2, fresh.inspect().Holders)
		// An old release counts on one node, which a reader may have yet to reach.
		old.await(func(c *assert.CollectT, info redislock.Info) { assert.Equal(c, 2, info.Holders) })

		granted := writer.enqueue("Acquire", "writer")
		a.release(fenceA)
		assert.True(t, b.inspect().Shared, "a reader is left")
		b.release(fenceB)
		fence := granted()
		assert.Greater(t, fence, fenceB)

		grantB, grantA := b.enqueue("AcquireShared", "b"), a.enqueue("AcquireShared", "a")
		writer.release(fence)
		fenceA, fenceB = grantA(), grantB()
		b.release(fenceB)
		a.release(fenceA)
		writer.release(writer.acquire(""))
	})
}

func TestFleetSharesPermits(t *testing.T) {
	redisserver.Long(t)
	withFormat3Releases(t, func(t *testing.T, from, to version) {
		server := redisserver.Start(t)
		a, b := startWorker(t, from, server), startWorker(t, to, server)
		c, d := startWorker(t, to, server), startWorker(t, from, server)
		fenceA, fenceB := a.acquireBy("AcquireOneOfTwo", ""), b.acquireBy("AcquireOneOfTwo", "")
		grantC, grantD := c.enqueue("AcquireOneOfTwo", "c"), d.enqueue("AcquireOneOfTwo", "d")

		a.release(fenceA)
		info := a.inspect()
		assert.Equal(t, 2, info.Holders)
		assert.Equal(t, []string{"d"}, info.Queue)
		fenceC := grantC()
		assert.Greater(t, fenceC, fenceB)

		b.release(fenceB)
		fenceD := grantD()
		assert.Greater(t, fenceD, fenceC)
		c.release(fenceC)
		d.release(fenceD)
		assert.False(t, a.inspect().Held)
	})
}

// Readers and writers of all versions compete until each has had its share,
// which needs the versions to respect each other's turns. The exact order is not
// checked, since a quorum passes over a waiter that a busy machine delays.
func TestFleetTakesTurns(t *testing.T) {
	redisserver.Long(t)
	const share = 15
	onEachDeployment(t, func(t *testing.T, servers []*redisserver.Server) {
		var readers, writers, satisfied atomic.Int64
		var callers []func()
		deadline := time.Now().Add(4 * timeout)
		for _, v := range append([]version{current}, releasesFrom(thirdRelease)...) {
			for method, holders := range map[string]*atomic.Int64{"Acquire": &writers, "AcquireShared": &readers} {
				w := startWorker(t, v, servers...)
				callers = append(callers, func() {
					for n := 1; int(satisfied.Load()) < len(callers) && !t.Failed() && time.Now().Before(deadline); n++ {
						var fence int64
						assert.NoError(t, w.call(method, "", &fence))
						holders.Add(1)
						if holders == &writers {
							assert.EqualValues(t, 1, writers.Load(), "concurrent writers")
							assert.Zero(t, readers.Load(), "readers beside a writer")
						} else {
							assert.Zero(t, writers.Load(), "writers beside a reader")
						}
						time.Sleep(tick)
						holders.Add(-1)
						assert.NoError(t, w.call("Release", fence, nil))
						if n == share && time.Now().Before(deadline) {
							satisfied.Add(1)
						}
					}
				})
			}
		}
		var wg sync.WaitGroup
		for _, caller := range callers {
			wg.Go(caller)
		}
		wg.Wait()
		assert.EqualValues(t, len(callers), satisfied.Load())
	})
}

func TestFleetSharesTicks(t *testing.T) {
	redisserver.Long(t)
	inFormat3(t, func(t *testing.T, start func(version) *worker, from, to version) {
		a, b := start(from), start(to)
		once := func(w *worker, hour int) (ran bool) {
			require.NoError(t, w.call("Once", time.Date(2020, 1, 1, hour, 0, 0, 0, time.UTC), &ran))
			return ran
		}
		assert.True(t, once(a, 2))
		assert.False(t, once(b, 2), "the same tick")
		assert.False(t, once(b, 1), "an earlier tick")
		assert.True(t, once(b, 3))
		assert.False(t, once(a, 3))
	})
}
