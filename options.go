package redislock

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/dispatch"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
)

// MinTTL is the shortest lease allowed. Clock drift and network delay would use
// up too much of a shorter one.
const MinTTL = 10 * time.Millisecond

// MaxMetadata is the longest text, in bytes, that [WithMetadata] accepts. An
// oversized request would close the connection and fail its whole batch.
const MaxMetadata = 64 << 10

const (
	defaultPrefix         = "lock:"
	defaultFenceRetention = 5 * time.Minute
	defaultPollInterval   = 5 * time.Second
	minNodeTimeout        = time.Millisecond
	minQueueLifetime      = 10 * time.Minute
)

// Option configures a [Locker]. A nil Option does nothing.
//
// A duration needs its unit, as in 5*time.Second; a bare 5 means nanoseconds.
// The Locker logs one warning for each kind of Option or [AcquireOption] that
// is given a positive duration below a millisecond.
type Option func(*options)

type options struct {
	prefix         string
	logger         *slog.Logger     // nil without WithLogger
	log            *dispatch.Logger // delivers records to logger
	observers      []func(context.Context, Event)
	observer       *observer // nil without observers
	fenceRetention time.Duration
	pollInterval   time.Duration
	replicas       int
	replicaTimeout time.Duration
	strictReplicas bool // replicas acknowledge every lease, not only the first
	quorum         bool
	clustered      bool
	nodeTimeout    time.Duration // 0 derives it from the TTL

	plain    acquireOptions // defaults of Acquire and its relatives
	withLock acquireOptions // defaults of WithLock and WithLocks

	bare       *bareNumber
	warnedBare sync.Map // the names of the options that have been logged
}

func newOptions(opts []Option) *options {
	o := &options{
		prefix:         defaultPrefix,
		fenceRetention: defaultFenceRetention,
		pollInterval:   defaultPollInterval,
		withLock:       acquireOptions{watchdog: true, runsFn: true},
	}
	for _, opt := range opts {
		if opt != nil {
			opt(o)
		}
	}
	o.log = dispatch.NewLogger(o.logger)
	o.observer = newObserver(o.observers, o.log)
	o.warnOfBareNumbers(o.bare)
	o.warnOfBareNumbers(o.plain.bare)
	return o
}

// WithPrefix sets the prefix of every lock key. The default is "lock:", and it
// may be empty. Lockers exclude each other only if they use the same prefix,
// server and database.
func WithPrefix(prefix string) Option {
	prefix = strings.Clone(prefix)
	return func(o *options) { o.prefix = prefix }
}

// WithLogger sets the logger. Each incident, such as a lost lock or a release
// that finds nothing, logs one warning; docs/operations.md lists the messages.
// Tokens are shortened to eight characters. A nil logger turns logging off,
// unless another WithLogger sets one.
//
// Without this option, warnings and errors go to [slog.Default], and a healthy
// program logs nothing. A lock that is not renewed may be meant to expire, so
// its loss is then logged only if Release or Extend finds it.
//
// Records reach the handler in order from a background goroutine, so a slow
// handler delays no lock. A call waits briefly for its own record. If the
// handler falls far behind, records are counted and dropped. A record whose
// handler panics is lost.
func WithLogger(logger *slog.Logger) Option {
	return func(o *options) { o.logger = cmp.Or(logger, o.logger, slog.New(slog.DiscardHandler)) }
}

// WithObserver registers f to receive lock events, for metrics and traces. It
// may be given more than once, and a nil f is ignored. f must be safe for
// concurrent use.
//
// The result of a call is reported in the caller's goroutine, with its context,
// just before the call returns. Other events, such as renewals and losses, are
// reported in order from a background goroutine, with the values of the
// acquisition's context.
//
// An acquisition emits one [EventAcquired] per lock, or one [EventRefused]. For
// each lock, f returns from EventAcquired before it gets any other event, and
// the last event is exactly one of [EventReleased], [EventNotHeld], [EventLost]
// and [EventRevoked].
//
// f runs after the event has taken effect and may call the Locker and its
// locks. If it blocks, it delays only the reporting call or later background
// events. If it panics, the panic is logged. If it falls far behind, background
// events are dropped with a warning, but a lock's last event never is.
func WithObserver(f func(ctx context.Context, e Event)) Option {
	return func(o *options) {
		if f != nil {
			o.observers = append(o.observers, f)
		}
	}
}

