package docs

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// These tests check the advice in docs/operations.md.

func TestAcquireSucceedsOnlyOncePingDoes(t *testing.T) {
	client, server := startRedis(t)
	locker := redislock.New(client)
	server.SetError("LOADING Redis is loading the dataset in memory")
	require.Error(t, client.Ping(t.Context()).Err())
	_, err := locker.Acquire(t.Context(), "order:42", time.Minute)
	require.ErrorContains(t, err, "LOADING")
	require.NotErrorIs(t, err, redislock.ErrNotAcquired)

	server.SetError("")
	require.NoError(t, client.Ping(t.Context()).Err())
	lock, err := locker.Acquire(t.Context(), "order:42", time.Minute)
	require.NoError(t, err)
	require.NoError(t, lock.Release(t.Context()))
}

// isOutage reports whether err is neither a server's reply, a sentinel nor a
// context error.
func isOutage(err error) bool {
	var reply redis.Error
	if err == nil || errors.As(err, &reply) {
		return false
	}
	for _, known := range []error{
		redislock.ErrNotAcquired, redislock.ErrNotHeld, redislock.ErrReleased, redislock.ErrNotReplicated,
		redislock.ErrInvalidTTL, redislock.ErrInvalidName, redislock.ErrInvalidMetadata, redislock.ErrDeadlock,
		context.Canceled, context.DeadlineExceeded,
	} {
		if errors.Is(err, known) {
			return false
		}
	}
	return true
}

func TestOutageDiffersFromOtherErrors(t *testing.T) {
	redisserver.SkipIfShort(t)
	client, server := startRedis(t)
	locker := redislock.New(client)
	try := func(ctx context.Context, ttl time.Duration) error {
		_, err := locker.TryAcquire(ctx, "order:42", ttl)
		return err
	}
	require.NoError(t, try(t.Context(), time.Minute))
	require.False(t, isOutage(nil))
	require.False(t, isOutage(try(t.Context(), time.Minute)), "the lock is taken")
	require.False(t, isOutage(try(t.Context(), time.Nanosecond)), "invalid TTL")
	_, err := locker.Resume(t.Context(), "order:42", "no token", time.Minute)
	require.False(t, isOutage(err), "another token: %v", err)
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	require.False(t, isOutage(try(ended, time.Minute)), "canceled context")
	server.SetError("NOPERM this user has no permissions")
	require.False(t, isOutage(try(t.Context(), time.Minute)), "server error")
	server.SetError("")
	server.Close()
	err = try(t.Context(), time.Minute)
	require.True(t, isOutage(err), "%v", err)
}

// isFailure reports whether a circuit breaker should count err.
func isFailure(err error) bool {
	return err != nil && !errors.Is(err, redis.Nil) && !redis.HasErrorPrefix(err, "NOSCRIPT")
}

// tenant is a context key.
type tenant struct{}

// A countingHook counts script calls by their outcome and context.
type countingHook struct{ errors, failures, scripts, withTenant atomic.Int32 }

func (*countingHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (c *countingHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (c *countingHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		err := next(ctx, cmd)
		if !strings.HasPrefix(cmd.Name(), "eval") {
			return err
		}
		c.scripts.Add(1)
		if ctx.Value(tenant{}) != nil {
			c.withTenant.Add(1)
		}
		if err != nil {
			c.errors.Add(1)
		}
		if isFailure(err) {
			c.failures.Add(1)
		}
		return err
	}
}

func TestHookSeesNoScriptOncePerScript(t *testing.T) {
	client, _ := startRedis(t)
	var hook countingHook
	client.AddHook(&hook)
	for range 2 {
		lock, err := redislock.New(client).Acquire(t.Context(), "order:42", time.Minute)
		require.NoError(t, err)
		require.NoError(t, lock.Release(t.Context()))
	}
	require.EqualValues(t, 2, hook.errors.Load(), "once for each of the two scripts")
	require.Zero(t, hook.failures.Load())
}

func TestRequestsCarryContextValuesExceptRenewals(t *testing.T) {
	client, _ := startRedis(t)
	var hook countingHook
	client.AddHook(&hook)
	ctx := context.WithValue(t.Context(), tenant{}, "blue")
	locker := redislock.New(client)
	lock, err := locker.Acquire(ctx, "order:42", time.Minute)
	require.NoError(t, err)
	require.NoError(t, lock.Extend(ctx, time.Minute))
	require.NoError(t, lock.Release(ctx))
	require.NotZero(t, hook.scripts.Load())
	require.Equal(t, hook.scripts.Load(), hook.withTenant.Load())

	renewed := func() bool { return hook.scripts.Load() > hook.withTenant.Load() }
	// On a busy machine, a lock may be lost before its first renewal.
	for try := 0; try < 30 && !renewed(); try++ {
		lock, err = locker.Acquire(ctx, "order:42", 300*time.Millisecond, redislock.WithWatchdog())
		require.NoError(t, err)
		require.Eventually(t, func() bool { return renewed() || lock.Err() != nil }, 10*time.Second, time.Millisecond)
		_ = lock.Release(ctx)
	}
	require.True(t, renewed())
}
