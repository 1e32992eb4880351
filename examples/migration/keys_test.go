package main

import (
	"context"
	"testing"
	"time"

	bsm "github.com/bsm/redislock"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// docs/migration.md quotes the three ways to lock account 7.

func lockBefore(ctx context.Context, client *redis.Client) (*bsm.Lock, error) {
	// Before: the key is account:7.
	lock, err := bsm.New(client).Obtain(ctx, "account:7", time.Minute, nil)
	return lock, err
}

func lockAnotherKey(ctx context.Context, client *redis.Client) (*redislock.Lock, error) {
	// Wrong: the key is lock:account:7.
	locker := redislock.New(client)
	lock, err := locker.TryAcquire(ctx, "account:7", time.Minute)
	return lock, err
}

func lockSameKey(ctx context.Context, client *redis.Client) (*redislock.Lock, error) {
	// After: the key is account:7.
	locker := redislock.New(client, redislock.WithPrefix("account:"))
	lock, err := locker.TryAcquire(ctx, "7", time.Minute)
	return lock, err
}

func TestOnlyTheSameKeyExcludesOldProcesses(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, client *redis.Client) {
		_, err := lockBefore(t.Context(), client)
		require.NoError(t, err)

		second, err := lockAnotherKey(t.Context(), client)
		require.NoError(t, err, "the default prefix makes it another lock")
		require.Equal(t, "lock:account:7", second.Key())

		_, err = lockSameKey(t.Context(), client)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
}