// WithFenceRetention sets how long Redis keeps a name's last fencing token
// after the lock was acquired or extended, though never for less than the
// lease. The default is five minutes. Fences keep growing if the server's clock
// goes back by less than d, whether it is set back or the name moves to a
// server whose clock is behind, as in a failover. A fence that is ahead of the
// server's clock is kept for that much longer, up to a day.
//
// Each record takes about 170 bytes plus the length of a long name, and those
// of all processes add up. When many names are used only once, keep both d and
// the TTL short, and hash long names. WithFenceRetention panics unless d is
// positive.
func WithFenceRetention(d time.Duration) Option {
	mustBePositive("WithFenceRetention", d)
	return func(o *options) {
		o.fenceRetention = min(d, protocol.MaxLease)
		o.bare = o.bare.note("WithFenceRetention", d)
	}
}

// WithPollInterval sets the longest time that the first waiter for a name goes
// without checking Redis. The default is five seconds and the minimum 10 ms. It
// panics unless d is positive.
//
// A release by this package notifies the next waiter. Checks detect everything
// else, such as a key that was deleted or released by another library. They are
// frequent at first and slow down as the wait goes on. A waiter also checks
// when the holder's lease ends.
func WithPollInterval(d time.Duration) Option {
	mustBePositive("WithPollInterval", d)
	return func(o *options) {
		o.pollInterval = min(max(d, retry.MinBackoff), protocol.MaxLease)
		o.bare = o.bare.note("WithPollInterval", d)
	}
}

// WithOutageWait lets a new call wait up to d for Redis to come back, as from a
// restart or a failover. By default, a call waits through an outage only once it
// has seen the lock held. WithOutageWait panics unless d is positive.
//
// It applies to Acquire, AcquireAll, WithLock, WithLocks and Once. Their context
// and [WithWait] still limit them. It does not apply to calls that never wait,
// such as TryAcquire and Release, or to packages leader and schedule, which
// already outlast any outage.
//
// It covers transient errors, such as a refused connection, a timeout, LOADING
// and READONLY. Final errors, rejected credentials and [ErrNotReplicated] still
// end a call at once. A wrong address looks like an outage.
//
// Choose d to cover both the outage and the time that the client needs to
// reconnect. In a longer outage, a call returns the outage's error soon after d,
// or up to about 15 s later if the server is silent. d does not limit a call that
// has seen the lock held, or that queues behind such a call or a local holder.
//
// Limit the number of concurrent calls, since they pile up during an outage. A
// process that is short of CPU may not catch up with them afterwards.
func WithOutageWait(d time.Duration) Option {
	mustBePositive("WithOutageWait", d)
	return func(o *options) {
		o.plain.outageWait, o.withLock.outageWait = d, d
		o.bare = o.bare.note("WithOutageWait", d)
	}
}

// WithReplicas makes an acquisition wait up to timeout for n replicas to
// acknowledge it, using WAIT. If fewer do, the lock is released and the call
// fails with [ErrNotReplicated]. Keep timeout below the TTL and the client's
// ReadTimeout; Redis may overrun it by 100 ms. A quorum does not support this
// option.
//
// A failover is then less likely to lose a lock, but it still can. A replica
// that did not acknowledge may be promoted, and renewals and releases do not
// wait for replicas. A holder that is cut off together with the old primary
// keeps renewing there, while the new one grants the lock again. See
// [WithStrictReplicas].
//
// Concurrent acquisitions may share a WAIT, and then succeed or fail together.
// They never delay renewals or releases. An acquisition takes one more round
// trip on a Cluster, or if a release has handed it the lock. WithReplicas
// panics if n is negative or timeout is not positive.
func WithReplicas(n int, timeout time.Duration) Option {
	return withReplicas("WithReplicas", n, timeout, false)
}

