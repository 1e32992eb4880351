//go:build !release_6e5f13f

package main

import (
	"context"
	"time"

	"github.com/redislock/redislock"
)

// AcquireWithMinHold waits for the lock and gives it a minimum hold.
func (w *Worker) AcquireWithMinHold(hold time.Duration, fence *int64) (err error) {
	*fence, err = w.track(w.locker.Acquire(context.Background(), w.name, ttl, redislock.WithMinHold(hold)))
	return err
}

// Break frees the lock, whoever holds it.
func (w *Worker) Break(_ struct{}, info *redislock.Info) (err error) {
	*info, err = w.locker.Break(context.Background(), w.name)
	return err
}
