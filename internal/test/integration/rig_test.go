package integration_test

import (
	"bytes"
	"context"
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"log/slog"
	"runtime/debug"
	"runtime/pprof"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

const (
	// soon is the timeout for events with no documented bound.
	soon = 5 * time.Second
	// cleanupTimeout is the documented bound on removing an orphaned lock.
	cleanupTimeout = 15 * time.Second
	// tick is the interval at which tests poll a condition.
	tick = 2 * time.Millisecond
)

// A rig is a real server behind a relay that observes requests and injects
// faults.
type rig struct {
	server *redisserver.Server
	relay  *redisserver.Relay
	direct *redis.Client // bypasses the relay
	log    *logRecorder
	label  string

	mu       sync.Mutex
	learning string
	scripts  map[string]map[string]bool // operation -> hashes of its scripts
	waiters  []*requestWaiter
}

// A requestWaiter closes done after left more matching requests.
type requestWaiter struct {
	match redisserver.Match
	left  int
	done  chan struct{}
}

var rigs atomic.Int64

// newRig starts a server and a relay. It sets a pprof label that distinguishes
// the goroutines this test starts from those of parallel tests.
func newRig(t *testing.T, opts ...redisserver.Option) *rig {
	t.Helper()
	return newRigOn(t, redisserver.Start(t, opts...))
}

func newRigOn(t *testing.T, server *redisserver.Server) *rig {
	t.Helper()
	r := &rig{
		server:  server,
		relay:   redisserver.NewRelay(t, server.Addr()),
		direct:  server.Client(t, redisserver.NoRetry),
		log:     &logRecorder{},
		label:   fmt.Sprintf("rig-%d", rigs.Add(1)),
		scripts: make(map[string]map[string]bool),
	}
	pprof.SetGoroutineLabels(pprof.WithLabels(context.Background(), pprof.Labels("rig", r.label)))
	r.relay.OnRequest(r.onRequest)
	r.learn(t)
	r.relay.ForgetRequests()
	return r
}

// onRequest records script hashes during learn and wakes request waiters.
func (r *rig) onRequest(args []string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if hash := scriptOf(args); hash != "" && r.learning != "" {
		if r.scripts[r.learning] == nil {
			r.scripts[r.learning] = make(map[string]bool)
		}
		r.scripts[r.learning][hash] = true
	}
	kept := r.waiters[:0]
	for _, w := range r.waiters {
		if w.match(args) {
			w.left--
		}
		if w.left == 0 {
			close(w.done)
			continue
		}
		kept = append(kept, w)
	}
	r.waiters = kept
}

// scriptOf returns the hash of the script that a request runs, or "".
func scriptOf(args []string) string {
	switch {
	case len(args) > 1 && strings.EqualFold(args[0], "evalsha"):
		return strings.ToLower(args[1])
	case len(args) > 1 && strings.EqualFold(args[0], "eval"):
		sum := sha1.Sum([]byte(args[1]))
		return hex.EncodeToString(sum[:])
	}
	return ""
}

// learn runs each operation once to discover its scripts, so that tests need
// not know the protocol. It also warms the server's script cache.
func (r *rig) learn(t *testing.T) {
	t.Helper()
	ctx, lk := t.Context(), redislock.New(r.relay.Client(t))
	setOp := func(op string) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.learning = op
	}
	setOp("acquire")
	lock, err := lk.TryAcquire(ctx, "learn", time.Minute)
	require.NoError(t, err)
	_, err = lk.TryAcquire(ctx, "learn", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	setOp("extend")
	require.NoError(t, lock.Extend(ctx, time.Minute))
	setOp("resume")
	_, err = lk.Resume(ctx, "learn", lock.Token(), time.Minute)
	require.NoError(t, err)
	setOp("inspect")
	_, err = lk.Inspect(ctx, "learn")
	require.NoError(t, err)
	_, err = lock.TTL(ctx)
	require.NoError(t, err)
	setOp("release")
	require.NoError(t, lock.Release(ctx))
	for end := time.Now().Add(soon); !r.learnRenewal(t, lk, setOp); {
		require.True(t, time.Now().Before(end), "no renewal")
	}
}

// learnRenewal waits for a renewal. It returns false if the lock expires first,
// which can happen on a stalled machine.
func (r *rig) learnRenewal(t *testing.T, lk *redislock.Locker, setOp func(op string)) (renewed bool) {
	t.Helper()
	setOp("acquire")
	lock, err := lk.Acquire(t.Context(), "learn", 300*time.Millisecond, redislock.WithWatchdog())
	require.NoError(t, err)
	setOp("renew")
	select {
	case <-r.nthRequest(1, redisserver.Any()):
		renewed = true
	case <-lock.Done():
	}
	setOp("")
	_ = lock.Release(t.Context()) // may have expired
	return renewed
}

// op matches the requests of an operation: "acquire", "extend", "resume",
// "inspect", "release", or "renew" for the watchdog.
func (r *rig) op(op string) redisserver.Match {
	hashes := r.scripts[op]
	return func(args []string) bool { return hashes[scriptOf(args)] }
}

// opOn is like op but matches only the named lock.
func (r *rig) opOn(op, name string) redisserver.Match {
	return redisserver.And(r.op(op), forLock(name))
}

// forLock matches requests for the named lock.
func forLock(name string) redisserver.Match {
	key := keyOf(name)
	return func(args []string) bool { return slices.Contains(args[1:], key) }
}

func keyOf(name string) string   { return "lock:" + name }
func fenceOf(name string) string { return "{lock:" + name + "}:fence" }
func queueOf(name string) string { return "{lock:" + name + "}:queue" }

// queued returns the number of tickets queued for name.
func (r *rig) queued(name string) int64 {
	return r.direct.ZCard(context.Background(), queueOf(name)).Val()
}

// logOnFailure logs the state of the named lock if the test has failed.
func (r *rig) logOnFailure(t *testing.T, name string) {
	t.Helper()
	if !t.Failed() {
		return
	}
	ctx := context.Background()
	t.Logf("%s holds %q for another %s; in the queue are %q; inboxes: %q", keyOf(name), r.direct.Get(ctx, keyOf(name)).Val(),
		r.direct.PTTL(ctx, keyOf(name)).Val(), r.direct.ZRange(ctx, queueOf(name), 0, -1).Val(), r.inboxes())
}

// inboxes returns the inbox channels that have subscribers.
func (r *rig) inboxes() []string {
	return r.direct.PubSubChannels(context.Background(), "lock:inbox:*").Val()
}

// subscribers returns the number of subscribed connections.
func (r *rig) subscribers() int {
	return len(subscriberIDs(r.direct.ClientList(context.Background()).Val()))
}

// nthRequest returns a channel that is closed once n more matching requests
// have reached the relay.
func (r *rig) nthRequest(n int, match redisserver.Match) <-chan struct{} {
	r.mu.Lock()
	defer r.mu.Unlock()
	w := &requestWaiter{match: match, left: n, done: make(chan struct{})}
	r.waiters = append(r.waiters, w)
	return w.done
}

// await waits for event and fails the test on timeout.
func (r *rig) await(t testing.TB, event <-chan struct{}, what string) {
	t.Helper()
	awaitWithin(t, event, soon, what)
}

func awaitWithin(t testing.TB, event <-chan struct{}, within time.Duration, what string) {
	t.Helper()
	timer := time.NewTimer(within)
	defer timer.Stop()
	select {
	case <-event:
	case <-timer.C:
		require.FailNow(t, "no "+what+" within "+within.String())
	}
}

// locker returns a Locker that connects through the relay and logs to r.log.
func (r *rig) locker(t testing.TB, opts ...func(*redis.Options)) *redislock.Locker {
	return r.lockerWith(r.relay.Client(t, opts...))
}

func (r *rig) lockerWith(client redislock.Client, opts ...redislock.Option) *redislock.Locker {
	return redislock.New(client, append([]redislock.Option{redislock.WithLogger(slog.New(r.log))}, opts...)...)
}

// shortTimeouts is a client option that makes lost replies time out quickly.
func shortTimeouts(o *redis.Options) { ioTimeout(150 * time.Millisecond)(o) }

func ioTimeout(d time.Duration) func(*redis.Options) {
	return func(o *redis.Options) {
		o.ReadTimeout, o.WriteTimeout = d, d
		o.DialTimeout, o.DialerRetries = 2*time.Second, 1
	}
}

func noRetries(o *redis.Options)       { o.MaxRetries = -1 }
func contextTimeouts(o *redis.Options) { o.ContextTimeoutEnabled = true }
func defaultOptions(*redis.Options)    {}

// disconnect makes the server unreachable for clients of the relay.
func (r *rig) disconnect() { r.relay.Refuse(true); r.relay.Cut() }
func (r *rig) reconnect()  { r.relay.Refuse(false) }

// hold acquires a lock without waiting, or fails the test.
func hold(t testing.TB, lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) *redislock.Lock {
	t.Helper()
	lock, err := lk.TryAcquire(t.Context(), name, ttl, opts...)
	require.NoError(t, err)
	return lock
}

// value returns the value of the lock key, or "" if it does not exist.
func (r *rig) value(t testing.TB, name string) string {
	t.Helper()
	value, err := r.direct.Get(context.Background(), keyOf(name)).Result()
	if err != nil {
		require.ErrorIs(t, err, redis.Nil)
	}
	return value
}

func (r *rig) fence(t testing.TB, name string) int64 {
	t.Helper()
	fence, err := r.direct.Get(context.Background(), fenceOf(name)).Int64()
	require.NoError(t, err)
	return fence
}

func (r *rig) exists(key string) bool {
	n, err := r.direct.Exists(context.Background(), key).Result()
	return err == nil && n == 1
}

// awaitFree waits until the lock key no longer exists.
func (r *rig) awaitFree(t testing.TB, name string, within time.Duration) {
	t.Helper()
	free := func() bool {
		n, err := r.direct.Exists(context.Background(), keyOf(name)).Result()
		return err == nil && n == 0
	}
	require.Eventually(t, free, within, tick, "the key of %q is still there", name)
}

// awaitNoLocks waits until no lock key remains.
func (r *rig) awaitNoLocks(t testing.TB) {
	t.Helper()
	var held []string
	if !eventually(cleanupTimeout, func() bool {
		var err error
		held, err = r.direct.Keys(context.Background(), "lock:*").Result()
		return err == nil && len(held) == 0
	}) {
		require.FailNow(t, "leaked locks", "%v", held)
	}
}

// awaitIdle waits until the rig has no library goroutines other than inbox
// listeners, which linger briefly. See also awaitUnsubscribed.
func (r *rig) awaitIdle(t testing.TB, within time.Duration) {
	t.Helper()
	var left []string
	if !eventually(within, func() bool { left = slices.DeleteFunc(r.goroutines(), isInboxListener); return len(left) == 0 }) {
		require.FailNow(t, "leaked goroutines", strings.Join(left, "\n\n"))
	}
}

// eventually reports whether condition becomes true in time.
func eventually(within time.Duration, condition func() bool) bool {
	for end := time.Now().Add(within); ; time.Sleep(tick) {
		if condition() {
			return true
		}
		if time.Now().After(end) {
			return false
		}
	}
}

// A logRecorder is a slog.Handler that records warnings and errors.
type logRecorder struct {
	mu    sync.Mutex
	lines []string
}

func (l *logRecorder) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelWarn
}
func (l *logRecorder) WithAttrs([]slog.Attr) slog.Handler { return l }
func (l *logRecorder) WithGroup(string) slog.Handler      { return l }

