package redislock

import (
	"context"
	"errors"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/own"
)

// WithLock waits for its release for the rest of the lease, within these
// bounds. It waits longer than Release does because its caller cannot retry.
const (
	finishGrace = 750 * time.Millisecond
	finishLimit = 5 * time.Second
)

// WithLock acquires the named lock like [Locker.Acquire], calls fn, and
// releases the lock. It renews the lease every ttl/3 unless [WithoutWatchdog]
// is given. The lock is released even if ctx ends or fn panics or calls
// runtime.Goexit.
//
// The context passed to fn is a child of ctx that is canceled with cause
// [ErrLost] if the lock is lost. fn should then stop, since another process may
// hold the lock. Check [Lock.Err] just before an irreversible step. After
// [Locker.Revoke], the name stays taken until fn returns or the lease ends.
//
// If the lock cannot be acquired, the error also matches [ErrNotRun]. Otherwise
// WithLock returns fn's error, joined with ErrLost if the lock was lost while
// fn ran and with [ErrNotHeld] if there was nothing to release. Either means
// that the work may have run twice, even if fn returned nil. Check for them
// before context errors, which the result may match too. It is not an error for
// fn to release or detach the lock itself.
//
// Locks are not reentrant; pass the Lock down instead. Waiting for the same
// name on this Locker with a context derived from fn's fails with
// [ErrDeadlock]. With any other context or Locker, the call waits for fn.
//
// WithLock waits up to 5 seconds for the release, and only 750 ms after a loss,
// a panic or the end of ctx. If the release fails or takes longer, WithLock
// returns an error and keeps trying in the background; see [Locker.Drain].
// That error matches [ErrNotReleased] if fn succeeded and no loss was seen.
//
// WithLock panics if fn is nil.
func (lk *Locker) WithLock(ctx context.Context, name string, ttl time.Duration, fn func(ctx context.Context, lock *Lock) error, opts ...AcquireOption) error {
	if fn == nil {
		panic("redislock: WithLock(nil): a function is needed")
	}
	lock, err := lk.acquire(ctx, name, ttl, lk.opts.withLock.with(opts))
	if err != nil {
		return err
	}
	return runUnder(ctx, lock, fn)
}

// TryWithLock is like [Locker.WithLock], but does not wait for the lock, and
// ignores [WithWait]. It suits work that can be skipped while somebody else is
// doing it.
//
// ran reports whether fn was called. The result is false, nil if the name is
// taken or another process is ahead in the queue. Any other failure to acquire
// the lock, such as an outage or [ErrDeadlock], is an error that matches
// [ErrNotRun]. Once fn has been called, err is what WithLock would return, even
// if it matches [ErrNotAcquired] because fn tried another lock.
//
// TryWithLock panics if fn is nil.
func (lk *Locker) TryWithLock(ctx context.Context, name string, ttl time.Duration, fn func(ctx context.Context, lock *Lock) error, opts ...AcquireOption) (ran bool, err error) {
	if fn == nil {
		panic("redislock: TryWithLock(nil): a function is needed")
	}
	o := lk.opts.withLock.with(opts)
	o.wait, o.hasWait = 0, true
	lock, err := lk.acquire(ctx, name, ttl, o)
	if own.Is(err, ErrNotAcquired) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	return true, runUnder(ctx, lock, fn)
}

// A guard protects a critical section. It is a *Lock or a *Locks.
type guard interface {
	Context(parent context.Context) (context.Context, context.CancelFunc)
	// holds reports whether the guard holds key and is not releasing it.
	holds(on backend.Backend, key string) bool
	// lost returns the reason that the guard was lost, or nil.
	lost() error
	// finish releases the guard. returned is false after a panic or Goexit.
	finish(ctx context.Context, returned bool) error
	flushLog(ctx context.Context, err error)
}

// runUnder calls fn and then releases g, however fn ends.
func runUnder[G guard](ctx context.Context, g G, fn func(context.Context, G) error) (err error) {
	guarded, cancel := g.Context(ctx)
	returned := false
	defer func() {
		cancel()
		lost := g.lost()
		switch { // mention a loss only once
		case isOnly(err, lost):
			err = nil
		case lost != nil && errors.Is(err, lost): // possibly as the cause of fn's context
			lost = nil
		}
		released := g.finish(ctx, returned)
		if err == nil && lost == nil {
			markNotReleased(released)
		}
		err = join(err, joinLoss(lost, released))
		g.flushLog(ctx, err)
	}()
	err = fn(&sectionContext{Context: guarded, guard: g, outer: sectionOf(ctx)}, g)
	returned = true
	return err
}

func (l *Lock) holds(on backend.Backend, key string) bool {
	return l.spec.Keys.Lock == key && l.lk.backend == on && l.checkHeld() == nil
}

// lost ignores a loss that only the release found, which finish reports.
func (l *Lock) lost() error {
	if l.cause() != nil && own.Is(l.term.Err(), ErrLost) {
		return l.term.Err()
	}
	return nil
}

func (l *Lock) finish(ctx context.Context, returned bool) error {
	defer l.observed.leaveRelease(ctx, l.observed.enterRelease())
	budget := l.finishBudget(ctx, returned)
	l.disown()
	err := l.awaitRelease(ctx, l.startRelease(ctx), &budget)
	switch {
	case err == nil:
		l.awaitCleanup(ctx)
	case isReleasedOrDetached(err):
		return nil // fn may release or detach the lock
	}
	return err
}

// finishBudget returns how long WithLock waits for its release. Once the lease
// has ended, the key is free anyway.
func (l *Lock) finishBudget(ctx context.Context, returned bool) deadline.Budget {
	if !returned || own.Is(l.cause(), ErrLost) {
		return deadline.Budget{Limit: finishGrace}
	}
	limit := min(max(l.term.Remaining(), finishGrace), finishLimit)
	return deadline.Budget{Cancel: ctx.Done(), Grace: finishGrace, Limit: limit}
}

// A sectionContext is the context of a critical section. It lets a nested
// acquisition detect that it would wait for its own caller. Being both the
// context and its value saves an allocation.
type sectionContext struct {
	context.Context
	guard guard
	outer *sectionContext // the enclosing section, or nil
}

type sectionKey struct{}

// Value implements [context.Context].
func (s *sectionContext) Value(key any) any {
	if key == (sectionKey{}) {
		return s
	}
	return s.Context.Value(key)
}

func sectionOf(ctx context.Context) *sectionContext {
	s, _ := ctx.Value(sectionKey{}).(*sectionContext)
	return s
}

// heldByCaller reports whether ctx belongs to a section that holds key.
func heldByCaller(ctx context.Context, on backend.Backend, key string) bool {
	for s := sectionOf(ctx); s != nil; s = s.outer {
		if s.guard.holds(on, key) {
			return true
		}
	}
	return false
}
