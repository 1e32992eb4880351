package main

import (
	"context"
	"fmt"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/redislock/redislock"
)

// openLocker connects to Redis. With -unsafe there is nothing to connect to, and
// it returns a nil Locker.
func openLocker(ctx context.Context, c config) (*redislock.Locker, func(), error) {
	if c.unsafe {
		return nil, func() {}, nil
	}
	addr, stop, err := redisAddr(c.redisAddr)
	if err != nil {
		return nil, nil, err
	}
	logging.Disable() // go-redis logs would clutter the timeline
	client := redis.NewClient(&redis.Options{Addr: addr})
	closeAll := func() { client.Close(); stop() }
	if err := ping(ctx, client); err != nil {
		closeAll()
		return nil, nil, fmt.Errorf("no Redis at %s: %w", addr, err)
	}
	return newLocker(client), closeAll, nil
}

// newLocker returns a Locker with the demo's own prefix. Each order leaves a
// fence record in Redis, so the retention is short.
func newLocker(client redislock.Client) *redislock.Locker {
	return redislock.New(client,
		redislock.WithPrefix("orders-demo:lock:"),
		redislock.WithFenceRetention(time.Minute))
}

// redisAddr returns the given address or, if it is empty, starts an embedded
// Redis.
func redisAddr(given string) (addr string, stop func(), err error) {
	if given != "" {
		return given, func() {}, nil
	}
	m := miniredis.NewMiniRedis()
	m.ClockTTL(true) // expire keys in real time
	if err := m.Start(); err != nil {
		return "", nil, fmt.Errorf("embedded Redis: %w", err)
	}
	return m.Addr(), m.Close, nil
}

// ping fails fast if Redis is unreachable. Without the timeout, go-redis would
// keep dialing for much longer.
func ping(ctx context.Context, client *redis.Client) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
	defer cancel()
	return client.Ping(ctx).Err()
}