// WithStrictReplicas is like [WithReplicas], but every lease counts only once n
// replicas have acknowledged it. Renewals, Extend and Resume also wait for
// replicas, and fail with [ErrNotReplicated] if too few acknowledge. The lock
// then keeps its acknowledged lease, unless the call asked for a shorter one,
// and a watchdog tries again until that lease ends. A release never waits for
// replicas.
//
// A failover gives no second holder if the promoted replica has acknowledged
// the holder's lease, the servers' clocks agree, and no server loses its data.
// A primary that restarts from a snapshot before any failover does lose data,
// and overwrites its replicas. To be certain, set n to the number of all
// replicas, since any of them can acknowledge, and sync every write to the
// append-only file.
//
// With fewer than n replicas, nothing is granted and held locks run out. So if
// all are required, any one server stops all locks, even for routine patching.
// Only a quorum with persistence is both safe and available; see [NewQuorum].
//
// Keep timeout well above the replicas' usual delay, and below a third of the
// TTL and the client's ReadTimeout. Of this option and WithReplicas, the later
// one counts. An n of 0 turns both off.
func WithStrictReplicas(n int, timeout time.Duration) Option {
	return withReplicas("WithStrictReplicas", n, timeout, true)
}

func withReplicas(option string, n int, timeout time.Duration, strict bool) Option {
	if n < 0 {
		panic(fmt.Sprintf("redislock: %s(%d): must not be negative", option, n))
	}
	mustBePositive(option, timeout)
	return func(o *options) {
		o.replicas, o.replicaTimeout = n, min(timeout, protocol.MaxLease)
		o.strictReplicas = strict && n > 0
		o.bare = o.bare.note(option, timeout)
	}
}

// WithNodeTimeout sets how long a Locker made by [NewQuorum] waits for one
// server's reply. Use it only if a silent server must cost less than it does by
// default, since calls then also fail when the servers or this host are merely
// slow.
//
// The default depends on the TTL, and grows while the majority is slow. See
// [Slow and lost servers] for the figures.
//
// d should be well above the round trip and well below the TTL, since an
// acquisition can wait for it twice while its lease is already running. Split
// votes and connection setup take extra time. A waiter that is woken has at least
// twice d to take its turn.
//
// Less than 1 ms counts as 1 ms. WithNodeTimeout panics unless d is positive.
//
// [Slow and lost servers]: https://github.com/redislock/redislock/blob/main/docs/quorum.md#slow-and-lost-servers
func WithNodeTimeout(d time.Duration) Option {
	mustBePositive("WithNodeTimeout", d)
	return func(o *options) {
		o.nodeTimeout = min(max(d, minNodeTimeout), protocol.MaxLease)
		o.bare = o.bare.note("WithNodeTimeout", d)
	}
}

// WithDefaults sets options for every acquisition of the Locker, including
// Resume. They override a method's own defaults and any earlier WithDefaults,
// and are overridden by the options of a call. An invalid value fails each
// acquisition that does not override it.
//
// A call cannot undo a default [WithShared] or [WithLimit], though it can set
// another limit.
func WithDefaults(opts ...AcquireOption) Option {
	opts = slices.Clone(opts)
	return func(o *options) { o.plain, o.withLock = o.plain.with(opts), o.withLock.with(opts) }
}

func mustBePositive(option string, d time.Duration) {
	if d <= 0 {
		panic(fmt.Sprintf("redislock: %s(%s): must be positive", option, d))
	}
}

