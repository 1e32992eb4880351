package schedule

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/access"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/standby"
)

// Run calls job for each tick of s that comes after the call, unless another
// host completes it. With [CatchUp], it also takes up a recent tick from before
// the call. It blocks until ctx ends, and then returns ctx.Err(). It returns
// nil once s has no more ticks.
//
// name identifies the job: two jobs under one name complete each other's ticks.
// To keep jobs from overlapping, take a common lock inside each.
//
// Each tick goes through [redislock.Locker.Once] with name, ttl and opts. ttl
// is the time for which a crash can delay a takeover, and does not limit the
// job. job gets the scheduled time, never a reading of the clock. That time is
// in the host's zone, even under CRON_TZ, so call tick.In before reading its
// date.
//
// Returning nil completes the tick, so job must return an error if it stops
// early. Its context ends when ctx does or the lock is lost. A host does not
// repeat a job that has failed; it leaves the tick to the others.
//
// A host handles one tick at a time. It waits for the lock, or for Redis to
// recover, until the next tick is due. After a delay, the host goes on with the
// newest tick that is due and drops the older ones. A running job is never
// interrupted for being late, so give it a timeout. [redislock.WithMaxHold] takes
// the lock from one that ignores its timeout.
//
// [redislock.WithWait] shortens the wait for a held lock, and a host that has
// stopped waiting does not take the tick over. A WithWait among the Locker's
// defaults counts too, and Run warns the first time that it ends a wait. To
// override it, pass a WithWait that covers the longest time between two ticks.
//
// Failed jobs, outages, and ticks that are dropped or caught up on go to the
// Locker's logger, and Run carries on. It stops at an error that waiting cannot
// fix, such as an invalid argument, a shared lock, a missing permission or a
// closed client. Run tries the credentials when it starts. Rejected credentials
// stop it only if they have never worked during this Run.
//
// Run rejects a schedule that is nil, does not advance, or counts from the
// start of each process, like "@every 5m"; use [Every] for that. It panics if
// locker or job is nil.
//
// If job panics, Run releases the lock and passes the panic on. The other hosts
// then take the tick over, so a panic that repeats ends all of them. To prevent
// that, recover in job and return an error.
func Run(ctx context.Context, locker *redislock.Locker, name string, s Schedule, ttl time.Duration,
	job func(ctx context.Context, tick time.Time, lock *redislock.Lock) error, opts ...redislock.AcquireOption) error {
	if locker == nil || job == nil {
		panic("schedule: Run(nil): a Locker and a job are needed")
	}
	opts = append(slices.Clip(opts), access.NoOutageWait.(redislock.AcquireOption))
	r := runner{locker: locker, name: name, schedule: s, ttl: ttl, job: job, opts: opts, clock: time.Now}
	return r.run(ctx)
}

// A runner is one call of Run.
type runner struct {
	locker   *redislock.Locker
	name     string
	schedule Schedule
	ttl      time.Duration
	job      func(context.Context, time.Time, *redislock.Lock) error
	opts     []redislock.AcquireOption
	clock    func() time.Time

	host         *standby.Host
	missed       time.Time // the tick from before the start that CatchUp takes up, if any
	behind       bool      // the current series of dropped ticks has been logged
	warnedOfWait bool
}

// now reads the wall clock alone, since ticks are times of day.
func (r *runner) now() time.Time { return r.clock().Round(0) }