func (l *logRecorder) Handle(_ context.Context, record slog.Record) error {
	line := record.Message
	record.Attrs(func(w slog.Attr) bool { line += " " + w.String(); return true })
	l.mu.Lock()
	defer l.mu.Unlock()
	l.lines = append(l.lines, line)
	return nil
}

// matching returns the lines that contain all of texts.
func (l *logRecorder) matching(texts ...string) (lines []string) {
	l.mu.Lock()
	defer l.mu.Unlock()
next:
	for _, line := range l.lines {
		for _, text := range texts {
			if !strings.Contains(line, text) {
				continue next
			}
		}
		lines = append(lines, line)
	}
	return lines
}

// losses returns the lines about lost locks, omitting the timeout warnings that
// a busy machine can cause.
func (l *logRecorder) losses() []string {
	return append(l.matching("lock lost"), l.matching("nothing to release")...)
}

// overshoot runs call and returns by how much it exceeded the documented limit
// of 50ms after ctx is done. The limit is a real timer in another goroutine, so
// scheduling delays affect both sides equally.
func overshoot(ctx context.Context, call func()) time.Duration {
	due := make(chan time.Time, 1)
	defer context.AfterFunc(ctx, func() {
		<-time.After(50 * time.Millisecond)
		due <- time.Now()
	})()
	call()
	returned := time.Now()
	if ctx.Err() == nil {
		return 0
	}
	return max(0, redisserver.Between(<-due, returned))
}