// AcquireOption configures one acquisition. It is stateless and may be shared
// between calls. A nil AcquireOption does nothing.
type AcquireOption func(*acquireOptions)

type acquireOptions struct {
	watchdog   bool
	hasMaxHold bool
	hasWait    bool
	newToken   bool
	shared     bool
	limit      int
	maxHold    time.Duration
	minHold    time.Duration
	wait       time.Duration
	outageWait time.Duration
	metadata   string
	bare       *bareNumber

	// Set by the calling method.
	purpose Purpose // reported to observers
	runsFn  bool    // the call runs a function, so its errors match ErrNotRun
	inSet   bool    // the lock is one of a set, whose options apply once it is complete
}

// with returns a copy of o with opts applied.
func (o acquireOptions) with(opts []AcquireOption) acquireOptions {
	if len(opts) == 0 {
		return o
	}
	changed := o // escapes to the heap, unlike o
	for _, opt := range opts {
		if opt != nil {
			opt(&changed)
		}
	}
	return changed
}

func (o acquireOptions) check(quorum bool) error {
	if o.limit > 0 && quorum {
		return fmt.Errorf("%w: WithLimit on a quorum, where majorities do not bound the number of holders", errors.ErrUnsupported)
	}
	if o.shared && o.minHold > 0 {
		return fmt.Errorf("%w: WithMinHold on a shared lock", errors.ErrUnsupported)
	}
	if o.hasMaxHold && o.maxHold <= 0 {
		return fmt.Errorf("%w: a maximal hold of %s is not positive", ErrInvalidTTL, o.maxHold)
	}
	if o.minHold < 0 {
		return fmt.Errorf("%w: a minimal hold of %s is negative", ErrInvalidTTL, o.minHold)
	}
	if len(o.metadata) > MaxMetadata {
		return fmt.Errorf("%w: %d bytes are more than %d", ErrInvalidMetadata, len(o.metadata), MaxMetadata)
	}
	return nil
}

// WithWatchdog renews the lease every third of its TTL until the lock is
// released or lost. It is the default only in the methods that run a function,
// such as WithLock. Check the error of Release even with a watchdog.
//
// A watchdog uses a goroutine only while it renews. With thousands of locks,
// the first renewal may come early, to spread the load.
func WithWatchdog() AcquireOption {
	return func(o *acquireOptions) { o.watchdog = true }
}

// WithoutWatchdog leaves renewal to the caller ([Lock.Extend]).
func WithoutWatchdog() AcquireOption {
	return func(o *acquireOptions) { o.watchdog = false }
}

// WithMaxHold stops the watchdog d after the lock was granted, so that a holder
// that never finishes loses its lock within d + TTL. The default is no limit.
// It does not limit Extend, and has no effect on a lock without a watchdog. An
// acquisition with d <= 0 fails with ErrInvalidTTL.
//
// The holder's context ends only just before its lease, so work that is slow to
// stop overlaps with the next holder. Give the work a timeout shorter than d.
// The command's -max-hold differs: it ends the job, and keeps the lock until
// the job is over.
func WithMaxHold(d time.Duration) AcquireOption {
	return func(o *acquireOptions) {
		o.maxHold, o.hasMaxHold = min(d, protocol.MaxLease), true
		o.bare = o.bare.note("WithMaxHold", d)
	}
}

// WithMinHold keeps the name taken for at least d after the grant, on the
// server's clock. An earlier Release succeeds, but the next waiter is served
// only when d has passed. A negative d fails with [ErrInvalidTTL].
//
// Only Release starts the hold: it does not prolong the lease of a holder that
// dies or detaches, and a failed acquisition keeps nothing. Resume needs the
// option again, and also counts from the grant. [Info.Kept] reports a name in
// this state.
//
// The name is kept after failed work too, so a taken name does not show that
// the work is done. To deduplicate events such as webhooks, record the finished
// ones in your database. To complete a periodic job once, use [Locker.Once].
func WithMinHold(d time.Duration) AcquireOption {
	return func(o *acquireOptions) {
		o.minHold = min(d, protocol.MaxLease)
		o.bare = o.bare.note("WithMinHold", d)
	}
}

