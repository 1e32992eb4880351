package integration_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/wrapped"
)

func TestServerDetectsWrappedClusterClient(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	c := newClusterRig(t)
	ctx := t.Context()
	var requests atomic.Int64
	traced := func(c *redis.ClusterClient) redis.UniversalClient {
		return &wrapped.Universal{UniversalClient: c, Requests: &requests}
	}
	kinds := map[string]func(*redis.ClusterClient) redislock.Client{
		"embedded": func(c *redis.ClusterClient) redislock.Client {
			return wrapped.Cluster{ClusterClient: c, Requests: &requests}
		},
		"as UniversalClient": func(c *redis.ClusterClient) redislock.Client { return traced(c) },
		"twice": func(c *redis.ClusterClient) redislock.Client {
			return wrapped.Universal{UniversalClient: traced(c)}
		},
	}
	for kind, wrap := range kinds {
		c.wrap = wrap
		t.Run(kind, func(t *testing.T) {
			requests.Store(0)
			c.turns(t)
			c.awaitFree(t, "hot")
			for _, s := range c.Nodes()[:3] {
				c.checkHandoff(t, c.nameOn(t, s, kind), c.slowPoller(t), c.slowPoller(t))
			}
			_, err := c.locker(t).TryAcquire(ctx, "a}b", time.Minute)
			require.ErrorIs(t, err, redislock.ErrInvalidName)
			assert.Positive(t, requests.Load(), "requests bypassed the wrapper")
		})
	}
	replicated := c.Nodes()[0]
	for _, s := range c.Nodes()[1:3] {
		for _, replica := range c.Replicas(t, s) {
			replica.Kill()
		}
	}
	for kind, wrap := range kinds {
		c.wrap = wrap
		t.Run(kind+", with replicas", func(t *testing.T) {
			lk := c.locker(t, redislock.WithReplicas(1, 200*time.Millisecond))
			for round := range 5 {
				for _, s := range c.Nodes()[:3] {
					name := c.nameOn(t, s, fmt.Sprint(kind, round))
					lock, err := lk.TryAcquire(ctx, name, time.Minute)
					if s == replicated {
						require.NoError(t, err, "this primary has a replica")
						require.NoError(t, lock.Release(ctx))
						continue
					}
					require.ErrorIs(t, err, redislock.ErrNotReplicated, "this primary has no replica")
					assert.Empty(t, c.value(name))
				}
			}
		})
	}
}
