package recipes

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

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
		return errors.Join(err, lock.Release(context.WithoutCancel(ctx)))
	}
	return nil
}

// Unlock releases the named lock. It reports a loss with [redislock.ErrNotHeld].
func (m *Mutexes) Unlock(ctx context.Context, name string) error {
	lock, ok := m.held.LoadAndDelete(name)
	if !ok {
		return fmt.Errorf("lock %q is not locked", name)
	}
	return lock.(*redislock.Lock).Release(context.WithoutCancel(ctx))
}