// WithWait limits how long an acquisition waits for the lock, or for all locks
// of a set. By default only ctx limits the wait. After d the call returns
// within 50 ms, with [ErrNotAcquired] and no context error. If d <= 0, it tries
// once. A call inside WithLock for the same name returns [ErrDeadlock],
// whatever d is. TryAcquire, TryWithLock and Resume ignore this option.
//
// A request that is in flight after d gets a moment for its reply, so even a
// very short wait can acquire a free lock. A wait that ends during an outage
// returns the outage instead of ErrNotAcquired.
func WithWait(d time.Duration) AcquireOption {
	return func(o *acquireOptions) {
		o.wait, o.hasWait = min(max(d, 0), protocol.MaxLease), true
		o.bare = o.bare.note("WithWait", d)
	}
}

// WithShared acquires a read lock, which is held together with other shared
// holders and never with an exclusive one. Each holder has its own token, lease
// and fence. A limit set by [WithLimit] still applies.
//
// All modes wait in one queue, and a shared request does not pass a waiter, so
// writers do not starve. There is no upgrade: acquiring the name again inside
// [Locker.WithLock] fails with [ErrDeadlock]. Combined with [WithMinHold], the
// acquisition fails with [errors.ErrUnsupported].
func WithShared() AcquireOption {
	return func(o *acquireOptions) { o.shared = true }
}

// WithLimit acquires one of n permits of a semaphore: a shared lock that is
// granted only while the name has fewer than n holders. The limit belongs to
// the request, so nothing is set up in Redis, and a caller with a higher limit
// can exceed n. A dead holder's permit returns when its lease ends.
//
// On a quorum the acquisition fails with [errors.ErrUnsupported], because
// different majorities could grant too many permits. Use n mutexes instead, as in
// examples/recipes/permit.go. WithLimit panics if n is less than 1.
func WithLimit(n int) AcquireOption {
	if n < 1 {
		panic(fmt.Sprintf("redislock: WithLimit(%d): must be at least 1", n))
	}
	return func(o *acquireOptions) { o.shared, o.limit = true, n }
}

// WithNewToken makes [Locker.Resume] replace the token and the fence, so that
// only one Resume of a token succeeds. Use it when the token may be delivered
// twice, as through a message queue. Other calls ignore it.
//
// In rare cases a second Resume still succeeds, because a delayed request of the
// original acquisition has taken the lock again with the old token.
func WithNewToken() AcquireOption {
	return func(o *acquireOptions) { o.newToken = true }
}

// WithMetadata stores a description of the holder beside its token. It appears
// in [Info] and in the errors of callers that are refused. It may contain any
// bytes; more than [MaxMetadata] fail with [ErrInvalidMetadata]. Resume keeps
// the existing metadata.
func WithMetadata(metadata string) AcquireOption {
	metadata = strings.Clone(metadata) // cleanup may need it after the call
	return func(o *acquireOptions) { o.metadata = metadata }
}

// checkTTL rejects a TTL below MinTTL.
func checkTTL(ttl time.Duration) error {
	if ttl < MinTTL {
		return fmt.Errorf("%w: %s is below %s", ErrInvalidTTL, ttl, MinTTL)
	}
	return nil
}

// config returns the settings that the scripts need. A queue outlives three poll
// intervals, so that a waiter refreshes it in time.
func (o *options) config() *protocol.Config {
	return &protocol.Config{
		Scripts: scripts, Prefix: o.prefix, FenceRetention: o.fenceRetention,
		QueueLifetime:  max(minQueueLifetime, min(o.pollInterval, protocol.MaxLease/3)*3),
		StrictReplicas: o.strictReplicas,
	}
}
