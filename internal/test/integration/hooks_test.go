package integration_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// prefixHook rewrites script keys in place.
type prefixHook struct{}

func (prefixHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (prefixHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		addPrefix(cmd)
		return next(ctx, cmd)
	}
}

func (prefixHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		for _, cmd := range cmds {
			addPrefix(cmd)
		}
		return next(ctx, cmds)
	}
}

func addPrefix(cmd redis.Cmder) {
	if name := cmd.Name(); name != "eval" && name != "evalsha" {
		return
	}
	args := cmd.Args()
	for i := 3; i < 3+args[2].(int); i++ {
		args[i] = "t:" + args[i].(string)
	}
}

// A hook on the cluster client also sees the requests that WithReplicas sends.
func TestServerClusterKeyRewritingHook(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	ctx := t.Context()
	c.wrap = func(client *redis.ClusterClient) redislock.Client {
		client.AddHook(prefixHook{})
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
