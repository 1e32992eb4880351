package linearizability

import (
	"context"
	"time"

	"github.com/redislock/redislock"
)

// A worker is one of a client's locking goroutines.
type worker struct {
	*client
	rng   rng
	names []string
}

func (w *worker) run(ctx context.Context, steady bool) {
	section := w.section
	if steady {
		section = w.steadySection
	}
	for ctx.Err() == nil {
		section(ctx)
		pause(ctx, w.rng.between(100*time.Microsecond, 50*time.Millisecond))
	}
}

// pause waits for d or until ctx is done.
func pause(ctx context.Context, d time.Duration) {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

// section tries to acquire a lock, uses it and releases it.
func (w *worker) section(ctx context.Context) {
	name, m := w.target()
	ttl := w.lease()
	limited, cancel := context.WithTimeout(ctx, w.rng.between(time.Millisecond, 2*maxLease))
	defer cancel()
	h, err := w.take(limited, !w.rng.chance(30), name, m, ttl)
	if err != nil {
		return
	}
	defer w.leave(h)
	for range 1 + w.rng.IntN(4) {
		if m.Shared {
			w.observe(h)
		} else if !w.increment(h) {
			return
		}
		switch n := w.rng.IntN(100); {
		case n < 2: // overrun the lease without checking
			pause(ctx, w.rng.between(ttl, 2*ttl))
		case n < 20:
			_ = h.Extend(ctx, w.lease()) // later observations record the effect
		default:
			pause(ctx, w.rng.between(100*time.Microsecond, 20*time.Millisecond))
		}
	}
}

// target picks a name and a mode. The first name is a read-write lock and the
// second a semaphore with occasional writers. A quorum has no semaphores.
func (w *worker) target() (string, mode) {
	switch i := w.rng.IntN(len(w.names)); {
	case i > 1 || w.rng.chance(25):
		return w.names[i], mode{}
	case i == 0 || w.config.Kind == "quorum":
		return w.names[i], mode{Shared: true}
	}
	return w.names[1], semaphore
}

func (w *worker) lease() time.Duration { return w.rng.between(maxLease/30, maxLease) }

// take acquires a lock, sometimes with a watchdog.
func (w *worker) take(ctx context.Context, wait bool, name string, m mode, ttl time.Duration) (handle, error) {
	var opts []redislock.AcquireOption
	if w.rng.chance(30) {
		opts = append(opts, redislock.WithWatchdog(), redislock.WithMaxHold(2*ttl))
	}
	return w.acquire(ctx, wait, event{Name: name, Mode: m}, ttl, opts...)
}

// acquire runs and records one attempt. If it fails, it records only the start.
func (w *worker) acquire(ctx context.Context, wait bool, attempt event, ttl time.Duration, opts ...redislock.AcquireOption) (handle, error) {
	if m := attempt.Mode; m.Limit > 0 {
		opts = append(opts, redislock.WithLimit(m.Limit))
	} else if m.Shared {
		opts = append(opts, redislock.WithShared())
	}
	attempt.Kind = acquire
	attempt = w.journal.begin(attempt)
	h, err := w.lock(ctx, wait, attempt.Name, ttl, opts...)
	if err != nil {
		return nil, err
	}
	attempt.Fence = h.Fence()
	w.journal.end(attempt)
	return h, nil
}

// observe records that h is valid, if it is. It reads the clock first because
// the process may be paused at any moment.
func (w *worker) observe(h handle) {
	if at := now(); h.Err() == nil {
		w.noteAlive(h, at)
	}
}

func (w *worker) noteAlive(h handle, at int64) {
	w.journal.note(event{Kind: alive, Name: h.Name(), Fence: h.Fence(), At: at})
}

// increment reads the register and writes the next value, whether or not the
// lock is still held. It reports whether both steps were accepted.
func (w *worker) increment(h handle) bool {
	w.observe(h)
	ctx := context.Background() // always wait for the result
	op := w.journal.begin(event{Kind: read, Name: h.Name(), Fence: h.Fence()})
	var err error
	op.Value, op.Refused, err = w.register.read(ctx, op.Name, op.Fence)
	if err != nil {
		panic(err) // the register has no injected faults
	}
	w.journal.end(op)
	if op.Refused {
		return false
	}
	op = w.journal.begin(event{Kind: write, Name: op.Name, Fence: op.Fence, Value: op.Value + 1})
	if op.Refused, err = w.register.write(ctx, op.Name, op.Fence, op.Value); err != nil {
		panic(err)
	}
	w.journal.end(op)
	return !op.Refused
}

// leave releases the lock, occasionally waiting for it to expire first.
func (w *worker) leave(h handle) {
	if w.rng.chance(2) {
		w.watch(h)
	} else {
		w.observe(h)
	}
	w.release(h)
}

// release releases the lock. On failure, the lock is left to expire.
func (w *worker) release(h handle) {
	ctx, cancel := context.WithTimeout(context.Background(), maxLease)
	defer cancel()
	_ = h.Release(ctx)
}

// watch polls h until it ends and records when it was last valid.
func (w *worker) watch(h handle) {
	began, last := now(), int64(0)
	for at := began; h.Err() == nil && at-began < int64(2*maxLease); at = now() {
		last = at
		time.Sleep(time.Millisecond)
	}
	if last > 0 {
		w.noteAlive(h, last)
	}
}
