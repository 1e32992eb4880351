package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
)

// Mutexes locks and unlocks by name, for an interface that has no handles.
type Mutexes struct {
	Locker *redislock.Locker

	held sync.Map // name to *redislock.Lock
}

// Lock waits for the named lock and renews it until Unlock.
func (m *Mutexes) Lock(ctx context.Context, name string) error {
	lock, err := m.Locker.Acquire(ctx, name, 30*time.Second, redislock.WithWatchdog())
	if err != nil {
		return err
	}
	if _, inUse := m.held.LoadOrStore(name, lock); inUse {
		// An earlier caller has lost the lock but is still working. If we
		// replaced its entry, its Unlock would release our lock.
		err := fmt.Errorf("lock %q is still in use in this process", name)
		return errors.Join(err, release(ctx, lock))
	}
	return nil
}

// Unlock releases the named lock. It reports a loss with [redislock.ErrNotHeld].
// In an outage, it keeps trying for the rest of the lease, even if ctx has ended.
func (m *Mutexes) Unlock(ctx context.Context, name string) error {
	lock, ok := m.held.LoadAndDelete(name)
	if !ok {
		return fmt.Errorf("lock %q is not locked", name)
	}
	return release(ctx, lock.(*redislock.Lock))
}

// release repeats a failed Release, which would leave the name taken until the
// lease ends. Our callers cannot do that, since they have no handle.
func release(ctx context.Context, lock *redislock.Lock) error {
	const pause = 500 * time.Millisecond
	for {
		err := lock.Release(context.WithoutCancel(ctx))
		final := errors.Is(err, redislock.ErrNotHeld) || errors.Is(err, redis.ErrClosed)
		if err == nil || final || time.Until(lock.Until()) < pause {
			return err
		}
		time.Sleep(pause)
	}
}
