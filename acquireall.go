package redislock

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/window"
)

// MaxNames is the maximum number of names, counting duplicates, in one call of
// [Locker.AcquireAll] or [Locker.WithLocks].
const MaxNames = 100_000

// AcquireAll acquires all the named locks, each with a lease of ttl, or none of
// them. The order of names does not matter, and duplicates are ignored. Calls
// with overlapping names cannot deadlock. Code that nests locks on the same
// names must take them in ascending order, or it and these calls can block each
// other.
//
// A large set takes several round trips, so ttl and any time limit must allow
// for its size. With WithWait(0), exactly one of several simultaneous calls for
// the same free set succeeds. Calls for different, overlapping sets can all fail.
//
// AcquireAll waits for taken names one at a time, as [Locker.Acquire] does.
// Meanwhile it may hold some of the others. It gives those back if the wait
// drags on, so that one busy name does not tie up the rest.
//
// If no single wait exceeds W, AcquireAll waits at most (n+3)*W for n names,
// however busy they are. On return, every lease has at least 90% of ttl left,
// provided that one request for each name takes less than 2% of ttl in total.
//
// ctx, the options and the errors are those of Acquire, and apply to the whole
// set. [WithMinHold] and [WithMaxHold] count from the last grant. [Error.Key]
// identifies the name that failed. An invalid name, an empty list or more than
// [MaxNames] names return [ErrInvalidName] without contacting Redis.
//
// A failed call releases what it has acquired. It does so before it returns if
// there is time, and otherwise in the background; see [Locker.Drain].
func (lk *Locker) AcquireAll(ctx context.Context, names []string, ttl time.Duration, opts ...AcquireOption) (*Locks, error) {
	return lk.acquireAll(ctx, names, ttl, lk.opts.plain.with(opts))
}

// WithLocks runs fn while holding all the named locks. It acquires them as
// [Locker.AcquireAll] does, and otherwise behaves like [Locker.WithLock]: the
// leases are renewed, fn's context ends when any lock is lost, and all locks
// are released however fn ends. WithLock's time limits for the release apply to
// the whole set.
func (lk *Locker) WithLocks(ctx context.Context, names []string, ttl time.Duration, fn func(ctx context.Context, locks *Locks) error, opts ...AcquireOption) error {
	if fn == nil {
		panic("redislock: WithLocks(nil): a function is needed")
	}
	locks, err := lk.acquireAll(ctx, names, ttl, lk.opts.withLock.with(opts))
	if err != nil {
		return err
	}
	return runUnder(ctx, locks, fn)
}

func (lk *Locker) acquireAll(ctx context.Context, names []string, ttl time.Duration, opts acquireOptions) (*Locks, error) {
	if len(names) <= MaxNames {
		names = slices.Compact(slices.Sorted(slices.Values(names)))
	}
	if len(names) == 1 {
		lock, err := lk.acquire(ctx, names[0], ttl, opts)
		if err != nil {
			return nil, err
		}
		return &Locks{locks: []*Lock{lock}}, nil
	}
	opts.inSet = true
	s := &setAcquisition{lk: lk, ttl: ttl, opts: opts, start: time.Now()}
	err := s.prepare(ctx, names)
	if err == nil {
		err = s.acquire(ctx)
	}
	if err != nil {
		s.emitRefused(ctx, err)
		return nil, err
	}
	locks := make([]*Lock, len(names))
	log := newSetLog(lk.log, len(names))
	for i, e := range s.entries {
		e.lock.logLossTo(log)
		e.lock.activate(opts, time.Since(e.grantedAt))
		locks[i] = e.lock
	}
	s.emitAcquired(ctx)
	return &Locks{locks: locks}, nil
}

// A setAcquisition is one call of AcquireAll. It tries the names in sorted
// order, a batch at a time, and waits for the first one that is refused.
//
//   - Before it waits, it releases the names after that one. A waiter thus holds
//     only smaller names, so waiters cannot form a cycle.
//   - It keeps the smaller names only for as long as the call has taken so far.
//     A long section therefore does not tie up other names. Releasing them at
//     once would starve the call, since two busy names may never be free
//     together.
//
// Each name has its own requests. One script for all of them would not work on
// a cluster, and a sharding proxy may silently run it on the first key's shard.
type setAcquisition struct {
	lk       *Locker
	ttl      time.Duration
	opts     acquireOptions
	start    time.Time
	renewals *window.Timers

	entries   []setEntry // sorted by name
	low, high int        // all of entries[:low] are held, and none of entries[high:]
	releases  []*release // begun by giveBack and not yet awaited

	wasteAllowance int   // requests that may still be wasted; see batchSize
	grantStreak    int   // grants since the last refusal
	replied        bool  // Redis has replied; see outlasts
	refusal        error // the latest error that matches ErrNotAcquired
}

