package redislock

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/window"
)

// Locks is a set of locks acquired by [Locker.AcquireAll] or
// [Locker.WithLocks]. The set is held as long as all its locks are.
//
// Each operation on the set, including renewal, keeps a limited number of
// requests in flight, so a large set does not starve other locks. Its
// bookkeeping takes a few microseconds per name, which adds to any documented
// time limit. During an outage, Extend and Release fail without waiting for
// every name to time out. The text of an error lists at most 100 names, but
// errors.Is sees the errors of all.
//
// The methods are safe for concurrent use. On a nil or zero Locks they return
// errors and do not panic.
type Locks struct {
	locks    []*Lock               // sorted by name
	reported atomic.Pointer[error] // the result of Err, once it is final

	watchOnce sync.Once
	ending    lease.Ending // ends with the first lock, once watch has run
}

// windowSize returns the number of names that a set works on at a time.
func (lk *Locker) windowSize() int {
	if lk.opts.quorum {
		return window.QuorumSize
	}
	return window.Size
}

// single reports whether one Lock can stand in for the set. For an empty set
// that is the nil Lock.
func (ls *Locks) single() (*Lock, bool) {
	if ls == nil || len(ls.locks) == 0 {
		return nil, true
	}
	return ls.locks[0], len(ls.locks) == 1
}

// Lock returns the lock with the given name, or nil if it is not in the set.
func (ls *Locks) Lock(name string) *Lock {
	if ls == nil {
		return nil
	}
	i, found := slices.BinarySearchFunc(ls.locks, name, func(l *Lock, name string) int {
		return strings.Compare(l.Name(), name)
	})
	if !found {
		return nil
	}
	return ls.locks[i]
}

// Release releases every lock as [Lock.Release] does, and returns the joined
// errors of those that failed. It skips locks that are already released or
// detached; if all are, the error matches [ErrReleased] or [ErrDetached]. A
// failed call can be repeated. Release returns within 50 ms of the end of ctx.
func (ls *Locks) Release(ctx context.Context) error {
	if l, ok := ls.single(); ok {
		return l.Release(ctx)
	}
	errs := ls.release(ctx, deadline.Budget{Cancel: ctx.Done(), Grace: releaseGrace})
	first := errs[0]
	if errs = slices.DeleteFunc(errs, isReleasedOrDetached); len(errs) == 0 {
		return first
	}
	err := joinAll(errs)
	ls.flushLog(ctx, err)
	return err
}

// release returns the result of releasing each lock within one budget.
func (ls *Locks) release(ctx context.Context, budget deadline.Budget) []error {
	for _, l := range slices.Backward(ls.locks) {
		if l.observed != nil {
			defer l.observed.leaveRelease(ctx, l.observed.enterRelease())
		}
	}
	errs := make([]error, len(ls.locks))
	for i, r := range startReleases(ctx, ls.locks) {
		errs[i] = ls.locks[i].awaitRelease(ctx, r, &budget)
	}
	return errs
}

// isReleasedOrDetached reports whether err means that the holder has already
// released or detached the lock.
func isReleasedOrDetached(err error) bool {
	return own.Is(err, ErrReleased) || own.Is(err, ErrDetached)
}

// startReleases is Lock.startRelease for many locks. The first locks are sent
// last, so that a set that waits for them finds the others free.
func startReleases(ctx context.Context, locks []*Lock) []*release {
	releases := make([]*release, len(locks))
	var unsent []int
	for i, l := range slices.Backward(locks) {
		var begun bool
		if releases[i], begun = l.beginRelease(); begun {
			unsent = append(unsent, i)
		}
	}
	if len(unsent) == 0 {
		return releases
	}
	size := locks[0].lk.windowSize()
	locks[0].lk.backend.Coalesce(min(len(unsent), size))
	outage := breaker{limit: size}
	go window.Each(len(unsent), size, func(i int) {
		l, r := locks[unsent[i]], releases[unsent[i]]
		if err := outage.err(); err != nil {
			l.completeRelease(ctx, r, err)
			return
		}
		outage.record(l.releaseInBackground(ctx, r))
	})
	return releases
}

// Extend sets the lease of every lock to ttl as [Lock.Extend] does. It extends
// those that it can, and returns the joined errors of the others.
func (ls *Locks) Extend(ctx context.Context, ttl time.Duration) error {
	if l, ok := ls.single(); ok || checkTTL(ttl) != nil {
		return l.Extend(ctx, ttl)
	}
	errs := extendAll(ctx, ls.locks, ttl)
	for i, l := range ls.locks {
		if errs[i] != nil {
			errs[i] = l.requestFailed(opExtend, errs[i])
		} else if l.observed != nil {
			l.observed.extended(ctx, l.term.Remaining())
		}
	}
	err := joinAll(errs)
	ls.flushLog(ctx, err)
	return err
}

