package redislock

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/fakeredis"
)

func TestSetOperationsTakeOneRoundTrip(t *testing.T) {
	for _, n := range []int{2, 3, 50} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				var names []string
				for i := range n {
					names = append(names, fmt.Sprint(i))
				}
				lk := r.locker()
				r.WarmUpWithLatency()
				h := r.RecordTrips()
				var locks *Locks
				for i, f := range []func(){
					func() { locks = r.all(lk, names, time.Minute) },
					func() { require.NoError(t, locks.Extend(t.Context(), time.Hour)) },
					func() { require.NoError(t, locks.Release(t.Context())) },
					func() { locks = r.all(lk, names, time.Minute) },
					func() { require.NoError(t, locks.Release(context.Background())) },
				} {
					require.Equal(t, fakeredis.RTT, fakeredis.Elapsed(f))
					require.Len(t, h.Sizes(), i+1)
					require.Equal(t, n, h.Sizes()[i])
				}
				requireIdle(t, lk)
			})
		})
	}
}

func TestIncompleteBurstDoesNotDelayLaterRequests(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		locks := r.all(lk, abc, time.Minute)
		require.NoError(t, locks.Lock("b").Release(t.Context()))
		require.Zero(t, fakeredis.Elapsed(func() { require.NoError(t, locks.Release(t.Context())) }))
		r.RequireFree(abc...)

		lk.backend.Coalesce(10)
		lk.backend.Coalesce(10)
		lock, err := lk.Acquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.Zero(t, fakeredis.Elapsed(func() { require.NoError(t, lock.Release(t.Context())) }))
		requireIdle(t, lk)
	})
}

func TestLocksErrPrefersLoss(t *testing.T) {
	errOf := map[string]func(t *testing.T, locks *Locks) error{
		"Err":  func(_ *testing.T, locks *Locks) error { return locks.Err() },
		"Done": func(_ *testing.T, locks *Locks) error { <-locks.Done(); return locks.Err() },
		"Context": func(t *testing.T, locks *Locks) error {
			ctx, cancel := locks.Context(t.Context())
			defer cancel()
			require.Error(t, ctx.Err(), "the context starts out canceled")
			return context.Cause(ctx)
		},
	}
	for _, lost := range abc {
		for way, err := range errOf {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				locks := r.all(r.locker(), abc, time.Minute)
				for _, name := range abc {
					if l := locks.Lock(name); name == lost {
						r.Del("lock:" + name)
						l.lose(errGone)
					} else {
						require.NoError(t, l.Release(t.Context()))
					}
				}
				requireFailure(t, err(t, locks), opHold, "lock:"+lost, ErrLost)
				require.ErrorIs(t, locks.Release(t.Context()), ErrNotHeld, way)
			})
		}
	}
}

func TestRefreshDropsLostLockWithFreshLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		s := &setAcquisition{lk: r.locker(), ttl: time.Minute, opts: acquireOptions{inSet: true}}
		require.NoError(t, s.prepare(t.Context(), abc))
		require.NoError(t, s.acquire(t.Context()))
		s.entries[1].lock.lose(errGone)
		requireFailure(t, s.refresh(t.Context(), time.Now()), opAcquire, "lock:b")
		require.Equal(t, []int{1}, s.missing(len(abc)))
		s.giveBack(t.Context(), 0)
		s.awaitReleases(t.Context(), releaseGrace)
	})
}

// all calls AcquireAll and fails the test on error.
func (r *fakeRedis) all(lk *Locker, names []string, ttl time.Duration, opts ...AcquireOption) *Locks {
	r.T.Helper()
	locks, err := lk.AcquireAll(r.T.Context(), names, ttl, opts...)
	require.NoError(r.T, err)
	return locks
}

var abc = []string{"a", "b", "c"}
