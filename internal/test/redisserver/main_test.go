package redisserver

import (
	"context"
	"fmt"
	"runtime"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// testTimeout limits the wait for an event that should be immediate.
const testTimeout = 10 * time.Second

// quietPeriod is how long a test waits to confirm that nothing happens.
const quietPeriod = 50 * time.Millisecond

func TestMain(m *testing.M) {
	SetDefaultParallelism(8)
	goleak.VerifyTestMain(m)
}

func testContext(t testing.TB) context.Context {
	ctx, cancel := context.WithTimeout(context.Background(), testTimeout)
	t.Cleanup(cancel)
	return ctx
}

// await receives from c, failing the test on timeout.
func await[T any](t testing.TB, c <-chan T) T {
	t.Helper()
	select {
	case v := <-c:
		return v
	case <-time.After(testTimeout):
		t.Fatal("timed out waiting on channel")
		panic("unreachable")
	}
}

// requireQuiet fails the test if it receives from c within quietPeriod.
func requireQuiet[T any](t testing.TB, c <-chan T) {
	t.Helper()
	select {
	case v := <-c:
		t.Fatalf("unexpected: %v", v)
	case <-time.After(quietPeriod):
	}
}

// inBackground runs f and returns its result on a channel.
func inBackground[T any](f func() T) <-chan T {
	c := make(chan T, 1)
	go func() { c <- f() }()
	return c
}

// fakeTB is a testing.TB that records failures, skips and output.
type fakeTB struct {
	testing.TB
	mu       sync.Mutex
	cleanups []func()
	output   string
	failed   bool
	skipped  bool
}

// runFake runs f and its cleanups with a fakeTB.
func runFake(t *testing.T, f func(t testing.TB)) *fakeTB {
	tb := &fakeTB{TB: t}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer tb.cleanup()
		f(tb)
	}()
	<-done
	return tb
}

func (tb *fakeTB) Cleanup(f func()) { tb.cleanups = append(tb.cleanups, f) }

func (tb *fakeTB) cleanup() {
	for i := len(tb.cleanups) - 1; i >= 0; i-- {
		tb.cleanups[i]()
	}
}

func (tb *fakeTB) record(format string, args ...any) {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	tb.output += fmt.Sprintf(format, args...) + "\n"
}

func (tb *fakeTB) Logf(format string, args ...any) { tb.record(format, args...) }

func (tb *fakeTB) Errorf(format string, args ...any) {
	tb.record(format, args...)
	tb.mu.Lock()
	defer tb.mu.Unlock()
	tb.failed = true
}

func (tb *fakeTB) Fatalf(format string, args ...any) {
	tb.Errorf(format, args...)
	runtime.Goexit()
}

func (tb *fakeTB) FailNow() {
	tb.Errorf("failed")
	runtime.Goexit()
}

func (tb *fakeTB) Skipf(format string, args ...any) {
	tb.record(format, args...)
	tb.skipped = true
	runtime.Goexit()
}

func (tb *fakeTB) Failed() bool {
	tb.mu.Lock()
	defer tb.mu.Unlock()
	return tb.failed
}
