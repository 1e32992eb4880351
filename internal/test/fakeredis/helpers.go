package fakeredis

import (
	"context"
	"math"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// RequireNotContextError checks that err is an error, but not a context's.
func RequireNotContextError(t *testing.T, err error) {
	t.Helper()
	require.Error(t, err)
	require.NotErrorIs(t, err, context.Canceled)
	require.NotErrorIs(t, err, context.DeadlineExceeded)
}

// AwaitClosed waits for done to be closed, and fails the test after ten
// minutes. A running watchdog would keep synctest from detecting the hang.
func AwaitClosed(t *testing.T, done <-chan struct{}) {
	t.Helper()
	select {
	case <-done:
	case <-time.After(10 * time.Minute):
		require.Fail(t, "the channel was not closed")
	}
}

// Elapsed calls f and returns how long it took.
func Elapsed(f func()) time.Duration {
	start := time.Now()
	f()
	return time.Since(start)
}

// Concurrently calls f(0) to f(n-1) in separate goroutines and waits for them.
func Concurrently(n int, f func(i int)) {
	var calls sync.WaitGroup
	for i := range n {
		calls.Go(func() { f(i) })
	}
	calls.Wait()
}

// Validity returns how long a lease of ttl is documented to be valid, counted
// from when its request is sent.
func Validity(ttl time.Duration) time.Duration { return ttl - ttl/100 - 2*time.Millisecond }

// IsClosed reports whether c is closed, without blocking.
func IsClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// SkipIfExpiryOverflows skips the rest of the test if miniredis cannot keep a key
// for d. It parses milliseconds as an int, which holds 24 days on 32-bit systems.
func SkipIfExpiryOverflows(t *testing.T, d time.Duration) {
	t.Helper()
	if d.Milliseconds() > math.MaxInt {
		t.Skipf("miniredis cannot store an expiry of %v on this architecture", d)
	}
}
