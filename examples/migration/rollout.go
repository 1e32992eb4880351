package main

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/redislock/redislock"
)

// payDuringRollout polls like the old processes, so that it does not starve
// them.
func payDuringRollout(ctx context.Context, locker *redislock.Locker, account string, pay func(ctx context.Context) error) error {
	for {
		ran, err := locker.TryWithLock(ctx, account, ttl, func(ctx context.Context, _ *redislock.Lock) error {
			return pay(ctx)
		})
		if ran || err != nil {
			return err
		}
		select {
		case <-time.After(50*time.Millisecond + rand.N(100*time.Millisecond)):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}