// A setEntry is the state of one name.
type setEntry struct {
	*acquisition
	used      bool       // the acquisition's token has been sent
	attempts  attemptLog // of failed tries, for the observer
	lock      *Lock      // nil unless held
	grantedAt time.Time
	err       error     // why the last try failed
	failedAt  time.Time // and when; the rest of its batch can take much longer
}

// prepare validates all arguments, so that a bad one causes no traffic.
func (s *setAcquisition) prepare(ctx context.Context, names []string) (err error) {
	if len(names) == 0 {
		err = fmt.Errorf("%w: there is none", ErrInvalidName)
	} else if len(names) > MaxNames {
		err = fmt.Errorf("%w: %d names exceed the limit of %d", ErrInvalidName, len(names), MaxNames)
	}
	if err != nil {
		nameless := acquisition{lk: s.lk, opts: s.opts, Spec: new(protocol.Spec)}
		return nameless.failed(err)
	}
	s.entries = make([]setEntry, len(names))
	for i, name := range names {
		if s.entries[i].acquisition, err = s.lk.newAcquisition(ctx, opAcquire, name, s.ttl, s.opts); err != nil {
			return err
		}
	}
	for _, e := range s.entries {
		if heldByCaller(ctx, s.lk.backend, e.Keys.Lock) {
			return e.failed(ErrDeadlock)
		}
	}
	s.wasteAllowance = 3 * min(len(names), s.lk.windowSize())
	s.renewals = &window.Timers{Size: s.lk.windowSize(), OnBurst: s.lk.backend.Coalesce}
	return nil
}

// acquire acquires every name with a fresh lease, or gives all of them back.
func (s *setAcquisition) acquire(ctx context.Context) (err error) {
	var cancel func()
	if s.opts.wait > 0 {
		ctx, cancel = failure.Limited(ctx, s.opts.wait, replyGrace)
	} else {
		ctx, cancel = context.WithCancel(ctx) // see extendAll
	}
	defer cancel()
	defer func() {
		if err != nil {
			s.giveBack(ctx, 0)
			s.awaitReleases(ctx, releaseGrace)
		}
	}()

	batch, refused := s.firstStep()
	for losses := 0; ; batch = nil {
		if len(refused) > 0 {
			start := time.Now()
			kept, err := s.wait(ctx, refused[0])
			if err != nil {
				return err
			}
			if !kept {
				// Sections are long. Check the other busy names before taking
				// free ones that might have to be released again.
				batch = refused[1:min(len(refused), 1+s.batchSize())]
			}
			// A long wait may mean an outage, so forget earlier losses. The
			// floor is for TTLs shorter than the call's own requests.
			if time.Since(start) > max(s.ttl, time.Second) {
				losses = 0
			}
		}
		if len(batch) == 0 {
			batch = s.missing(s.batchSize())
		}
		sent := time.Now()
		if refused, err = s.try(ctx, batch); err != nil {
			return err
		}
		if len(s.missing(1)) > 0 {
			continue
		}
		lost := s.refresh(ctx, sent)
		if lost == nil {
			return nil
		}
		losses++
		if losses == retry.MaxAttempts {
			return lost // probably the TTL is too short for so many names
		}
	}
}

// firstStep returns either the first batch to try or a name to wait for. If
// both are nil, the call starts with a full batch.
func (s *setAcquisition) firstStep() (batch, busy []int) {
	// Simultaneous calls could each get a part of the set, and all fail unless
	// they wait. The first name decides which of them goes on.
	if s.opts.hasWait && s.opts.wait == 0 {
		return []int{0}, nil
	}
	if i := slices.IndexFunc(s.entries, setEntry.busyLocally); i >= 0 {
		return nil, []int{i}
	}
	// If the first name was refused last time, it has probably been handed to
	// a waiter since. Taking the other names would only hold that waiter up.
	if key := s.lk.contendedSet.Load(); key != nil && *key == s.entries[0].Keys.Lock {
		s.lk.contendedSet.CompareAndSwap(key, nil)
		return []int{0}, nil
	}
	return nil, nil
}

// busyLocally reports whether this Locker holds or waits for the name.
func (e setEntry) busyLocally() bool { return e.lk.queues.Busy(e.Keys.Lock) }

// batchSize returns the number of names to try next. A refusal wastes up to two
// requests for each later name in its batch. Once the allowance for that is
// spent, batches start at one name after each refusal and then double, so the
// waste stays proportional to the progress.
func (s *setAcquisition) batchSize() int {
	return min(max(1, s.wasteAllowance/2, s.grantStreak), s.lk.windowSize())
}

