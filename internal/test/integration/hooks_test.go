package integration_test

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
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

func TestServerKeyRewritingHook(t *testing.T) {
	t.Parallel()
	r := newReplicaRig(t, 1)
	ctx := t.Context()
	for kind, opts := range map[string][]redislock.Option{
		"one server":   nil,
		"WithReplicas": {redislock.WithReplicas(1, soon)},
	} {
		t.Run(kind, func(t *testing.T) {
			locker := func() *redislock.Locker {
				client := r.server.Client(t)
				client.AddHook(prefixHook{})
				return r.lockerWith(client, opts...)
			}
			one, two := locker(), locker()
			for round := range 5 {
				name := fmt.Sprint(kind, round)
				require.NoError(t, r.direct.ScriptFlush(ctx).Err())
				lock, err := one.TryAcquire(ctx, name, time.Minute)
				require.NoError(t, err)
				require.NoError(t, r.direct.ScriptFlush(ctx).Err())
				_, err = two.TryAcquire(ctx, name, time.Minute)
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
				assert.Equal(t, lock.Token(), r.direct.Get(ctx, "t:"+keyOf(name)).Val())
				require.NoError(t, r.direct.ScriptFlush(ctx).Err())
				require.NoError(t, lock.Release(ctx))
				assert.Zero(t, r.direct.Exists(ctx, "t:"+keyOf(name)).Val())
			}
			for _, key := range r.direct.Keys(ctx, "*lock:"+kind+"*").Val() {
				assert.Equal(t, 1, strings.Count(key, "t:lock:")+strings.Count(key, "t:{lock:"), key)
				assert.NotContains(t, key, "t:t:")
			}
		})
	}
}

func TestServerKeyRewritingHookPreservesPush(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	locker := func() *redislock.Locker {
		client := r.relay.Client(t)
		client.AddHook(prefixHook{})
		return r.lockerWith(client)
	}
	one, two := locker(), locker()
	for round := range 5 {
		name := fmt.Sprint("job ", round)
		queued := func() bool { return r.direct.ZCard(ctx, "t:"+queueOf(name)).Val() == 1 }
		lock := hold(t, one, name, time.Minute)
		wait := goCall(func() (*redislock.Lock, error) { return two.Acquire(ctx, name, time.Minute) })
		require.True(t, eventually(soon, queued), "no ticket is queued")
		before := r.relay.Requests(redisserver.ArgContains("t:" + keyOf(name)))
		require.NoError(t, lock.Release(ctx))
		next, err := wait(t)
		require.NoError(t, err)
		assert.Equal(t, before+1, r.relay.Requests(redisserver.ArgContains("t:"+keyOf(name))), "the release should be the only request")
		assert.Equal(t, next.Token(), r.direct.Get(ctx, "t:"+keyOf(name)).Val())
		require.NoError(t, next.Release(ctx))
	}
	assert.Empty(t, r.log.matching())
}

// A hook on the cluster client also sees the requests that WithReplicas sends.
func TestServerClusterKeyRewritingHook(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	c := newClusterRig(t)
	ctx := t.Context()
	c.wrap = func(client *redis.ClusterClient) redislock.Client {
		client.AddHook(prefixHook{})
		return client
	}
	for kind, opts := range map[string][]redislock.Option{
		"plain":        nil,
		"WithReplicas": {redislock.WithReplicas(1, soon)},
	} {
		one, two := c.locker(t, opts...), c.locker(t, opts...)
		for i := range 10 {
			name := fmt.Sprintf("{%s%d}job", kind, i)
			lock, err := one.TryAcquire(ctx, name, time.Minute)
			require.NoError(t, err)
			_, err = two.TryAcquire(ctx, name, time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			assert.Equal(t, lock.Token(), c.direct.Get(ctx, "t:"+keyOf(name)).Val())
			assert.Empty(t, c.value(name))
			require.NoError(t, lock.Release(ctx))
			assert.Zero(t, c.direct.Exists(ctx, "t:"+keyOf(name)).Val())
		}
	}
}
