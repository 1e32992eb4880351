package api

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// hiddenClient is embedded by a wrapper that hides the client's options.
type hiddenClient interface{ redislock.Client }

// A pool of 10 is the default on one processor. It carries 33 round trips a second
// to this server, so the 100 requests a second fit only in batches.
func TestSteadyCallsBuildNoBacklogAtDistantServer(t *testing.T) {
	t.Run("client", func(t *testing.T) {
		testNoBacklog(t, 6*slowRTT, func(c *redis.Client) redislock.Client { return c })
	})
	t.Run("wrapper", func(t *testing.T) {
		testNoBacklog(t, 8*slowRTT, func(c *redis.Client) redislock.Client { return struct{ hiddenClient }{c} })
	})
}

func testNoBacklog(t *testing.T, limit time.Duration, wrap func(*redis.Client) redislock.Client) {
	const interval, span = 20 * time.Millisecond, 12 * time.Second
	fakeredis.AllowPoolWaits(t)
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.lockerOn(wrap(r.Connect(func(o *redis.Options) { o.PoolSize = 10 })))
		require.NoError(t, lk.WithLock(t.Context(), "a", time.Minute, doNothing)) // loads the scripts
		r.SetRTT(slowRTT)

		var calls sync.WaitGroup
		calls.Go(func() {
			assert.NoError(t, lk.WithLock(t.Context(), "renewed", 5*time.Second, func(context.Context, *redislock.Lock) error {
				time.Sleep(span)
				return nil
			}))
		})
		took := make([]time.Duration, span/interval)
		for i := range took {
			time.Sleep(interval)
			calls.Go(func() {
				took[i] = fakeredis.Elapsed(func() {
					assert.NoError(t, lk.WithLock(t.Context(), fmt.Sprint(i), time.Minute, doNothing))
				})
			})
		}
		calls.Wait()
		require.Less(t, slices.Max(took[len(took)/2:]), limit, "once the connections are open")
		require.Empty(t, r.Logged("WARN"))
	})
}