// extendAll returns the result of extending each lock.
func extendAll(ctx context.Context, locks []*Lock, ttl time.Duration) []error {
	if len(locks) == 0 {
		return nil
	}
	// With a context that cannot end, requests would run in the window's
	// goroutines, where a panicking client hook would crash the program.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	errs := make([]error, len(locks))
	size := locks[0].lk.windowSize()
	outage := breaker{limit: size}
	burst := min(len(locks), size)
	locks[0].lk.backend.Coalesce(burst)
	window.Each(len(locks), size, func(i int) {
		if errs[i] = outage.err(); errs[i] == nil {
			errs[i] = locks[i].extend(ctx, min(ttl, protocol.MaxLease), burst)
			outage.record(errs[i])
		}
	})
	for _, l := range locks { // only now, or the waits would add up
		l.awaitCuts(ctx)
	}
	for i, l := range locks {
		errs[i] = l.extendResult(errs[i])
	}
	return errs
}

// A breaker fails the rest of an operation once a whole window of locks in a
// row has met an outage. Otherwise each window would wait for its own timeouts.
type breaker struct {
	limit    int
	failures atomic.Int32
	tripped  atomic.Pointer[error]
}

func (b *breaker) record(err error) {
	if err == nil || own.Is(err, ErrNotHeld) || isReleasedOrDetached(err) || !failure.IsTransient(err) {
		b.failures.Store(0)
	} else if b.failures.Add(1) == int32(b.limit) {
		b.tripped.Store(&err)
	}
}

func (b *breaker) err() error {
	if err := b.tripped.Load(); err != nil {
		return *err
	}
	return nil
}

// Done returns a channel that is closed when any of the locks ends. See
// [Lock.Done].
func (ls *Locks) Done() <-chan struct{} {
	if l, ok := ls.single(); ok {
		return l.Done()
	}
	ls.watchOnce.Do(ls.watch)
	return ls.ending.Context().Done()
}

// Err returns nil while all locks are held. After that it always returns the
// same error: that of a lock that has ended, and of a lost one if there is any.
// Like [Lock.Err], it checks the clocks, and does so for every lock.
func (ls *Locks) Err() error {
	if l, ok := ls.single(); ok {
		return l.Err()
	}
	err := ls.cause()
	if err == nil {
		return nil
	}
	ls.reported.CompareAndSwap(nil, &err)
	return *ls.reported.Load()
}

// cause is like Err, but leaves the result open.
func (ls *Locks) cause() error {
	if err := ls.reported.Load(); err != nil {
		return *err
	}
	cause := ls.ending.Err()
	for _, l := range ls.locks {
		if own.Is(cause, ErrLost) {
			break
		}
		if err := l.cause(); cause == nil || own.Is(err, ErrLost) {
			cause = err
		}
	}
	return cause
}

// Context returns a child of parent that ends when any of the locks does, with
// that lock's error as its cause. See [Lock.Context].
func (ls *Locks) Context(parent context.Context) (context.Context, context.CancelFunc) {
	if l, ok := ls.single(); ok {
		return l.Context(parent)
	}
	ls.watchOnce.Do(ls.watch)
	if err := ls.cause(); err != nil {
		return canceled(parent, err)
	}
	return ls.ending.Derive(parent)
}

// watch arranges for the first lock that ends to end the set.
func (ls *Locks) watch() {
	end := func(cause error) { ls.ending.End(cause) }
	for _, l := range ls.locks {
		l.term.OnEnd(end)
	}
}

// The next four methods implement guard.

func (ls *Locks) holds(on backend.Backend, key string) bool {
	l := ls.Lock(strings.TrimPrefix(key, ls.locks[0].lk.opts.prefix))
	return l != nil && l.holds(on, key)
}

func (ls *Locks) lost() error {
	for _, l := range ls.locks {
		if err := l.lost(); err != nil {
			return err
		}
	}
	return nil
}

func (ls *Locks) finish(ctx context.Context, returned bool) error {
	longest := ls.locks[0]
	for _, l := range ls.locks {
		l.disown()
		if l.term.Remaining() > longest.term.Remaining() {
			longest = l
		}
	}
	errs := ls.release(ctx, longest.finishBudget(ctx, returned && ls.lost() == nil))
	return joinAll(slices.DeleteFunc(errs, isReleasedOrDetached))
}

func (ls *Locks) flushLog(ctx context.Context, err error) {
	ls.locks[max(0, slices.IndexFunc(ls.locks, (*Lock).hasWarningToFlush))].flushLog(ctx, err)
}

// joinAll joins the non-nil errors in errs, which it modifies. A single error
// is returned as it is.
func joinAll(errs []error) error {
	switch errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) {
	case 0:
		return nil
	case 1:
		return errs[0]
	}
	return &setError{errs}
}

// A setError holds the errors of several locks. Its text is a single line that
// lists at most maxListed of them.
type setError struct{ errs []error }

const maxListed = 100

func (e *setError) Unwrap() []error { return e.errs }

func (e *setError) Error() string {
	var texts []string
	for _, err := range e.errs[:min(len(e.errs), maxListed)] {
		texts = append(texts, err.Error())
	}
	if more := len(e.errs) - maxListed; more > 0 {
		texts = append(texts, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(texts, "; ")
}
