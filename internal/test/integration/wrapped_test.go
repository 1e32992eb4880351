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
	"github.com/redislock/redislock/internal/test/clienthook"
	"github.com/redislock/redislock/internal/test/wrapped"
)

func TestServerDetectsWrappedClusterClient(t *testing.T) {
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
			for _, s := range c.Nodes()[:3] {
				requirePush(t, c.nameOn(t, s, kind), c.slowPoller(t), c.slowPoller(t))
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
			patient, hasty := c.locker(t, redislock.WithReplicas(1, patience)), c.locker(t, redislock.WithReplicas(1, 10*time.Millisecond))
			for round := range 3 {
				for _, s := range c.Nodes()[:3] {
					name := c.nameOn(t, s, fmt.Sprint(kind, round))
					if s == replicated {
						releaseEach(t, hold(t, patient, name, time.Hour))
						continue
					}
					_, err := hasty.TryAcquire(ctx, name, time.Hour)
					require.ErrorIs(t, err, redislock.ErrNotReplicated, "this primary has no replica")
					c.awaitFree(t, name)
				}
			}
		})
	}
}

// A hook on the cluster client also sees the requests that WithReplicas sends.
func TestServerClusterKeyRewritingHook(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	ctx := t.Context()
	c.wrap = func(client *redis.ClusterClient) redislock.Client {
		client.AddHook(clienthook.PrefixKeys("t:"))
		return client
	}
	for kind, opts := range map[string][]redislock.Option{
		"plain":        nil,
		"WithReplicas": {redislock.WithReplicas(1, patience)},
	} {
		one, two := c.locker(t, opts...), c.locker(t, opts...)
		for i := range 5 {
			name := fmt.Sprintf("{%s%d}job", kind, i)
			c.Primary(t, keyOf(name)).Do(t, "SCRIPT", "FLUSH")
			lock, err := one.TryAcquire(ctx, name, time.Minute)
			require.NoError(t, err)
			_, err = two.TryAcquire(ctx, name, time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			assert.Equal(t, lock.Token(), c.Primary(t, keyOf(name)).Do(t, "GET", "t:"+keyOf(name)))
			assert.Empty(t, c.value(name))
			require.NoError(t, lock.Release(ctx))
			assert.Zero(t, c.direct.Exists(ctx, "t:"+keyOf(name)).Val())
		}
	}
}
