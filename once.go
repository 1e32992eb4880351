package redislock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
)

// Once calls fn under the named lock, like [Locker.WithLock], unless this tick
// or a later one has been completed under that name. It lets hosts share a
// scheduled job: each passes the time at which the run was due. Ticks are
// compared in milliseconds. Package schedule derives them from a schedule, and
// suits most uses. The name identifies the job: two jobs under one name would
// complete each other's ticks.
//
// ran reports whether fn was called. The result is false, nil if the tick had
// been completed, and true, nil if this call completed it. An error that kept
// fn from running matches [ErrNotRun]. One that matches [ErrNotReleased] leaves
// the tick complete.
//
// The tick is recorded if fn returns nil and still holds the lock, even if ctx
// has ended. fn must therefore return an error if it stops early, and must not
// release or detach the lock. If fn fails, loses the lock or dies with its
// process, the next caller runs the tick. So a tick is completed once, but may be
// started more than once. Every caller waits for the lock before it reads the
// record; one that gives up, as with [WithWait], cannot take over.
//
// For as long as it holds the lock, Once retries reading and writing the record
// after any error that is not known to be final. After the end of ctx, it spends
// up to 5 seconds on recording the tick. If that fails, or too few replicas
// acknowledge it under [WithReplicas], Once returns true and an error, and the
// tick may run again.
//
// The record is one key per name. It never expires or moves back, so a tick in
// the future suppresses the job until then. A call that is skipped because of a
// later tick that is ahead of the server's clock logs a warning. So does a call
// that runs a tick which is more than a minute ahead of that clock.
//
// The zero time and years outside 1 to 9999 are errors. [WithShared] and
// [WithLimit] fail with errors.ErrUnsupported. [WithMinHold] applies only if fn
// is called. Once panics if fn is nil.
func (lk *Locker) Once(ctx context.Context, name string, tick time.Time, ttl time.Duration, fn func(ctx context.Context, lock *Lock) error, opts ...AcquireOption) (ran bool, err error) {
	if fn == nil {
		panic("redislock: Once(nil): a function is needed")
	}
	if err := checkOnce(tick, lk.opts.withLock.with(opts)); err != nil {
		return false, &Error{Op: opOnce, Key: lk.naming.KeyOf(name), Err: notRunError{err}}
	}
	due := protocol.Tick(tick.UnixMilli())
	err = lk.WithLock(ctx, name, ttl, func(held context.Context, lock *Lock) error {
		if pending, err := lock.tickPending(held, due); !pending {
			lock.mu.Lock()
			defer lock.mu.Unlock()
			lock.minHold = 0 // or each host would add a hold of its own
			return err
		}
		ran = true
		if err := fn(held, lock); err != nil {
			return err
		}
		return lock.recordTick(ctx, due)
	}, append(slices.Clip(opts), withPurpose(PurposeTick))...)
	return ran, err
}

// LastTick returns the last tick that [Locker.Once] or package schedule has
// completed under the name, in UTC, or the zero time if there is none. Inside a
// job, that is the previous tick. On a quorum, it is the greatest record of a
// majority.
//
// LastTick takes no lock and writes nothing. It blocks and fails as
// [Locker.Inspect] does. A record that is not a tick is an error too.
func (lk *Locker) LastTick(ctx context.Context, name string) (time.Time, error) {
	var last protocol.Tick
	keys, err := lk.keysFor(name)
	if err == nil {
		last, err = lk.backend.LastTick(ctx, &keys)
	}
	switch {
	case err != nil:
		return time.Time{}, lk.requestFailed(opLastTick, keys.Lock, err)
	case last == protocol.NoTick:
		return time.Time{}, nil
	}
	return last.Time(), nil
}

func checkOnce(tick time.Time, opts acquireOptions) error {
	switch year := tick.UTC().Year(); {
	case opts.shared:
		return fmt.Errorf("%w: Once on a shared lock", errors.ErrUnsupported)
	case tick.IsZero():
		return errors.New("invalid tick: the zero time")
	case year < 1 || year > 9999:
		return fmt.Errorf("invalid tick: year %d is out of range", year)
	}
	return nil
}

