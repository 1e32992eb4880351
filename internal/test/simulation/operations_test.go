package simulation

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/sibling"
)

// runRandom performs random operations. Most pauses are short, which produces
// bursts of contention.
func (w *worker) runRandom() {
	for {
		d := w.rng.upTo(w.plan.Hold)
		if w.rng.chance(0.2) {
			d = w.rng.upTo(w.plan.Pause)
		}
		if !sleep(w.ctx, d+w.world.plan.untilWork(time.Since(w.world.began)+d)) {
			return
		}
		w.awaitThaw()
		w.randomOperation()
	}
}

// randomTTL returns a lease that is long enough to be renewed in time.
func (w *worker) randomTTL(least time.Duration) time.Duration {
	return w.rng.between(max(least, 20*w.world.plan.Latency), w.plan.TTL)
}

// waitContext returns a context for a call that waits for a lock.
func (w *worker) waitContext() (context.Context, context.CancelFunc) {
	if w.rng.chance(0.1) {
		return sibling.WithCancel(w.ctx)
	}
	return sibling.WithTimeout(w.ctx, w.rng.between(time.Millisecond, time.Minute))
}

func (w *worker) randomOperation() {
	ctx, cancel := w.waitContext()
	defer cancel()
	length := w.rng.upTo(w.plan.Hold)
	r := w.newRequest(w.randomTTL(length / 20))
	if w.rng.chance(0.12) {
		for range 1 + w.rng.IntN(3) {
			r.names = append(r.names, w.randomName())
		}
	}
	if r.try = w.rng.chance(0.25); !r.try && w.rng.chance(0.3) {
		r.wait = w.rng.between(time.Millisecond, time.Minute)
	}
	r.watchdog = w.rng.chance(0.5)

	removals, functions := 0.05, 0.15
	if w.world.plan.Kind == operatorWorld {
		removals, functions = 0.25, 0.6
	}
	switch {
	case w.rng.chance(removals):
		w.remove(r.names[0])
	case w.rng.chance(functions):
		w.withLock(ctx, r, func(ctx context.Context) {
			if !sleep(ctx, length) && w.rng.chance(0.5) {
				time.Sleep(w.rng.upTo(length)) // roll back
			}
		})
	case len(r.names) > 1:
		if holds := w.acquireAll(ctx, r); holds != nil {
			w.section(length, holds...)
		}
	default:
		if !r.Shared && w.rng.chance(0.1) {
			r.minHold = w.rng.between(time.Millisecond, 10*time.Second)
		}
		if h := w.acquire(ctx, r); h != nil {
			w.section(length, h)
		}
	}
}

// remove revokes or breaks a lock, as an operator would.
func (w *worker) remove(name string) {
	ctx, cancel := w.requestContext()
	defer cancel()
	method, remove := "Revoke", w.locker.Revoke
	if w.rng.chance(0.5) {
		method, remove = "Break", w.locker.Break
	}
	w.checker.log(name, w.id, method, "", "")
	err := w.timed(ctx, name, method, func() error { _, err := remove(ctx, name); return err })
	w.checker.log(name, w.id, method+" returns", "", err)
}

// section uses the locks for the given time and then gives them up.
func (w *worker) section(length time.Duration, holds ...*hold) {
	for _, h := range holds {
		defer w.leave(h)
	}
	for _, h := range holds {
		if w.rng.chance(0.5) { // an unwatched handle expires without a timer
			defer w.watch(h)()
		}
	}
	for end := time.Now().Add(length); time.Now().Before(end) && holds[0].lock.Err() == nil; {
		if !sleep(w.ctx, w.rng.upTo(time.Until(end)+time.Millisecond)) {
			break
		}
		w.awaitThaw()
		w.use(pick(w.rng, holds...).lock)
	}
}

// use sometimes calls Extend or TTL.
func (w *worker) use(lock *redislock.Lock) {
	ctx, cancel := w.requestContext()
	defer cancel()
	switch name := lock.Name(); w.rng.IntN(6) {
	case 0:
		ttl := w.randomTTL(0)
		w.checker.log(name, w.id, "Extend", lock.Token(), ttl)
		err := w.timed(ctx, name, "Extend", func() error { return lock.Extend(ctx, ttl) })
		w.checker.log(name, w.id, "Extend returns", lock.Token(), err)
	case 1:
		_ = w.timed(ctx, name, "TTL", func() error { _, err := lock.TTL(ctx); return err })
	}
}

// leave usually releases h, but may let it expire or pass it on.
func (w *worker) leave(h *hold) {
	switch {
	case w.rng.chance(0.02) && !h.watchdog:
		w.checker.abandoned(h)
	case w.rng.chance(0.05) && h.lock.Detach() != "":
		w.checker.abandoned(h)
		w.passOn(h)
	default:
		w.release(h)
	}
}

// passOn delivers a detached token to a random process. With WithNewToken it
// may deliver it twice, as a message queue can.
func (w *worker) passOn(h *hold) {
	newToken, deliveries := w.rng.chance(0.5), 1
	if newToken {
		deliveries += w.rng.IntN(2)
	}
	var wg sync.WaitGroup
	for i := range deliveries {
		p := pick(w.rng, w.world.processes...)
		next := p.newWorker(fmt.Sprint(p.id, ".", h.id, ".", i))
		wg.Go(func() { next.resume(h, newToken) })
	}
	wg.Wait()
}

func (w *worker) resume(h *hold, newToken bool) {
	w.awaitThaw()
	ctx, cancel := w.requestContext()
	defer cancel()
	var opts []redislock.AcquireOption
	if newToken {
		opts = append(opts, redislock.WithNewToken())
	}
	c := w.checker.beginResume(w, h, w.rng.between(time.Second, time.Minute))
	var lock *redislock.Lock
	err := w.timed(ctx, h.lock.Name(), "Resume", func() (err error) {
		lock, err = w.locker.Resume(ctx, h.lock.Name(), h.lock.Token(), c.ttl, opts...)
		return err
	})
	if err != nil {
		w.checker.failed(c, err)
		return
	}
	w.release(w.checker.acquired(c, lock))
}
