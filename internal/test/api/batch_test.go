package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2/server"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
	"github.com/redislock/redislock/internal/transport"
)

// saturate uses all of lk's round-trip slots for one RTT, so that the next
// requests are batched.
func (r *fakeRedis) saturate(lk *redislock.Locker) {
	for i := range transport.Trips {
		go func() {
			_, err := lk.TryAcquire(r.T.Context(), fmt.Sprint("occupied", i), time.Minute)
			assert.NoError(r.T, err)
		}()
	}
	synctest.Wait()
}

func TestErrorInBatchFailsOneRequest(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		_, err := r.Lpush("lock:3", "not a string")
		require.NoError(t, err)
		r.WarmUpWithLatency()
		h := r.RecordTrips()
		r.saturate(lk)
		fakeredis.Concurrently(10, func(i int) {
			_, err := lk.TryAcquire(t.Context(), fmt.Sprint(i), time.Minute)
			if i == 3 {
				assert.ErrorContains(t, err, "WRONGTYPE")
			} else {
				assert.NoError(t, err)
			}
		})
		require.Contains(t, h.Sizes(), 10)
	})
}

func TestBatchResendsOnlyUnknownScripts(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		var locks []*redislock.Lock
		for i := range 3 {
			lock, err := lk.Acquire(t.Context(), fmt.Sprint("held", i), time.Minute)
			require.NoError(t, err)
			locks = append(locks, lock)
		}
		r.WarmUpWithLatency()
		r.saturate(lk)
		require.NoError(t, r.Admin.ScriptFlush(t.Context()).Err())
		require.NoError(t, r.Admin.ScriptLoad(t.Context(), fakeredis.Scripts["acquire"].Source()).Err())
		h := r.RecordTrips()
		fakeredis.Concurrently(6, func(i int) {
			start := time.Now()
			if i%2 == 0 {
				assert.NoError(t, locks[i/2].Extend(t.Context(), time.Hour))
				return
			}
			_, err := lk.TryAcquire(t.Context(), fmt.Sprint(i), time.Minute)
			assert.NoError(t, err)
			assert.LessOrEqual(t, time.Since(start), 2*fakeredis.RTT, "should wait only for its own batch and the previous one")
		})
		require.Equal(t, []int{6, 3}, h.Sizes())
		require.Equal(t, map[string]int{fakeredis.Scripts["extend"].Source(): 3}, h.Sources)
	})
}

func TestClientDoesNotRetryBatch(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		const n = 10
		var locks [n]*redislock.Lock
		for i := range locks {
			var err error
			locks[i], err = lk.Acquire(t.Context(), fmt.Sprint(i), time.Minute)
			require.NoError(t, err)
		}
		r.WarmUpWithLatency()
		r.saturate(lk)
		h := r.RecordTrips()
		r.Net.Fail(opRelease, memnet.CutReply, 1)
		before := r.Requests(opRelease)
		fakeredis.Concurrently(n, func(i int) { assert.NoError(t, locks[i].Release(t.Context())) })
		require.Equal(t, n, h.Sizes()[0])
		require.Equal(t, 2*n, r.Requests(opRelease)-before, "each release should be retried exactly once")
		for i := range locks {
			require.False(t, r.Exists(fmt.Sprint("lock:", i)))
		}
	})
}

func TestRefusedConnectionFailsOnlyItsBatch(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.AddLatency()
		r.Net.Down()
		fakeredis.Concurrently(10, func(i int) {
			_, err := lk.TryAcquire(t.Context(), fmt.Sprint(i), time.Minute)
			var refused *net.OpError
			assert.True(t, errors.As(err, &refused) || errors.Is(err, memnet.ErrRefused), "%v", err)
		})
		r.Net.Up()
		_, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
	})
}

func TestCancelWhileScriptIsResent(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		_, _ = lk.Inspect(t.Context(), "x")
		r.WarmUpWithLatency()
		for i := range 20 {
			require.NoError(t, r.Admin.ScriptFlush(t.Context()).Err())
			ctx, cancel := sibling.WithTimeout(t.Context(), fakeredis.RTT+fakeredis.RTT/2)
			_, err := lk.TryAcquire(ctx, fmt.Sprint(i), time.Minute)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			cancel()
			time.Sleep(time.Second)
		}
	})
}

func TestNullReplyTriggersCleanup(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.Server().SetPreHook(func(peer *server.Peer, cmd string, args ...string) bool {
			if fakeredis.ScriptName(cmd, args) == opAcquire {
				peer.WriteNull()
				return true
			}
			return r.PreHook(peer, cmd, args...)
		})
		_, err := r.locker().TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorContains(t, err, "unexpected script reply")
		synctest.Wait()
		require.Positive(t, r.Requests(opRelease), "the acquisition should be cleaned up")
	})
}

func TestBatchKeepsRepliesReceivedBeforeDisconnect(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.AddLatency()
		h := r.RecordTrips()
		r.saturate(lk)
		const n, fatal = 10, 6
		var mu sync.Mutex
		requests := 0
		r.FailWith(func(string) string {
			mu.Lock()
			requests++
			lost := requests == transport.Trips+fatal
			mu.Unlock()
			if lost {
				time.Sleep(fakeredis.RTT) // let the earlier replies arrive
				r.Net.Cut()
			}
			return ""
		})
		fakeredis.Concurrently(n, func(i int) {
			_, err := lk.TryAcquire(t.Context(), fmt.Sprint(i), time.Minute)
			assert.NoError(t, err)
		})
		require.Contains(t, h.Sizes(), n)
		// The client may send more: a batch of retries can meet another connection that was cut.
		const again = n - (fatal - 1)
		require.Equal(t, transport.Trips+n+again, r.Requests(opAcquire), "only unanswered requests should be resent")
	})
}