// missing returns the indices of the first n names that are not held.
func (s *setAcquisition) missing(n int) (indices []int) {
	for s.low < s.high && s.entries[s.low].lock != nil {
		s.low++
	}
	for i := s.low; i < len(s.entries) && len(indices) < n; i++ {
		if s.entries[i].lock == nil {
			indices = append(indices, i)
		}
	}
	return indices
}

// try tries a batch of names without waiting, and returns those to wait for.
func (s *setAcquisition) try(ctx context.Context, batch []int) (refused []int, err error) {
	s.awaitReleases(ctx, 0) // or the call would be refused by its own locks
	overtime, inOutage := s.waitExpired(), false
	s.lk.backend.Coalesce(len(batch))
	window.Each(len(batch), len(batch), func(i int) { s.entries[batch[i]].try(ctx) })
	for _, i := range batch {
		e := &s.entries[i]
		switch {
		case e.lock != nil:
			s.hold(i)
			continue
		case own.Is(e.err, ErrNotAcquired):
			s.refusal = e.err
		case overtime && ctx.Err() != nil && s.refusal != nil:
			err = s.refusal // report contention, not an outage
		case err != nil, s.outlasts(e.err):
			inOutage = inOutage || failure.IsRedirect(e.err) // it may lead to a dead primary
		case e.failedAt.Sub(s.start) < s.opts.outageWait && failure.IsTransient(e.err):
			inOutage = true // the wait for the name gets the rest of that time
		default:
			err = e.err
		}
		refused = append(refused, i)
	}
	s.wasteAllowance -= len(refused)
	s.replied = s.replied || !inOutage
	return refused, err
}

// try tries the name once, with a new token. If ctx has ended, e.err keeps the
// previous error, which is more informative.
func (e *setEntry) try(ctx context.Context) {
	if e.used {
		a, err := e.lk.newAcquisition(ctx, opAcquire, e.name(), e.TTL, e.opts)
		if err != nil {
			return
		}
		a.blocker, e.acquisition = e.blocker, a
	}
	e.used = true
	lock, err := e.acquisition.try(ctx)
	if e.err == nil || !failure.IsContextError(err) {
		e.lock, e.err = lock, err
	}
	if lock != nil {
		return
	}
	if e.failedAt = time.Now(); e.observed != nil {
		e.attempts.add(e.observed.attempts.count, e.observed.attempts.times...)
	}
}

// hold records that name i was granted. Its lease is renewed at least until the
// set is complete.
func (s *setAcquisition) hold(i int) {
	e := &s.entries[i]
	e.grantedAt, _, _ = e.lock.term.Confirmed()
	e.lock.watchdog.startOn(s.renewals.New(e.lock.watchdog.renew))
	s.high = max(s.high, i+1)
	s.grantStreak++
}

// wait acquires name i, and reports whether that was quick enough to keep the
// names before it.
func (s *setAcquisition) wait(ctx context.Context, i int) (kept bool, err error) {
	e := &s.entries[i]
	if e.err != nil && (ctx.Err() != nil || s.waitExpired()) {
		return false, e.giveUp(ctx)
	}
	s.wasteAllowance -= 2 * s.giveBack(ctx, i)
	s.grantStreak = 0
	if key := e.Keys.Lock; i == 0 && e.err != nil {
		s.lk.contendedSet.Store(&key)
	}

	givenBack := make(chan struct{})
	timer := time.AfterFunc(time.Since(s.start), func() {
		s.giveBack(ctx, 0)
		close(givenBack)
	})
	err = s.acquireOne(ctx, e)
	if kept = timer.Stop(); !kept {
		<-givenBack
	}
	if err == nil {
		s.replied = true
		s.hold(i)
	}
	return kept, err
}

// acquireOne waits for one name. Unlike Acquire, it outlasts a failure of its
// first request, if Redis has already replied to the set.
func (s *setAcquisition) acquireOne(ctx context.Context, e *setEntry) error {
	var backoff retry.Backoff
	for {
		opts := s.opts
		opts.wait = max(0, opts.wait-time.Since(s.start))
		if opts.outageWait > 0 { // zero would turn the option off
			opts.outageWait = max(1, opts.outageWait-time.Since(s.start))
		}
		e.lock, e.err = s.lk.acquire(ctx, e.name(), s.ttl, opts)
		if e.err == nil || own.Is(e.err, ErrNotAcquired) || !s.outlasts(e.err) || ctx.Err() != nil || s.waitExpired() {
			return e.err
		}
		if !retry.Sleep(ctx, backoff.Next()) {
			return e.giveUp(ctx)
		}
	}
}

