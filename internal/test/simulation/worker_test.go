package simulation

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/sibling"
)

// A worker is a goroutine that uses locks and reports its calls to the checker.
type worker struct {
	*process
	id  string
	rng rng
}

func (p *process) newWorker(id string) *worker {
	return &worker{p, id, newRNG(p.world.plan.Seed, id)}
}

func nameOf(n int) string { return fmt.Sprint("n", n) }

func (w *worker) randomName() string { return nameOf(w.rng.IntN(w.world.plan.Names)) }

// A request holds the arguments of an acquisition.
type request struct {
	mode
	names    []string
	ttl      time.Duration
	watchdog bool
	minHold  time.Duration
	wait     time.Duration // for WithWait, if positive
	try      bool          // do not wait at all
}

// newRequest returns a request for a random name in a random mode.
func (w *worker) newRequest(ttl time.Duration) request {
	modes := w.plan.Modes
	if modes == nil {
		modes = w.world.plan.Modes
	}
	return request{mode: pick(w.rng, modes...), names: []string{w.randomName()}, ttl: ttl}
}

func (c *call) options() []redislock.AcquireOption {
	opts := []redislock.AcquireOption{redislock.WithMetadata(c.id)}
	if c.Limit > 0 {
		opts = append(opts, redislock.WithLimit(c.Limit))
	} else if c.Shared {
		opts = append(opts, redislock.WithShared())
	}
	if c.watchdog {
		opts = append(opts, redislock.WithWatchdog())
	}
	if c.minHold > 0 {
		opts = append(opts, redislock.WithMinHold(c.minHold))
	}
	if c.try || c.wait > 0 {
		opts = append(opts, redislock.WithWait(c.wait))
	}
	return opts
}

// cancelLimit is how long a call may take after its context has ended.
const cancelLimit = 50 * time.Millisecond

// timed calls f and checks that it returns soon after ctx ends. In a frozen
// process, the result is delivered after the thaw.
func (w *worker) timed(ctx context.Context, name, method string, f func() error) error {
	defer w.awaitThaw()
	returned := make(chan struct{})
	defer close(returned)
	defer context.AfterFunc(ctx, func() {
		select {
		case <-time.After(cancelLimit + time.Microsecond):
			w.checker.report(name, "%s: %s is still running %s after its context ended", w.id, method, cancelLimit)
		case <-returned:
		}
	})()
	return recoverHook(f)
}

// acquire calls Acquire or TryAcquire. It returns nil on failure.
func (w *worker) acquire(ctx context.Context, r request) *hold {
	method, acquire, limit := "Acquire", w.locker.Acquire, ctx
	if r.try {
		method, acquire = "TryAcquire", w.locker.TryAcquire
	} else if r.wait > 0 {
		var cancel context.CancelFunc
		limit, cancel = sibling.WithTimeout(ctx, r.wait)
		defer cancel()
	}
	c := w.checker.begin(w, method, r)
	var lock *redislock.Lock
	err := w.timed(limit, r.names[0], method, func() (err error) {
		lock, err = acquire(ctx, r.names[0], r.ttl, c.options()...)
		return err
	})
	if err != nil {
		w.checker.failed(c, err)
		return nil
	}
	return w.checker.acquired(c, lock)
}

// acquireAll calls AcquireAll. It returns nil on failure.
func (w *worker) acquireAll(ctx context.Context, r request) (holds []*hold) {
	c := w.checker.begin(w, "AcquireAll", r)
	var locks *redislock.Locks
	err := w.timed(ctx, r.names[0], "AcquireAll", func() (err error) {
		locks, err = w.locker.AcquireAll(ctx, r.names, r.ttl, c.options()...)
		return err
	})
	if err != nil {
		w.checker.failed(c, err)
		return nil
	}
	return w.acquiredAll(c, locks)
}

func (w *worker) acquiredAll(c *call, locks *redislock.Locks) (holds []*hold) {
	for n := range w.world.plan.Names {
		if lock := locks.Lock(nameOf(n)); lock != nil {
			holds = append(holds, w.checker.acquired(c, lock))
		}
	}
	return holds
}

// withLock runs fn under WithLock, or under WithLocks if r has several names.
func (w *worker) withLock(ctx context.Context, r request, fn func(context.Context)) error {
	r.watchdog = true
	c := w.checker.begin(w, "WithLock", r)
	var holds []*hold
	section := func(ctx context.Context) error {
		for _, h := range holds {
			defer w.checker.leaving(h)
			defer w.watch(h)()
		}
		fn(ctx)
		return nil
	}
	err := recoverHook(func() error {
		if len(r.names) > 1 {
			return w.locker.WithLocks(ctx, r.names, r.ttl, func(ctx context.Context, locks *redislock.Locks) error {
				holds = w.acquiredAll(c, locks)
				return section(ctx)
			}, c.options()...)
		}
		return w.locker.WithLock(ctx, r.names[0], r.ttl, func(ctx context.Context, lock *redislock.Lock) error {
			holds = []*hold{w.checker.acquired(c, lock)}
			return section(ctx)
		}, c.options()...)
	})
	w.awaitThaw()
	if holds == nil {
		w.checker.failed(c, err)
	}
	if err == nil || len(holds) == 1 { // a set's error need not concern every name
		for _, h := range holds {
			w.checker.released(h, err)
		}
	}
	return err
}

// watch reports the end of h to the checker, until stop is called.
func (w *worker) watch(h *hold) (stop func()) {
	ctx, cancel := h.lock.Context(context.Background())
	unregister := context.AfterFunc(ctx, func() { w.checker.ended(h) })
	return func() {
		unregister()
		cancel()
	}
}

// requestContext returns a context for a call that does not wait for a lock.
func (w *worker) requestContext() (context.Context, context.CancelFunc) {
	if w.rng.chance(0.3) {
		return context.Background(), func() {}
	}
	return sibling.WithTimeout(context.Background(), w.rng.between(time.Millisecond, time.Minute))
}

// release calls Release until the outcome is certain.
func (w *worker) release(h *hold) {
	w.checker.leaving(h)
	for !w.killed() {
		ctx, cancel := w.requestContext()
		err := w.timed(ctx, h.lock.Name(), "Release", func() error { return h.lock.Release(ctx) })
		cancel()
		w.checker.released(h, err)
		if err == nil || errors.Is(err, redislock.ErrNotHeld) || errors.Is(err, redislock.ErrReleased) {
			return
		}
		time.Sleep(w.rng.upTo(time.Second))
	}
}
