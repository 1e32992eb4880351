package recipes

import (
	"context"
	"time"

	"github.com/redislock/redislock"
)

func checkOut(ctx context.Context, locker *redislock.Locker, document string) (token string, err error) {
	lock, err := locker.TryAcquire(ctx, "document:"+document, 15*time.Minute)
	if err != nil {
		return "", err
	}
	if token = lock.Detach(); token == "" {
		return "", lock.Err()
	}
	return token, nil
}

func checkIn(ctx context.Context, locker *redislock.Locker, document, token string) error {
	ctx = context.WithoutCancel(ctx) // the user may have closed the page
	lock, err := locker.Resume(ctx, "document:"+document, token, 30*time.Second, redislock.WithNewToken())
	if err != nil {
		return err
	}
	// Save the document here, within the 30 s.
	return lock.Release(ctx)
}
