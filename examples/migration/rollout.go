package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"time"

	"github.com/redislock/redislock"
)

// payDuringRollout polls like the old processes, so that it does not starve
// them.
func payDuringRollout(ctx context.Context, locker *redislock.Locker, account string, pay func(ctx context.Context) error) error {
	for {
		ran := false
		err := locker.WithLock(ctx, account, ttl, func(ctx context.Context, _ *redislock.Lock) error {
			ran = true
			return pay(ctx)
		}, redislock.WithWait(0))
		if ran || !errors.Is(err, redislock.ErrNotAcquired) {
			return err
		}
		select {
		case <-time.After(50*time.Millisecond + rand.N(100*time.Millisecond)):
		case <-ctx.Done():
			return errors.Join(err, ctx.Err())
		}
	}
}
