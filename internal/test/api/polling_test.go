package api

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// takeForeign gives the lock to a holder that ignores the queue, as another
// library would.
func (r *fakeRedis) takeForeign(ttl time.Duration) {
	require.NoError(r.T, r.Set("lock:a", "foreign"))
	if ttl > 0 {
		r.SetTTL("lock:a", ttl)
	}
}

// A foreign holder notifies no waiter. Polling detects its release within the
// time already waited or the poll interval, whichever is shorter.
func TestPollingDetectsForeignRelease(t *testing.T) {
	for _, held := range []time.Duration{
		10 * time.Millisecond, 90 * time.Millisecond, 150 * time.Millisecond, 700 * time.Millisecond,
		2 * time.Second, 4 * time.Second, time.Minute,
	} {
		for _, ttl := range []time.Duration{0, time.Hour} {
			t.Run(fmt.Sprintf("%s of %s", held, ttl), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					r.takeForeign(ttl)
					waiter := waitFor(t.Context(), r.locker(), "a", time.Hour)
					time.Sleep(held)
					r.Del("lock:a")
					released := time.Now()
					got := <-waiter
					require.NoError(t, got.err)
					require.LessOrEqual(t, got.at.Sub(released), min(max(held, 100*time.Millisecond), defaultPollInterval))
				})
			})
		}
	}
}

func TestBoundedWaitFindsAFreeLock(t *testing.T) {
	nothing := func(context.Context, *redislock.Lock) error { return nil }
	for _, kind := range []string{"deadline", "WithWait"} {
		for name, mode := range lockModes {
			t.Run(kind+", "+name, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					r.SetRTT(time.Millisecond)
					lk := r.locker()
					for i, limit := range []time.Duration{400 * time.Millisecond, time.Second, 3 * time.Second, 5 * time.Second, 30 * time.Second} {
						r.takeForeign(time.Hour)
						time.AfterFunc(limit-max(limit/10, 250*time.Millisecond), func() { r.Del("lock:a") })
						require.NoError(t, limitedCalls[kind](t.Context(), lk, limit, nothing, mode.options(i)...), limit)
					}
				})
			})
		}
	}
}

// The first waiter has backed off to the poll interval.
func TestBoundedWaitBehindAPatientOneFindsAFreeLock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		nothing := func(context.Context, *redislock.Lock) error { return nil }
		for _, limit := range []time.Duration{20 * time.Millisecond, 200 * time.Millisecond, time.Second} {
			r.takeForeign(time.Hour)
			patient := make(chan error)
			go func() { patient <- lk.WithLock(t.Context(), "a", time.Hour, nothing) }()
			time.Sleep(time.Minute)
			for checks := r.Requests(opAcquire); r.Requests(opAcquire) == checks; {
				time.Sleep(100 * time.Millisecond)
			}
			r.Del("lock:a")
			time.Sleep(time.Second)
			require.NoError(t, lk.WithLock(t.Context(), "a", time.Hour, nothing, redislock.WithWait(limit)), limit)
			require.NoError(t, <-patient)
		}
	})
}

// The same bound applies to a waiter that reaches the head of the queue behind
// a local holder whose key is then deleted.
func TestPollingDetectsDeletedLocalLock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		first, err := lk.Acquire(t.Context(), "a", time.Hour)
		require.NoError(t, err)
		second, third := waitFor(t.Context(), lk, "a", time.Hour), waitFor(t.Context(), lk, "a", time.Hour)
		time.Sleep(50 * time.Millisecond)
		require.NoError(t, first.Release(t.Context()))
		var waiter <-chan acquired
		select {
		case got := <-second:
			require.NoError(t, got.err)
			waiter = third
		case got := <-third:
			require.NoError(t, got.err)
			waiter = second
		}
		time.Sleep(50 * time.Millisecond)
		r.Del("lock:a")
		deleted := time.Now()
		got := <-waiter
		require.NoError(t, got.err)
		require.LessOrEqual(t, got.at.Sub(deleted), 200*time.Millisecond)
	})
}

func TestPollingBacksOffToPollInterval(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.takeForeign(time.Hour)
		ctx, cancel := sibling.WithCancel(t.Context())
		waiter := waitFor(ctx, r.locker(), "a", time.Hour)
		time.Sleep(2 * defaultPollInterval)
		begin := r.Requests(opAcquire)
		require.LessOrEqual(t, begin, 12, "attempts during the initial backoff")
		const intervals = 100
		time.Sleep(intervals * defaultPollInterval)
		attempts := r.Requests(opAcquire) - begin
		require.LessOrEqual(t, attempts, intervals*8/7+1, "jitter shortens an interval by at most an eighth")
		require.GreaterOrEqual(t, attempts, intervals)
		cancel()
		<-waiter
	})
}

// The lock changes hands many times while a process waits. Resetting the
// backoff each time would cost an extra request per turn.
func TestContendedNameRarelyPolls(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const processes, goroutines, section = 8, 8, 5 * time.Millisecond
		var lockers []*redislock.Locker
		for range processes {
			lockers = append(lockers, r.lockerOn(r.Connect()))
		}
		counts := takeTurnsFor(t, 20*time.Second, goroutines, lockers...)
		turns := 0
		for _, n := range counts {
			turns += n
		}
		require.Greater(t, turns, 3000)
		each := float64(r.Requests(opAcquire)+r.Requests(opRelease)) / float64(turns)
		t.Logf("%.3f requests for each of %d turns of %s", each, turns, section)
		require.Less(t, each, 1.1)
	})
}
