package redislock

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/waitq"
)

// A Lock is the handle of one acquisition. It ends when the lock is released,
// detached or lost, and never becomes valid again.
//
// Its methods are safe for concurrent use. On a nil or zero Lock they return
// errors or zero values instead of panicking, and its contexts are canceled.
type Lock struct {
	lk       *Locker
	spec     *protocol.Spec // owned by claim
	claim    backend.Claim
	fence    int64
	granted  int64        // server time in microseconds, or 0 if unknown
	observed *observation // nil without an observer
	watchdog *watchdog    // nil if the lock is never renewed

	term      lease.Term            // its Err says whether and why the handle has ended
	reported  atomic.Pointer[error] // the result of Err, once it is final
	tableSlot [1]*Lock              // lets handleTable list a token without allocating

	mu                 sync.Mutex
	state              state
	inPartialSet       bool    // the lock belongs to a set that is still being acquired
	runsFn             bool    // WithLock will release it; see endRevoked
	ownerless          bool    // nobody is left to repeat a failed release
	listed             bool    // in Locker.handles
	mayExpireOnPurpose bool    // neither renewed nor released by the library
	overran            bool    // the lease had ended before the first release
	setLog             *setLog // limits the warnings of a set; may be nil
	lossLogged         bool
	mustFlush          bool          // see hasWarningToFlush
	minHold            time.Duration // counted from the grant
	extending          chan struct{} // serializes Extend; allocated on demand
	release            *release      // the latest release, or nil
	siblings           []*Lock       // the token's other handles, as of the releases
	settle             *time.Timer   // ends stateUnconfirmed

	// unanswered is the first attempt to release that may have run without a
	// reply. Only the running release accesses it.
	unanswered    releaseTime
	unansweredErr error
}

// newLock returns the handle for a grant.
func (lk *Locker) newLock(a *acquisition, g waitq.Grant) *Lock {
	l := a.newHandle()
	l.start(a, g)
	return l
}

// newHandle returns a handle in statePending.
func (a *acquisition) newHandle() *Lock {
	return &Lock{lk: a.lk, spec: a.Spec, claim: a.claim, observed: a.observed, inPartialSet: a.opts.inSet}
}

// start starts tracking the lease of a grant. It returns false if the handle has
// ended while it was pending.
func (l *Lock) start(a *acquisition, g waitq.Grant) bool {
	if l.observed != nil {
		l.observed.granted(a.via(g.Source), l.spec.Token.Text, g.Fence, l.spec.Keys.Shared)
	}
	l.lk.fences.Acquired(l.spec.Keys.Lock)
	l.mu.Lock()
	l.fence, l.granted = g.Fence, g.Server
	l.mayExpireOnPurpose = !a.opts.watchdog && !a.opts.runsFn
	if a.opts.watchdog || a.opts.inSet {
		l.watchdog = &watchdog{lock: l, inSet: a.opts.inSet}
	}
	started := l.move(onGrant, nil)
	if started {
		l.term.Start(&l.lk.clocks, g.Anchor, a.TTL, l.checkLease)
	}
	l.mu.Unlock()
	if started && !a.opts.inSet {
		l.activate(a.opts, 0)
	}
	return started
}

// activate applies the options that take effect when the caller gets the lock.
// age is the time since the grant, which is nonzero for a member of a set.
func (l *Lock) activate(opts acquireOptions, age time.Duration) {
	l.mu.Lock()
	l.inPartialSet = false
	if opts.minHold > 0 {
		l.minHold = opts.minHold + age
	}
	l.runsFn = opts.runsFn && l.state != stateEnded
	l.syncWithState()
	l.mu.Unlock()
	if opts.watchdog {
		l.watchdog.start(opts)
	} else {
		l.watchdog.stop()
	}
}

func (l *Lock) isZero() bool { return l == nil || l.lk == nil }

// Name returns the name of the lock.
func (l *Lock) Name() string {
	if l.isZero() {
		return ""
	}
	return l.lk.naming.NameOf(l.spec.Keys.Lock)
}

// String returns the name and the fence. It omits the token, so it is safe to
// log.
func (l *Lock) String() string {
	if l.isZero() {
		return "no lock"
	}
	return fmt.Sprintf("%s (fence %d)", l.Name(), l.fence)
}

// Key returns the Redis key of the lock: the prefix followed by the name.
func (l *Lock) Key() string {
	if l.isZero() {
		return ""
	}
	return l.spec.Keys.Lock
}

