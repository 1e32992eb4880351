package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/redislock/redislock"
)

// worker takes orders from the queue and charges them, one at a time.
type worker struct {
	*demo
	name     string
	failures int // consecutive; see backOff
}

// run processes deliveries until the queue is drained or ctx is done. It
// returns an error only after repeated failures.
func (w *worker) run(ctx context.Context) error {
	for {
		d, open := w.queue.receive(ctx)
		if !open {
			return nil
		}
		if err := w.settle(ctx, d, w.process(ctx, d)); err != nil {
			return err
		}
	}
}

func (w *worker) process(ctx context.Context, d delivery) error {
	j := w.timeline.begin(w.name, d.order.ID)
	defer w.timeline.end(j)
	if w.locker == nil {
		return w.chargeUnlocked(ctx, d, j)
	}
	w.logHolder(ctx, d)
	return w.chargeLocked(ctx, d, j)
}

// settle acknowledges a successful delivery and requeues a failed one.
func (w *worker) settle(ctx context.Context, d delivery, err error) error {
	if err == nil {
		w.failures = 0
		w.queue.ack(d)
		return nil
	}
	w.queue.release(d)
	switch {
	case ctx.Err() != nil: // shutting down; nothing to report
		return nil
	case mayHaveRunTwice(err):
		// The next delivery checks the database under a new lock.
		w.logLockError(d, err)
		return nil
	}
	return w.backOff(ctx, err)
}

// mayHaveRunTwice reports whether err means that another worker may have
// handled the order concurrently.
func mayHaveRunTwice(err error) bool {
	return errors.Is(err, redislock.ErrLost) || errors.Is(err, redislock.ErrNotHeld) || errors.Is(err, errStale)
}

// errorNames lists the sentinel errors that err matches. There may be several,
// because WithLock joins the function's error with the lock's.
func errorNames(err error) string {
	var names []string
	for _, kind := range []struct {
		name string
		err  error
	}{{"ErrLost", redislock.ErrLost}, {"ErrNotHeld", redislock.ErrNotHeld}, {"errStale", errStale}} {
		if errors.Is(err, kind.err) {
			names = append(names, kind.name)
		}
	}
	return strings.Join(names, ", ")
}

// backOff sleeps after a Redis or database failure. It returns an error after
// too many consecutive failures.
func (w *worker) backOff(ctx context.Context, err error) error {
	const limit = 8
	w.failures++
	switch w.failures {
	case 1:
		w.timeline.logf(w.name, "", bad, "tries again after: %v", err)
	case limit:
		return fmt.Errorf("%s gives up after %d failures in a row: %w", w.name, limit, err)
	}
	sleep(ctx, min(time.Second, w.backoffBase<<w.failures))
	return nil
}

func (w *worker) chargeLocked(ctx context.Context, d delivery, j *job) error {
	opts := []redislock.AcquireOption{redislock.WithMetadata(w.name)}
	if w.isPaused(d) {
		// The watchdog of a paused process is paused with it.
		opts = append(opts, redislock.WithoutWatchdog())
	}
	return w.locker.WithLock(ctx, d.order.ID, w.ttl, func(held context.Context, lock *redislock.Lock) error {
		j.recordGrant(lock)
		defer j.recordLoss(lock)
		w.logf(d, good, "lock held%s, fence %s", j.waited(), w.style.fence(lock.Fence()))
		return w.chargeHeld(ctx, held, d, lock, j)
	}, opts...)
}

// chargeHeld reads, authorizes and charges an order under the lock. ctx is the
// run's context and held is the lock's; only the paused worker needs both.
func (w *worker) chargeHeld(ctx, held context.Context, d delivery, lock *redislock.Lock, j *job) error {
	charged, err := w.store.fencedRead(held, d.order.ID, lock.Fence())
	if err != nil || charged {
		return j.recordRead(charged, err)
	}
	if err := w.authorize(held, d.order); err != nil {
		return err
	}
	if w.isPaused(d) {
		if err := w.pause(ctx, d); err != nil {
			return err
		}
		w.logLoss(held, d, lock)
		// A real worker would see its context canceled and stop. Ignore that,
		// to simulate a write sent before the pause that arrives only now.
		held = context.WithoutCancel(held)
	}
	err = w.store.charge(held, d.order, w.name, lock.Fence())
	w.logWrite(d, lock, err)
	return j.recordWrite(1, err)
}