// jitter is the allowed skew between two timers with the same deadline.
const jitter = 5 * time.Millisecond

func isClosed(event <-chan struct{}) bool {
	select {
	case <-event:
		return true
	default:
		return false
	}
}

// wallTime returns how long f takes.
func wallTime(f func()) time.Duration {
	start := time.Now()
	f()
	return time.Since(start)
}

// activeTime returns how long f takes, excluding time spent waiting for a CPU.
func activeTime(f func()) time.Duration {
	start := time.Now()
	f()
	return redisserver.Since(start)
}

// during starts call, runs act once event fires, and returns call's result.
func during[T any](t testing.TB, event <-chan struct{}, call func() (T, error), act func()) (T, error) {
	t.Helper()
	wait := goCall(call)
	awaitWithin(t, event, soon, "event")
	act()
	return wait(t)
}

// A pendingLock waits for the result of an acquisition started with goCall.
type pendingLock = func(testing.TB) (*redislock.Lock, error)

// goCall runs call in a new goroutine and returns a function that waits for its
// result.
func goCall[T any](call func() (T, error)) func(testing.TB) (T, error) {
	type result struct {
		value T
		err   error
	}
	results := make(chan result, 1)
	go func() {
		value, err := call()
		results <- result{value, err}
	}()
	return func(t testing.TB) (T, error) {
		t.Helper()
		timer := time.NewTimer(4 * soon)
		defer timer.Stop()
		select {
		case r := <-results:
			return r.value, r.err
		case <-timer.C:
			require.FailNow(t, "the call did not return")
			panic("unreachable")
		}
	}
}