// Token returns the random UUIDv4 of this acquisition. Treat it as a secret: it
// is enough to release the lock or to adopt it with [Locker.Resume].
func (l *Lock) Token() string {
	if l.isZero() {
		return ""
	}
	return l.spec.Token.Text
}

// Fence returns the fencing token, which is greater than that of every earlier
// acquisition of the same name. The package comment states the one exception. A
// resource that stores the greatest fence it has seen and rejects smaller ones
// is safe from a holder that was paused past its lease.
func (l *Lock) Fence() int64 {
	if l.isZero() {
		return 0
	}
	return l.fence
}

// Metadata returns the text given to [WithMetadata] when the lock was first
// acquired.
func (l *Lock) Metadata() string {
	if l.isZero() {
		return ""
	}
	return l.spec.Metadata
}

// Until returns the local time at which the lease ends unless it is renewed.
// That is at least 1% of the TTL plus 2 ms before the key expires in Redis. An
// Extend to a shorter TTL takes effect here as soon as it is called. After the
// lock has ended, Until returns the last value.
func (l *Lock) Until() time.Time {
	if l.isZero() {
		return time.Time{}
	}
	return l.term.Until()
}

// TTL returns the remaining lease according to Redis, or -1 ns if the key's
// expiry was removed. It returns [ErrNotHeld] if the key no longer holds the
// lock's token, [ErrReleased] after Release and [ErrDetached] after Detach. A
// lock that has expired locally may still have a lease in Redis.
//
// It takes one round trip, or a few if requests fail in transit, and
// returns within 50 ms of the end of ctx.
func (l *Lock) TTL(ctx context.Context) (time.Duration, error) {
	if l.isZero() {
		return 0, l.wrapErr(opTTL, errNoLock)
	}
	for _, ended := range []error{ErrReleased, ErrDetached} {
		if own.Is(l.cause(), ended) {
			return 0, l.wrapErr(opTTL, ended)
		}
	}
	token := l.spec.Token.Text
	r, err := l.lk.backend.Inspect(ctx, protocol.Inspection{Keys: &l.spec.Keys, Token: token})
	switch {
	case err != nil:
		return 0, l.requestFailed(opTTL, err)
	case r.HeldBy(token):
		return r.TTL(), nil
	case r.RevokedFrom(token):
		return 0, l.wrapErr(opTTL, errRevoked)
	}
	return 0, l.wrapErr(opTTL, ErrNotHeld)
}

// closed is a reusable closed channel.
var closed = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()

// Done returns a channel that is closed when the lock is lost or detached, or a
// request to release it is sent.
func (l *Lock) Done() <-chan struct{} {
	if l.isZero() {
		return closed
	}
	return l.term.Context().Done()
}

// Err returns nil while the lock is held. Afterwards it always returns the same
// error, which matches [ErrLost], [ErrReleased] or [ErrDetached]. If Release
// finds that the lock was lost, Err matches ErrLost, unless it already returned
// ErrReleased while the request was in flight. For a nil or zero Lock, it
// matches [ErrNotHeld].
//
// Call Err just before an irreversible step. It sends nothing but reads the
// clocks, so after a pause of the process or the machine it reports an expired
// lease at once, while Done and contexts may lag by up to a second. Only
// [Lock.Fence] protects against a pause after the call.
func (l *Lock) Err() error {
	if l.isZero() {
		return &Error{Op: opHold, Err: errNoLock}
	}
	if err := l.cause(); err != nil {
		return l.report(err)
	}
	return nil
}

// report makes err the result of Err, unless that is already final, and returns
// the result.
func (l *Lock) report(err error) error {
	l.reported.CompareAndSwap(nil, &err)
	return *l.reported.Load()
}

// cause is like Err but leaves the result open, so a release in flight can
// still turn it into a loss.
func (l *Lock) cause() error {
	if err := l.reported.Load(); err != nil {
		return *err
	}
	if l.term.Err() == nil && l.term.Expired() {
		l.lose(l.expiryCause()) // the timer is late, or the machine was suspended
	}
	return l.term.Err()
}

