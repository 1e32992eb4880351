//go:build !release_6e5f13f && !release_2080a2c

package main

import (
	"context"
	"time"

	"github.com/redislock/redislock"
)

// AcquireShared waits for a read lock.
func (w *Worker) AcquireShared(metadata string, fence *int64) (err error) {
	*fence, err = w.track(w.locker.Acquire(context.Background(), w.name, ttl, redislock.WithMetadata(metadata), redislock.WithShared()))
	return err
}

// AcquireOneOfTwo waits for a semaphore with two places.
func (w *Worker) AcquireOneOfTwo(metadata string, fence *int64) (err error) {
	*fence, err = w.track(w.locker.Acquire(context.Background(), w.name, ttl, redislock.WithMetadata(metadata), redislock.WithLimit(2)))
	return err
}

// Once reports whether it ran an empty job for the tick.
func (w *Worker) Once(tick time.Time, ran *bool) (err error) {
	*ran, err = w.locker.Once(context.Background(), w.name, tick, ttl, func(context.Context, *redislock.Lock) error { return nil })
	return err
}
