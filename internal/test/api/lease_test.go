package api

import (
	"context"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

func TestTTLValidation(t *testing.T) {
	ttls := []time.Duration{
		math.MinInt64, -1, 0, 1, 999_999, 9 * time.Millisecond, redislock.MinTTL - 1,
		redislock.MinTTL, 10*time.Millisecond + 500*time.Microsecond, 10*time.Millisecond + 1, 24 * time.Hour, maxLease + time.Hour, math.MaxInt64,
	}
	for _, ttl := range ttls {
		for op, set := range ttlSetters {
			t.Run(fmt.Sprintf("%s/%d", op, ttl), func(t *testing.T) {
				fakeredis.SkipIfExpiryOverflows(t, ttl)
				inBubble(t, func(t *testing.T, r *fakeRedis) { set(t, r, ttl) })
			})
		}
	}
}

var ttlSetters = map[string]func(t *testing.T, r *fakeRedis, ttl time.Duration){
	"Acquire": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		setTTL(t, r, opAcquire, ttl, func() error {
			_, err := r.locker().Acquire(t.Context(), "a", ttl)
			return err
		})
	},
	"TryAcquire": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		setTTL(t, r, opAcquire, ttl, func() error {
			_, err := r.locker().TryAcquire(t.Context(), "a", ttl)
			return err
		})
	},
	"WithLock": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		if ttl < redislock.MinTTL {
			setTTL(t, r, opAcquire, ttl, func() error {
				return r.locker().WithLock(t.Context(), "a", ttl, func(context.Context, *redislock.Lock) error {
					require.Fail(t, "fn must not run")
					return nil
				})
			})
			return
		}
		require.NoError(t, r.locker().WithLock(t.Context(), "a", ttl, func(context.Context, *redislock.Lock) error {
			requireLease(t, r, ttl)
			return nil
		}))
	},
	"Extend": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		lock := r.acquire("a", time.Minute)
		setTTL(t, r, opExtend, ttl, func() error { return lock.Extend(t.Context(), ttl) })
		if ttl < redislock.MinTTL {
			require.Equal(t, time.Minute, r.TTL("lock:a"))
		}
	},
	"Resume": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		lock := r.acquire("a", time.Minute)
		setTTL(t, r, opResume, ttl, func() error {
			_, err := r.locker().Resume(t.Context(), "a", lock.Token(), ttl)
			return err
		})
	},
}

func setTTL(t *testing.T, r *fakeRedis, op string, ttl time.Duration, set func() error) {
	if ttl < redislock.MinTTL {
		var err error
		r.RequireNoCommands(func() { err = set() })
		requireFailure(t, err, op, "lock:a", redislock.ErrInvalidTTL)
		return
	}
	require.NoError(t, set())
	requireLease(t, r, ttl)
}

// requireLease checks that the lease in Redis is ttl rounded up to milliseconds
// and capped at maxLease.
func requireLease(t *testing.T, r *fakeRedis, ttl time.Duration) {
	t.Helper()
	left := r.TTL("lock:a")
	require.Positive(t, left)
	require.GreaterOrEqual(t, left, min(ttl, maxLease))
	require.Less(t, left-ttl, time.Millisecond)
	require.GreaterOrEqual(t, r.TTL("{lock:a}:fence"), left, "the fence record should last as long as the lease")
}

func TestTTLReturnsRemainingLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		time.Sleep(20 * time.Second)
		ttl, err := lock.TTL(t.Context())
		require.NoError(t, err)
		require.Equal(t, 40*time.Second, ttl)

		require.NoError(t, lock.Release(t.Context()))
		r.RequireNoCommands(func() { _, err = lock.TTL(t.Context()) })
		requireFailure(t, err, opTTL, "lock:a", redislock.ErrReleased)
	})
}

func TestValidityStartsWhenRequestIsSent(t *testing.T) {
	t.Parallel()
	for _, ttl := range []time.Duration{redislock.MinTTL, time.Second, 30 * time.Second, 24 * time.Hour} {
		t.Run(ttl.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.acquire("warm", time.Minute)
				r.Net.SetLatency(func() time.Duration { return time.Millisecond })
				sent := time.Now()
				lock := r.acquire("a", ttl)
				require.Equal(t, 2*time.Millisecond, time.Since(sent), "one round trip")
				require.Equal(t, sent.Add(fakeredis.Validity(ttl)), lock.Until())
				<-lock.Done()
				require.Equal(t, sent.Add(fakeredis.Validity(ttl)), time.Now())
			})
		})
	}
}

func TestEveryLeaseStartsWhenItsRequestIsSent(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const ttl, rtt = 30 * time.Second, 400 * time.Millisecond
		lk := r.locker()
		lock := r.acquireWith(lk, "a", time.Second)
		require.NoError(t, lock.Extend(t.Context(), time.Second)) // loads the script
		r.SetRTT(rtt)

		sent := time.Now()
		require.NoError(t, lock.Extend(t.Context(), ttl))
		require.Equal(t, sent.Add(fakeredis.Validity(ttl)), lock.Until(), "Extend")

		sent = time.Now()
		resumed, err := lk.Resume(t.Context(), "a", lock.Token(), ttl, redislock.WithWatchdog())
		require.NoError(t, err)
		before := resumed.Until()
		require.Equal(t, sent.Add(fakeredis.Validity(ttl)), before, "Resume")

		for resumed.Until().Equal(before) {
			time.Sleep(10 * time.Millisecond)
		}
		require.LessOrEqual(t, time.Until(resumed.Until()), fakeredis.Validity(ttl)-rtt, "renewal")

		waiter := waitFor(t.Context(), lk, "a", ttl)
		time.Sleep(5 * time.Second)
		// Release between two checks. One that overlapped would set the lease anew.
		for checks := r.Requests(opAcquire); r.Requests(opAcquire) == checks; {
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(rtt)
		sent = time.Now()
		require.NoError(t, resumed.Release(t.Context()))
		got := <-waiter
		require.NoError(t, got.err)
		require.Equal(t, sent.Add(fakeredis.Validity(ttl)), got.lock.Until(), "handoff")
	})
}

// The second request of a Resume, overtaken by its retry, can run after an Extend.
func TestValidityAllowsForLateResume(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		first := r.acquire("a", time.Hour)
		arrive := r.Net.Delay(opShorten)
		lock, err := r.locker().Resume(t.Context(), "a", first.Token(), 2*time.Second)
		require.NoError(t, err)
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		arrive()
		synctest.Wait()
		require.Equal(t, time.Hour, r.TTL("lock:a"))
		require.False(t, lock.Until().After(time.Now().Add(r.TTL("lock:a"))))
	})
}