// Context returns a child of parent that is canceled when the lock ends, with
// the value of [Lock.Err] at that moment as its cause. Call the cancel function
// when the context is no longer needed.
//
// The context ends before the lease can expire in Redis, provided that the
// rates of both clocks differ by less than 1% and the process is not paused.
//
// After [Locker.Revoke], the next holder may start as soon as these contexts
// are canceled. Work that needs time to stop should use [Locker.WithLock].
func (l *Lock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	if l.isZero() {
		return canceled(parent, l.Err())
	}
	if err := l.cause(); err != nil {
		return canceled(parent, err)
	}
	return l.term.Derive(parent)
}

// canceled returns a child of parent that has ended with cause.
func canceled(parent context.Context, cause error) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	cancel(cause)
	return ctx, func() {}
}

// checkHeld returns nil if the holder may still use and extend the lock, or else
// the reason. Even a failed release counts, since it may still take effect or be
// repeated.
func (l *Lock) checkHeld() error {
	ended := l.cause()
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case own.Is(l.term.Err(), ErrDetached): // read under l.mu, because Detach also sets l.release
		return ErrDetached
	case l.release != nil:
		return ErrReleased
	case ended != nil:
		return ErrNotHeld
	}
	return nil
}

// Detach ends the handle without releasing the lock, and returns its token.
// Another process can pass the token to [Locker.Resume]; otherwise the name
// stays taken until the lease ends. Detach sends nothing and does not block.
//
// Renewal stops, and the lock's methods and contexts report [ErrDetached].
// Inside [Locker.WithLock], Detach cancels fn's context and is not an error. If
// the handle has ended or is being released, Detach does nothing and returns
// "".
//
// If the next Resume keeps the token, a delayed request can cut its lease or take
// its lock without the new holder knowing. That can give two holders. The request
// can come from:
//
//   - an Extend or Resume that shortened a lease and ended early, as when its
//     context ended or its process died. That risk lasts for one window; see
//     [Lock.Extend];
//   - an Extend or Resume of version 8e401dd that shortened a lease;
//   - any Extend or Resume of version 03b0731 or earlier, even a successful one;
//   - a Resume with [WithNewToken] that failed or was canceled.
//
// Giving WithNewToken to every Resume prevents this.
func (l *Lock) Detach() string {
	if l.isZero() || l.cause() != nil {
		return ""
	}
	if detached := l.endUnreleased(onDetach, nil); !detached {
		return ""
	}
	return l.spec.Token.Text
}

// asHolder describes the lock for the errors of local waiters.
func (l *Lock) asHolder() *holder {
	sent, _, _ := l.term.Confirmed()
	return newHolder(l.Name(), l.term.TTL()-time.Since(sent), l.fence, " "+l.spec.Metadata)
}

// checkLease ends the lock if its lease has expired.
func (l *Lock) checkLease() {
	if l.term.Check() {
		l.lose(l.expiryCause())
	}
}

// expiryCause explains why the lease ran out.
func (l *Lock) expiryCause() *lossError {
	if l.watchdog.pastMaxHold() {
		return &lossError{why: "its lease ended, which was not renewed any more because of WithMaxHold"}
	}
	if _, _, err := l.term.Confirmed(); err != nil {
		return &lossError{why: "its lease ended, and renewing it failed: " + err.Error()}
	}
	return &lossError{why: "its lease ended", routine: true}
}

// warnLocked logs a warning, unless no caller has received the lock yet. l.mu
// must be held.
func (l *Lock) warnLocked(warn func(string, ...any), message string, err error, extra ...any) {
	if l.inPartialSet {
		return
	}
	args := []any{"key", l.spec.Keys.Lock, "token", shortToken(l.spec.Token.Text), "fence", l.fence, "error", err}
	warn(message, append(args, extra...)...)
}

// flushLog waits briefly for the log record that accompanies err, if any,
// because the program may exit as soon as it sees the error.
func (l *Lock) flushLog(ctx context.Context, err error) {
	if own.Is(err, ErrNotHeld) || own.Is(err, ErrLost) || own.As(err, new(*failure.PanicError)) || l.hasWarningToFlush() {
		l.lk.log.Wait(ctx)
	}
}

// wrapErr wraps err in an [Error].
func (l *Lock) wrapErr(op string, err error) error {
	return &Error{Op: op, Key: l.Key(), Err: err}
}

// requestFailed is like wrapErr, but adds the remedy if Redis has refused a
// request. wrapErr does not look for one, since every release calls it.
func (l *Lock) requestFailed(op string, err error) error {
	return l.lk.requestFailed(op, l.Key(), err)
}