// outlasts reports whether the call goes on after a request failed with err.
func (s *setAcquisition) outlasts(err error) bool {
	return (s.replied || isTie(err)) && !failure.EndsWait(err) || failure.IsMoving(err)
}

func (s *setAcquisition) waitExpired() bool {
	return s.opts.hasWait && time.Since(s.start) >= s.opts.wait
}

// giveUp returns e.err, combined with the error of the caller's context if that
// has ended.
func (e *setEntry) giveUp(ctx context.Context) error {
	switch {
	case !failure.IsContextError(failure.ContextError(ctx)), failure.IsContextError(e.err):
		return e.err
	case own.Is(e.err, ErrNotAcquired):
		return e.failed(fmt.Errorf("%w: %w", ErrNotAcquired, failure.ContextError(ctx)))
	}
	return e.failed(endedInOutage(ctx, errors.Unwrap(e.err)))
}

// refresh extends the leases that had aged when the last batch was sent. It
// gives back the locks that are lost or cannot be extended, and returns an
// error if there were any.
func (s *setAcquisition) refresh(ctx context.Context, lastBatch time.Time) (err error) {
	var aged, lost []*Lock
	for _, e := range s.entries {
		if sent, _, _ := e.lock.term.Confirmed(); lastBatch.Sub(sent) > s.ttl/20 {
			aged = append(aged, e.lock)
		}
	}
	failures := make(map[*Lock]error)
	for i, err := range extendAll(ctx, aged, s.ttl) {
		if err != nil {
			failures[aged[i]] = err
		}
	}
	for i := range s.entries {
		e := &s.entries[i]
		failure := failures[e.lock]
		if e.lock.cause() != nil {
			failure = backend.ErrLate // not ErrLost: the caller never had it
		}
		if failure != nil {
			lost, e.lock = append(lost, e.lock), nil
			s.low, err = min(s.low, i), e.failed(failure)
		}
	}
	s.drop(ctx, lost)
	return err
}

// giveBack starts releasing the locks of entries[from:], and returns their
// number.
func (s *setAcquisition) giveBack(ctx context.Context, from int) int {
	var locks []*Lock
	for i := from; i < s.high; i++ {
		if e := &s.entries[i]; e.lock != nil {
			locks, e.lock = append(locks, e.lock), nil
		}
	}
	s.low, s.high = min(s.low, from), min(s.high, from)
	s.drop(ctx, locks)
	return len(locks)
}

// drop starts releasing locks that the caller will not get.
func (s *setAcquisition) drop(ctx context.Context, locks []*Lock) {
	for _, l := range locks {
		l.disown()
		l.skipMinHold()
	}
	s.releases = append(s.releases, startReleases(ctx, locks)...)
}

// awaitReleases waits a limited time for the releases that drop has started, and
// at most grace after the end of ctx.
func (s *setAcquisition) awaitReleases(ctx context.Context, grace time.Duration) {
	windows := time.Duration(1 + len(s.releases)/s.lk.windowSize())
	budget := deadline.Budget{Limit: min(windows*finishGrace, finishLimit), Cancel: ctx.Done(), Grace: grace}
	if s.opts.wait > 0 { // ctx outlasts the wait, so part of the grace is gone
		left := s.opts.wait - time.Since(s.start) + replyGrace + withdrawGrace/2
		budget.Limit = min(budget.Limit, max(1, left))
	}
	for _, r := range s.releases {
		if !budget.Wait(r.done) {
			break
		}
	}
	// If ctx has ended, keep the releases for acquire's deferred cleanup.
	if ctx.Err() == nil {
		s.releases = nil
	}
}

// emitAcquired reports every lock to the observer.
func (s *setAcquisition) emitAcquired(ctx context.Context) {
	if s.lk.opts.observer == nil {
		return
	}
	returned := false
	defer func() {
		if !returned { // the observer called runtime.Goexit
			s.giveBack(ctx, 0)
		}
	}()
	for _, e := range s.entries {
		e.lock.observed.setAcquired(s.start, e.attempts)
		e.lock.observed.acquired(ctx)
	}
	returned = true
}

// emitRefused reports the name that made the call fail.
func (s *setAcquisition) emitRefused(ctx context.Context, err error) {
	var failure *Error
	if s.lk.opts.observer != nil && own.As(err, &failure) {
		o := s.lk.opts.observer.observe(ctx, strings.TrimPrefix(failure.Key, s.lk.opts.prefix), failure.Key)
		o.began, o.base.Shared = s.start, s.opts.shared
		o.refused(ctx, "", err)
	}
}
