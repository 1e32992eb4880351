package api

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/redlock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

func TestQuorumDoesNotWaitForSilentNode(t *testing.T) {
	for silent := range 3 {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			q.nodes[silent].Net.Stall()
			var lock *redislock.Lock
			var err error
			require.Zero(t, fakeredis.Elapsed(func() {
				lock, err = q.TryAcquire(t.Context(), "a", time.Minute)
				require.NoError(t, err)
				_, err = q.locker(redislock.WithPrefix("lock:")).TryAcquire(t.Context(), "a", time.Minute)
			})-redlock.IdentifyLimit, "only NewQuorum waits")
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			require.Zero(t, fakeredis.Elapsed(func() {
				require.NoError(t, lock.Extend(t.Context(), time.Minute))
				_, err = lock.TTL(t.Context())
				require.NoError(t, err)
				require.NoError(t, lock.Release(t.Context()))
			}))
			q.nodes[silent].Net.Unstall()
			time.Sleep(cleanupWindow)
			q.requireFree("a")
		})
	}
}

func TestQuorumErrorNamesFailedNodes(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.nodes[1].Net.Down()
		q.nodes[2].Net.Stall()
		_, err := q.TryAcquire(t.Context(), "a", time.Minute)
		requireNoQuorum(t, err, 1, 2)
		require.ErrorContains(t, err, "no quorum (2 of 3 needed)")
		require.ErrorContains(t, err, "connection refused")
		require.ErrorContains(t, err, "nothing was sent to Redis within")
		fakeredis.RequireNotContextError(t, err)
		q.nodes[2].Net.Unstall()
	})
}

func TestQuorumReturnsServerErrors(t *testing.T) {
	const wrongType = "WRONGTYPE Operation against a key holding the wrong kind of value"
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		_, err := q.nodes[0].Lpush("lock:a", "x")
		require.NoError(t, err)
		lock := q.acquire("a", time.Minute)
		require.NoError(t, lock.Extend(t.Context(), time.Minute), "a failing node counts as missing")
		require.NoError(t, lock.Release(t.Context()))
		_, err = q.nodes[1].Lpush("lock:a", "x")
		require.NoError(t, err)
		for name, acquire := range acquirers {
			_, err = acquire(q.Locker, t.Context(), "a", time.Minute)
			var reply redis.Error
			require.ErrorAs(t, err, &reply, name)
			require.ErrorContains(t, err, wrongType)
			requireFailure(t, err, opAcquire, "lock:a")
			require.False(t, failure.IsTransient(err))
		}
		time.Sleep(cleanupWindow) // a vote can arrive after the decision
		require.Empty(t, q.nodes[2].Value("lock:a"))
	})
}

// The first attempt and its handback leave less time than the healthy node
// needs. Another attempt would name that node as failed.
func TestQuorumFailedTryBlamesNoHealthyNode(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.nodes[0].Net.Fail(opAcquire, memnet.LoseReply, 1000)
		q.nodes[1].Net.SetLatency(func() time.Duration { return 12 * time.Millisecond })
		q.nodes[2].Net.Down()
		for i := range 20 { // the backoff is random
			ctx, cancel := t.Context(), func() {}
			if i%2 == 0 {
				ctx, cancel = sibling.WithTimeout(ctx, 80*time.Millisecond)
			}
			_, err := q.TryAcquire(ctx, fmt.Sprint(i), time.Minute)
			requireNoQuorum(t, err, 0, 2)
			cancel()
			synctest.Wait()
		}
		q.nodes[2].Net.Up()
	})
}

// A dead node costs only a few probes, and is used again once it is back.
func TestQuorumSilentNodeCostsLittle(t *testing.T) {
	redisserver.SkipIfShort(t)
	for name, c := range map[string]struct{ begin, end func(*fakeredis.Network) }{
		"silent": {(*fakeredis.Network).Stall, (*fakeredis.Network).Unstall},
		"down":   {(*fakeredis.Network).Down, (*fakeredis.Network).Up},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				c.begin(q.nodes[2].Net)
				for range 500 {
					lock, err := q.TryAcquire(t.Context(), "a", 5*time.Second)
					require.NoError(t, err)
					require.NoError(t, lock.Release(t.Context()))
					time.Sleep(40 * time.Millisecond)
				}
				require.Less(t, len(fakeredis.LibraryGoroutines()), 200)
				c.end(q.nodes[2].Net)
				time.Sleep(time.Second + shortTimeout) // after many failed dials, a pool retries once a second
				lock := q.acquire("b", time.Minute)
				q.requireOn("b", lock.Token(), 0, 1, 2)
				require.NoError(t, lock.Release(t.Context()))
				fakeredis.RequireNoGoroutines(t)
				q.requireFree("a")
			})
		})
	}
}

func TestQuorumLeavesNoGoroutine(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.nodes[2].Net.Stall()
		lock := q.acquire("a", 3*time.Second, redislock.WithWatchdog())
		time.Sleep(10 * time.Second)
		require.NoError(t, lock.Release(t.Context()))
		q.nodes[1].Net.Stall()
		_, err := q.TryAcquire(t.Context(), "a", time.Second)
		require.Error(t, err)
		q.nodes[1].Net.Unstall()
		q.nodes[2].Net.Unstall()
		fakeredis.RequireNoGoroutines(t)
		q.requireFree("a")
	})
}
