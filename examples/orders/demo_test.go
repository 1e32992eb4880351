package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// output is a writer that lets tests wait for a given line.
type output struct {
	mu    sync.Mutex
	text  bytes.Buffer
	waits []await
}

type await struct {
	line *regexp.Regexp
	seen chan struct{}
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	defer o.wake()
	return o.text.Write(b)
}

func (o *output) wake() {
	for i := len(o.waits) - 1; i >= 0; i-- {
		if w := o.waits[i]; w.line.Match(o.text.Bytes()) {
			close(w.seen)
			o.waits = append(o.waits[:i], o.waits[i+1:]...)
		}
	}
}

// await returns a channel that is closed once the output matches pattern.
func (o *output) await(pattern string) <-chan struct{} {
	o.mu.Lock()
	defer o.mu.Unlock()
	seen := make(chan struct{})
	o.waits = append(o.waits, await{regexp.MustCompile(pattern), seen})
	o.wake()
	return seen
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

func (o *output) requireMatch(t *testing.T, pattern string) {
	t.Helper()
	require.Regexp(t, "(?m)"+pattern, o.String())
}

func (o *output) requireNoMatch(t *testing.T, pattern string) {
	t.Helper()
	require.NotRegexp(t, "(?m)"+pattern, o.String())
}

// A fixture is a demo with its own miniredis.
type fixture struct {
	*demo
	output *output
	redis  *miniredis.Miniredis
}

func newFixture(t *testing.T, c config, orders []order) fixture {
	t.Helper()
	m := miniredis.NewMiniRedis()
	m.ClockTTL(true)
	require.NoError(t, m.Start())
	t.Cleanup(m.Close)
	var locker *redislock.Locker
	if !c.unsafe {
		client := redis.NewClient(&redis.Options{Addr: m.Addr(), MaxRetries: -1})
		t.Cleanup(func() { client.Close() })
		locker = newLocker(client)
	}
	output := &output{}
	d := newDemo(c, orders, newStore(t, orders), locker, output, style{})
	d.authorize = func(ctx context.Context, _ order) error { return ctx.Err() }
	d.backoffBase = time.Millisecond
	return fixture{demo: d, output: output, redis: m}
}

// wakeAfter ends the pause as soon as the output matches pattern. A timer could
// not hit that worst-case moment reliably.
func (r fixture) wakeAfter(pattern string) {
	r.stall = func(ctx context.Context, _ string) error {
		select {
		case <-r.output.await(pattern):
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(time.Minute):
			return fmt.Errorf("no line matched %s", pattern)
		}
	}
}

// finish runs the demo to completion and returns its audit.
func (r fixture) finish(t *testing.T) audit {
	t.Helper()
	require.NoError(t, r.run(t.Context()))
	got, err := r.store.audit(t.Context())
	require.NoError(t, err)
	r.printSummary(got, false)
	return got
}

// heldLocks returns the lock keys in Redis, excluding fence records.
func (r fixture) heldLocks() []string {
	var held []string
	for _, key := range r.redis.Keys() {
		if strings.HasPrefix(key, "orders-demo:lock:") {
			held = append(held, key)
		}
	}
	return held
}

// testTTL is long enough to avoid accidental lock losses on a busy machine
// under the race detector.
const testTTL = 500 * time.Millisecond

const chargedLine = `(?m)w\d+  O-006  charged 1\.06 EUR$`

func TestPausedWorkerIsRefusedAndEveryOrderChargedOnce(t *testing.T) {
	r := newFixture(t, config{workers: 4, ttl: testTTL, seed: 1}, someOrders(60))
	r.wakeAfter(chargedLine)
	got := r.finish(t)
	require.True(t, got.passed(), r.output)
	require.Equal(t, 1, got.Refusals, r.output)

	r.output.requireMatch(t, `w\d+  O-006  lock held.*, fence \d{16}$`)
	r.output.requireMatch(t, `w\d+  O-006  PAUSED for 1.5s`)
	r.output.requireMatch(t, `w\d+  O-006  delivered again`)
	r.output.requireMatch(t, `w\d+  O-006  AWAKE .* cause matches ErrLost: true$`)
	r.output.requireMatch(t, `w\d+  O-006  REFUSED: UPDATE … WHERE fence < \d{16} changed no row$`)
	r.output.requireMatch(t, `w\d+  O-006  WithLock returned ErrLost, (ErrNotHeld, )?errStale; message not acknowledged$`)
	r.output.requireMatch(t, `^  w\d  [ .#-]*#~*X`)
	r.output.requireMatch(t, `^  stale writes refused +1$`)
	r.output.requireMatch(t, `^OK: every order was charged exactly once \(60 of 60\)\.$`)
	require.Empty(t, r.heldLocks())
	requireRefusedFenceIsOlder(t, r.store)
}

func requireRefusedFenceIsOlder(t *testing.T, s *store) {
	t.Helper()
	var older bool
	require.NoError(t, s.db.QueryRowContext(t.Context(),
		`SELECT r.fence < c.fence AND r.worker <> c.worker FROM refusals r JOIN charges c USING (order_id)`).Scan(&older))
	require.True(t, older)
}

func TestWithoutLockThePausedWorkerChargesAgain(t *testing.T) {
	r := newFixture(t, config{workers: 4, ttl: testTTL, seed: 1, unsafe: true}, someOrders(60))
	r.wakeAfter(chargedLine)
	got := r.finish(t)
	require.False(t, got.passed())
	require.GreaterOrEqual(t, got.More, 1)
	require.Zero(t, got.Never)
	require.Equal(t, got.Orders, got.Once+got.More)

	r.output.requireMatch(t, `w\d+  O-006  CHARGED AGAIN: 1\.06 EUR for the second time$`)
	r.output.requireMatch(t, `^DOUBLE CHARGES: \d+ orders? (was|were) charged more than once, \d+ charges? too many\.$`)
	r.output.requireNoMatch(t, `\bOK\b`)
}

// A very short visibility timeout causes constant redelivery to many workers.
func TestChargedOnceHoweverOftenDelivered(t *testing.T) {
	r := newFixture(t, config{workers: 16, ttl: testTTL, seed: 7}, someOrders(60))
	r.wakeAfter(chargedLine)
	r.queue = newQueue(withDuplicates(someOrders(60), r.paused, 7), 5*time.Millisecond)
	r.authorize = func(ctx context.Context, _ order) error { return sleep(ctx, rand.N(3*time.Millisecond)) }
	got := r.finish(t)
	require.True(t, got.passed(), r.output)
	_, redelivered := r.queue.counts()
	require.Positive(t, redelivered)
}

// With a single worker the late write succeeds, and the redelivered message
// must not charge again.
func TestPauseWithSingleWorker(t *testing.T) {
	r := newFixture(t, config{workers: 1, ttl: 50 * time.Millisecond, seed: 1}, someOrders(10))
	got := r.finish(t)
	require.True(t, got.passed(), r.output)
	require.Zero(t, got.Refusals)
	r.output.requireMatch(t, `AWAKE .* cause matches ErrLost: true$`)
	r.output.requireMatch(t, `WithLock returned ErrLost`)
}

func TestInterruptionReleasesLocksAndLosesNothing(t *testing.T) {
	r := newFixture(t, config{workers: 3, ttl: time.Minute, seed: 1}, someOrders(30))
	ctx, cancel := context.WithCancel(t.Context())
	context.AfterFunc(t.Context(), cancel)
	go func() {
		<-r.output.await("PAUSED")
		cancel()
	}()
	require.NoError(t, r.run(ctx))
	require.NotContains(t, r.heldLocks(), "orders-demo:lock:"+r.paused, "WithLock must release the lock before it returns")
	require.Eventually(t, func() bool { return len(r.heldLocks()) == 0 }, 10*time.Second, time.Millisecond,
		"late grants must be released in the background")
	got, err := r.store.audit(t.Context())
	require.NoError(t, err)
	require.Equal(t, got.Orders, got.Once+got.Never)
	r.printSummary(got, true)
	r.output.requireMatch(t, `^INTERRUPTED: \d+ of 30 orders charged, 0 of them more than once; held locks are released\.$`)
}

func TestRunGivesUpWhenRedisStaysBroken(t *testing.T) {
	r := newFixture(t, config{workers: 2, ttl: testTTL, seed: 1}, someOrders(10))
	r.redis.SetError("MISCONF no disk")
	err := r.run(t.Context())
	require.ErrorContains(t, err, "gives up after 8 failures in a row")
	require.ErrorContains(t, err, "MISCONF no disk")
	r.output.requireMatch(t, `w\d+  tries again after: .*MISCONF no disk$`)
	got, err := r.store.audit(t.Context())
	require.NoError(t, err)
	require.Equal(t, 10, got.Never)
	r.printSummary(got, false)
	r.output.requireMatch(t, `^INCOMPLETE: 0 of 10 orders were charged\.$`)
}

func TestTransientFailureIsRetried(t *testing.T) {
	r := newFixture(t, config{workers: 2, ttl: testTTL, seed: 1}, someOrders(10))
	r.wakeAfter(`(?m)w\d+  O-001  charged`)
	var once sync.Once
	r.authorize = func(context.Context, order) (err error) {
		once.Do(func() { err = errors.New("provider is away") })
		return err
	}
	require.True(t, r.finish(t).passed(), r.output)
	r.output.requireMatch(t, `tries again after: .*provider is away$`)
}

func TestPlainOutputIsNarrowAndHasNoEscapes(t *testing.T) {
	output := &output{}
	code := cli(t.Context(), nil, output, io.Discard, style{})
	require.Zero(t, code, output)
	require.NotContains(t, output.String(), "\x1b")
	lines := strings.Split(output.String(), "\n")
	require.Less(t, len(lines), 60)
	for _, line := range lines {
		require.LessOrEqual(t, len([]rune(line)), 100, line)
	}
	output.requireMatch(t, `^300 orders, 5 workers, lease 400ms, embedded Redis, SQLite$`)
	output.requireMatch(t, `^orders\.csv \(shipped\): 8 malformed rows skipped$`)
	output.requireMatch(t, `^  line   42  unclosed or stray quote$`)
	output.requireMatch(t, `^OK: every order was charged exactly once \(300 of 300\)\.$`)
}

func TestColorsOnATerminal(t *testing.T) {
	r := newFixture(t, config{workers: 2, ttl: testTTL, seed: 1}, someOrders(10))
	r.style = style{terminal: true}
	r.timeline = newTimeline(r.output, r.style)
	r.stall = func(context.Context, string) error { return nil }
	require.True(t, r.finish(t).passed())
	r.output.requireMatch(t, `w\d  O-001  \x1b\[32mAWAKE in time: the lock is still held\x1b\[0m$`)
	r.output.requireMatch(t, `\x1b\[1;32mOK: every order was charged exactly once \(10 of 10\)\.\x1b\[0m$`)
	r.output.requireMatch(t, "\x1b\\[32m█")
}

// On a slow machine, reports of lost locks must not flood the output.
func TestLossLoggingIsLimited(t *testing.T) {
	r := newFixture(t, config{workers: 1, ttl: testTTL, seed: 1}, someOrders(10))
	w := worker{demo: r.demo, name: "w1"}
	for _, o := range someOrders(10) {
		w.logLockError(delivery{order: o}, redislock.ErrNotHeld)
	}
	r.printSummary(audit{}, false)
	require.Equal(t, 4, strings.Count(r.output.String(), "WithLock returned ErrNotHeld"), "the limit of three, plus the paused order")
	r.output.requireMatch(t, `^9 more locks were lost by workers too slow for a lease of 500ms`)
}
