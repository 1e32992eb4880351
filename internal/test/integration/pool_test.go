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
	"github.com/redislock/redislock/internal/test/clienthook"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// These tests need the real clock: go-redis reuses the timers with which it
// waits for a connection, and synctest forbids that across tests.

// occupy fills the client's pool with blocking commands and returns a function
// that unblocks them.
func (r *rig) occupy(t *testing.T, client *redis.Client, connections int) (free func()) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{}, connections)
	for i := range connections {
		go func() {
			client.BLPop(ctx, time.Minute, fmt.Sprint("list", i))
			done <- struct{}{}
		}()
	}
	require.Eventually(t, func() bool { return r.blocked(t) == connections }, soon, tick)
	return func() {
		cancel()
		for i := range connections {
			r.direct.RPush(context.Background(), fmt.Sprint("list", i), "x")
			<-done
		}
		for i := range connections {
			r.direct.Del(context.Background(), fmt.Sprint("list", i))
		}
	}
}

// When the pool is exhausted, the error says that nothing was sent.
func TestServerPoolExhaustionIsReported(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const connections, ttl = 3, time.Second
	const busy = "all 3 connections of the client are in use"
	r := newRig(t)
	client := r.server.Client(t, func(o *redis.Options) { o.PoolSize = connections })
	lk := r.lockerWith(client)
	held := hold(t, lk, "held", renewedTTL, redislock.WithWatchdog())
	waited := hold(t, r.locker(t), "waited", time.Minute)
	free := r.occupy(t, client, connections)

	await(t, held.Done(), "loss of the lock")
	require.ErrorIs(t, held.Err(), redislock.ErrLost)
	require.Regexp(t, "nothing was sent to Redis within .*: "+busy, held.Err().Error())
	require.NotContains(t, held.Err().Error(), "no reply")
	require.Eventually(t, func() bool { return len(r.log.matching(busy)) > 0 }, soon, tick, "pool exhaustion was not logged")

	for op, call := range map[string]func(context.Context) error{
		"acquire": func(ctx context.Context) error { _, err := lk.TryAcquire(ctx, "a", ttl); return err },
		"inspect": func(ctx context.Context) error { _, err := lk.Inspect(ctx, "a"); return err },
		"resume": func(ctx context.Context) error {
			_, err := lk.Resume(ctx, "waited", waited.Token(), ttl)
			return err
		},
	} {
		err := call(t.Context())
		require.ErrorContains(t, err, busy, op)
		require.ErrorContains(t, err, "nothing was sent to Redis within", op)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired, op)
	}
	assert.Empty(t, r.value(t, "a"))
	free()
	releaseEach(t, hold(t, lk, "a", time.Minute), waited)
}

// If a hook reads the arguments, the Locker cannot tell whether they were sent.
func TestServerPoolExhaustionWithHook(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	client := r.server.Client(t, func(o *redis.Options) { o.PoolSize = 2 })
	client.AddHook(clienthook.Before(func(cmds ...redis.Cmder) { _, _ = cmds[0].String(), cmds[0].Args() }))
	lk := r.lockerWith(client)
	free := r.occupy(t, client, 2)
	defer free()
	_, err := lk.TryAcquire(t.Context(), "a", time.Second)
	require.ErrorContains(t, err, "no reply from Redis within 1s: all 2 connections of the client are in use")
}
