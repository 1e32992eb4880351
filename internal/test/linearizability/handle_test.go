package linearizability

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// A handle is a *redislock.Lock or a deliberately broken wrapper around one.
type handle interface {
	Name() string
	Fence() int64
	Err() error
	Extend(context.Context, time.Duration) error
	Release(context.Context) error
}

// Deliberate bugs that the rules must detect.
const (
	bugIgnoresExpiry = "ignores lease expiry"
	bugDeletes       = "releases without checking the token"
)

// lock acquires a lock, blocking only if wait is set.
func (c *client) lock(ctx context.Context, wait bool, name string, ttl time.Duration, opts ...redislock.AcquireOption) (handle, error) {
	acquire := c.locker.TryAcquire
	if wait {
		acquire = c.locker.Acquire
	}
	lock, err := acquire(ctx, name, ttl, opts...)
	if err != nil {
		return nil, err
	}
	switch c.config.Bug {
	case bugIgnoresExpiry:
		return neverExpiring{lock}, nil
	case bugDeletes:
		return deleting{lock, c.redis}, nil
	}
	return lock, nil
}

type neverExpiring struct{ *redislock.Lock }

func (neverExpiring) Err() error { return nil }

type deleting struct {
	*redislock.Lock
	client redislock.Client
}

func (d deleting) Release(ctx context.Context) error {
	return d.client.Process(ctx, redis.NewCmd(ctx, "del", d.Key()))
}
