package redisserver

import (
	"context"
	"testing"
	"time"

	"go.uber.org/goleak"
)

// testTimeout limits the wait for an event that should be immediate.
const testTimeout = time.Minute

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
