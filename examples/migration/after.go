package main

import (
	"context"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// newLocker returns a Locker that uses the same keys as the other libraries, so
// that old and new processes exclude each other.
func newLocker(client *redis.Client) *redislock.Locker {
	return redislock.New(client, redislock.WithPrefix("account:"))
}

// payWithLock is the code after the migration. WithLock renews the lease and
// cancels ctx if the lock is lost.
func payWithLock(ctx context.Context, locker *redislock.Locker, account string, pay func(ctx context.Context) error) error {
	return locker.WithLock(ctx, account, ttl, func(ctx context.Context, _ *redislock.Lock) error {
		return pay(ctx)
	})
}