// tickPending reports whether the holder of l should run tick.
func (l *Lock) tickPending(ctx context.Context, tick protocol.Tick) (bool, error) {
	last, err := l.sendTick(ctx, protocol.TickArgs{Spec: l.spec, Tick: tick})
	if l.lost() != nil { // the loss, not the caller, may have canceled ctx
		err = ErrNotHeld
	}
	if err != nil {
		return false, l.requestFailed(opOnce, notRunError{fmt.Errorf("reading the last tick: %w", err)})
	}
	l.warnOfFutureTick(ctx, tick, last)
	return last < tick, nil
}

// maxTickLead is how far a tick may be ahead of the server's clock when it runs.
const maxTickLead = time.Minute

// warnOfFutureTick logs a warning if a time that has yet to come decides whether
// tick runs. Any host's clock may be the wrong one, so the server's clock counts.
func (l *Lock) warnOfFutureTick(ctx context.Context, tick, last protocol.Tick) {
	now := time.Now()
	if l.granted != 0 { // the record was written before the grant
		now = time.UnixMicro(l.granted)
	}
	switch {
	case last > tick && last.Time().After(now):
		l.lk.log.Warn("redislock: a job is skipped until a tick in the future; delete its record to reset it",
			"key", l.spec.Keys.Lock, "until", last.Time(), "record", l.spec.Keys.TickRecord())
	case last < tick && tick.Time().Sub(now) > maxTickLead:
		l.lk.log.Warn("redislock: a job runs before its tick is due on the server's clock; check the clocks",
			"key", l.spec.Keys.Lock, "tick", tick.Time(), "ahead", tick.Time().Sub(now).Round(time.Second))
	default:
		return
	}
	l.lk.log.Wait(ctx)
}

// recordTick records tick as completed. It keeps trying for a while after ctx
// ends, because the work is done, and after the handle ends, because Redis keeps
// the lease slightly longer.
func (l *Lock) recordTick(ctx context.Context, tick protocol.Tick) error {
	detached, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	cancelAfter := func(trigger context.Context, grace time.Duration) (stop func() bool) {
		return context.AfterFunc(trigger, func() {
			retry.Sleep(detached, grace)
			cancel()
		})
	}
	defer cancelAfter(ctx, finishLimit)()
	defer cancelAfter(l.term.Context(), finishGrace)()

	began := time.Now()
	_, err := l.sendTick(detached, protocol.TickArgs{Spec: l.spec, Tick: tick, Record: true})
	if err == nil {
		return nil
	}
	if failure.IsContextError(err) { // callers take those for a clean shutdown
		err = failure.NoReply(time.Since(began))
	}
	return l.requestFailed(opOnce, fmt.Errorf("recording the tick: %w", err))
}

// sendTick runs tick.lua and returns the record. Repeated and late requests are
// harmless, since the record only grows and only for the holder.
func (l *Lock) sendTick(ctx context.Context, a protocol.TickArgs) (protocol.Tick, error) {
	began, warned := time.Now(), false
	var backoff retry.Backoff
	for {
		reply, err := l.lk.backend.Tick(ctx, a)
		switch {
		case err == nil && reply.Held:
			return reply.Last, nil
		case err == nil:
			return 0, ErrNotHeld // the release finds out why, and reports it
		case failure.EndsWait(err), l.cause() != nil:
			return 0, failure.WithContextError(ctx, err)
		case !warned && time.Since(began) > finishLimit: // renewals may succeed meanwhile
			warned = true
			l.lk.log.Warn("redislock: waiting for the record of a tick", "key", l.spec.Keys.Lock, "error", err)
		}
		pause := min(backoff.Next(), max(l.term.Remaining()/4, time.Millisecond))
		if !retry.Sleep(ctx, pause) {
			return 0, failure.WithContextError(ctx, err)
		}
		a.Unbatched = failure.MaybeCollateral(err)
	}
}