// chargeUnlocked charges an order without a lock. If two workers read before
// either writes, both charge.
func (w *worker) chargeUnlocked(ctx context.Context, d delivery, j *job) error {
	j.began = j.requested
	charged, err := w.store.charged(ctx, d.order.ID)
	if err != nil || charged {
		return j.recordRead(charged, err)
	}
	w.logf(d, plain, "finds it not charged yet")
	if err := w.authorize(ctx, d.order); err != nil {
		return err
	}
	if w.isPaused(d) {
		if err := w.pause(ctx, d); err != nil {
			return err
		}
		w.logf(d, bad, "AWAKE, and goes on: nothing tells it that the order is not its own any more")
	}
	times, err := w.store.chargeUnfenced(ctx, d.order, w.name)
	if times > 1 {
		w.logf(d, bad, "CHARGED AGAIN: %s for the %s time", d.order.Amount, ordinal(times))
	} else if err == nil {
		w.logf(d, good, "charged %s", d.order.Amount)
	}
	return j.recordWrite(times, err)
}

// pause simulates a process stopped by garbage collection, suspension or CPU
// throttling. It takes the run's context because a stopped process could not
// observe the lock's.
func (w *worker) pause(ctx context.Context, d delivery) error {
	w.logf(d, bad, "PAUSED for %s with the payment authorised and not yet booked", w.pauseFor)
	return w.stall(ctx, d.order.ID)
}

// logHolder logs who holds the lock of a redelivered order. This is for display
// only, since the holder can change at any time.
func (w *worker) logHolder(ctx context.Context, d delivery) {
	if d.attempt == 1 {
		return
	}
	holder := ""
	if info, err := w.locker.Inspect(ctx, d.order.ID); err == nil && info.Held {
		holder = fmt.Sprintf("; %s holds the lock for another %s: waits", info.Metadata, ms(info.TTL))
	}
	w.logf(d, plain, "delivered again%s", holder)
}

func (w *worker) logLoss(held context.Context, d delivery, lock *redislock.Lock) {
	if lock.Err() == nil {
		w.logf(d, good, "AWAKE in time: the lock is still held")
		return
	}
	<-held.Done() // canceled asynchronously, just after the loss
	w.logf(d, bad, "AWAKE %s after its lease ended; the cause matches ErrLost: %t",
		ms(time.Since(lock.Until())), errors.Is(context.Cause(held), redislock.ErrLost))
	w.logf(d, faint, "%v", lock.Err())
	w.logf(d, bad, "writes all the same, as if the write had been on its way")
}

func (w *worker) logWrite(d delivery, lock *redislock.Lock, err error) {
	switch {
	case err == nil:
		w.logf(d, good, "charged %s", d.order.Amount)
	case errors.Is(err, errStale):
		w.logf(d, bad, "REFUSED: UPDATE … WHERE fence < %s changed no row", w.style.fence(lock.Fence()))
	}
}

// logLockError logs an error from WithLock. For orders other than the paused
// one it logs only the first few, because a slow machine may lose many locks.
func (w *worker) logLockError(d delivery, err error) {
	const limit = 3
	if d.order.ID == w.paused || w.losses.Add(1) <= limit {
		w.timeline.logf(w.name, d.order.ID, bad, "WithLock returned %s; message not acknowledged", errorNames(err))
	}
}

// logf logs an event if it concerns the paused order.
func (w *worker) logf(d delivery, tone tone, format string, args ...any) {
	if d.order.ID == w.paused {
		w.timeline.logf(w.name, d.order.ID, tone, format, args...)
	}
}

// isPaused reports whether d is the first delivery of the paused order.
func (w *worker) isPaused(d delivery) bool {
	return d.order.ID == w.paused && d.attempt == 1
}

// sleep waits for d. If ctx is done first, it returns the cause.
func sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