func (r *runner) run(ctx context.Context) error {
	r.host = standby.NewHost(r.locker, r.name, r.ttl, r.opts)
	defer r.host.Log.Wait(ctx)
	if r.host.Shared {
		return fmt.Errorf("schedule: %w: a shared lock would let several hosts run a tick", errors.ErrUnsupported)
	}
	if r.host.Invalid != nil {
		return r.host.Invalid
	}
	upcoming, err := r.plan()
	if err != nil {
		return err
	}
	tick := upcoming
	if !r.missed.IsZero() {
		tick = r.missed
	}
	if tick.IsZero() { // as with February 30
		r.host.Log.Warn("redislock: a schedule has no ticks; the job will not run", "key", r.host.Key)
		return nil
	}
	// The first tick may be a month away, and a wrong password should show now.
	err = r.retry(ctx, upcoming, func() error { return r.host.CheckCredentials(ctx) })
	for err == nil && ctx.Err() == nil && !tick.IsZero() {
		tick, err = r.step(ctx, tick)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return err
}

// plan validates the schedule, sets r.missed and returns the first tick that is
// not yet due.
func (r *runner) plan() (upcoming time.Time, err error) {
	s, within, err := unwrap(r.schedule)
	if err != nil {
		return time.Time{}, err
	}
	r.schedule = verified{s}
	now := r.now()
	if upcoming, err = firstTick(r.schedule, now); err == nil {
		r.missed, err = recentTick(r.schedule, now, within)
	}
	return upcoming, err
}

// clockCheck is the longest sleep. Timers do not follow the wall clock when it
// is set, and may stop while the machine is suspended.
const clockCheck = time.Minute

// step sleeps toward tick, or runs the newest tick if that one is due. It
// returns the tick to go on with.
func (r *runner) step(ctx context.Context, tick time.Time) (next time.Time, err error) {
	now := r.now()
	if now.Before(tick) {
		// Usually next is tick. It is earlier if the clock has been set back, and
		// a clock that was a year ahead must not leave the host asleep for a year.
		if next, err = tickAfter(r.schedule, now); err == nil {
			retry.Sleep(ctx, min(next.Sub(now), clockCheck))
		}
		return next, err
	}
	newest, next, err := newestDue(r.schedule, tick, now)
	if err != nil {
		return next, err
	}
	if newest.After(tick) {
		r.fellBehind(tick)
	}
	return next, r.runTick(ctx, newest, next)
}

// runTick calls Once for tick, unless next is due before it gets the lock.
func (r *runner) runTick(ctx context.Context, tick, next time.Time) error {
	job := func(ctx context.Context, lock *redislock.Lock) error {
		if tick.Equal(r.missed) {
			r.host.Log.Info("redislock: catching up on a tick that was due before this host started", "key", r.host.Key, "tick", tick)
		}
		return r.job(ctx, tick, lock)
	}
	return r.retry(ctx, next, func() error {
		wait := min(r.host.Wait, r.until(next))
		if wait > 0 { // less than a millisecond would be logged as the caller's mistake
			wait = max(wait, time.Millisecond)
		}
		ran, err := r.locker.Once(ctx, r.name, tick, r.ttl, job, append(slices.Clip(r.opts), redislock.WithWait(wait))...)
		refused := !ran && own.Is(err, redislock.ErrNotAcquired)
		switch {
		case ran && ctx.Err() != nil && r.host.Log.IsDefault() && standby.OnlyCancellation(ctx, err):
			// A deploy has stopped the job, which happens to healthy programs.
		case ran && err != nil: // also at shutdown, which may lose the tick
			r.host.Log.Warn("redislock: a scheduled job failed", "key", r.host.Key, "tick", tick, "error", err)
		case !ran && !refused && own.Is(err, redislock.ErrNotRun):
			return err
		}
		if r.until(next) > 0 {
			r.behind = false
			if refused && ctx.Err() == nil && wait >= r.host.Wait {
				r.gaveUp(tick)
			}
		} else if refused {
			r.fellBehind(tick)
		}
		return nil
	})
}

// retry calls request until it succeeds or limit is due. It returns only errors
// that end Run.
func (r *runner) retry(ctx context.Context, limit time.Time, request func() error) error {
	var backoff retry.Backoff
	for {
		err := request()
		if err == nil {
			r.host.Served()
			return nil
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err := r.host.Failed(err, "redislock: a scheduled job cannot start; trying again"); err != nil {
			return err
		}
		retry.Sleep(ctx, min(backoff.Next(), r.until(limit)))
		if r.until(limit) <= 0 {
			return nil
		}
	}
}

// until returns the time until tick is due. The zero time never is.
func (r *runner) until(tick time.Time) time.Duration {
	if tick.IsZero() {
		return math.MaxInt64
	}
	return tick.Sub(r.now())
}

// fellBehind logs that this host has dropped tick, once for each series.
func (r *runner) fellBehind(tick time.Time) {
	if !r.behind {
		r.host.Log.Warn("redislock: a scheduled job is behind; going on with the newest tick", "key", r.host.Key, "tick", tick)
	}
	r.behind = true
}

// gaveUp logs once that a WithWait from the Locker's defaults has ended the wait
// for tick. That limit was probably meant for other calls.
func (r *runner) gaveUp(tick time.Time) {
	if r.host.WaitIsDefault && !r.warnedOfWait {
		r.host.Log.Warn("redislock: a default WithWait keeps this host from taking a job over; pass a longer WithWait to schedule.Run",
			"key", r.host.Key, "tick", tick, "wait", r.host.Wait)
	}
	r.warnedOfWait = true
}