// A spyContext closes waiting when the wait loop first checks it. Nothing else
// shows that a goroutine has queued behind a local waiter or holder.
type spyContext struct {
	context.Context
	once    sync.Once
	waiting chan struct{}
}

func (c *spyContext) Err() error {
	if bytes.Contains(debug.Stack(), []byte(".waitLoop(")) {
		c.once.Do(func() { close(c.waiting) })
	}
	return c.Context.Err()
}

// startLocalWaiter starts an Acquire and returns once it has joined lk's local
// queue.
func startLocalWaiter(ctx context.Context, t testing.TB, lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) pendingLock {
	t.Helper()
	watched := &spyContext{Context: ctx, waiting: make(chan struct{})}
	wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(watched, name, ttl, opts...) })
	awaitWithin(t, watched.waiting, soon, "local waiter")
	return wait
}

// slowPoller returns a Locker that relies on pushes. Its poll interval is an
// hour, so the gap between polls keeps doubling.
func (r *rig) slowPoller(t testing.TB, opts ...func(*redis.Options)) *redislock.Locker {
	return r.lockerWith(r.relay.Client(t, opts...), redislock.WithPollInterval(time.Hour))
}

// finishWaiter waits for an acquisition and calls checkAndRelease.
func (r *rig) finishWaiter(t testing.TB, wait pendingLock) *redislock.Lock {
	t.Helper()
	lock, err := wait(t)
	require.NoError(t, err)
	r.checkAndRelease(t, lock)
	return lock
}

// checkAndRelease checks that Redis agrees with lock, and releases it.
func (r *rig) checkAndRelease(t testing.TB, lock *redislock.Lock) {
	t.Helper()
	require.NoError(t, lock.Err())
	value := r.value(t, lock.Name())
	assert.Equal(t, lock.Token(), strings.SplitN(value, " ", 2)[0], "the key holds another token")
	assert.Equal(t, r.fence(t, lock.Name()), lock.Fence())
	require.NoError(t, lock.Release(context.Background()))
}

// awaitClean waits until no lock, ticket or in-flight request remains.
func (r *rig) awaitClean(t testing.TB) {
	t.Helper()
	r.awaitNoLocks(t)
	r.awaitIdle(t, cleanupTimeout)
	queues := func() []string { return r.direct.Keys(context.Background(), "*:queue").Val() }
	if !eventually(soon, func() bool { return len(queues()) == 0 }) {
		require.FailNow(t, "leaked tickets", "%v", queues())
	}
}

// awaitUnsubscribed is like awaitClean but also waits for every inbox to close
// its subscription and stop its goroutine.
func (r *rig) awaitUnsubscribed(t testing.TB) {
	t.Helper()
	r.awaitClean(t)
	gone := func() bool { return len(r.inboxes()) == 0 && r.subscribers() == 0 && len(r.goroutines()) == 0 }
	require.Eventually(t, gone, 5*time.Second, tick, "leaked subscription")
}
