package redislocktest_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

func TestAdvance(t *testing.T) {
	const ttl = time.Minute
	watchdog := redislock.WithWatchdog()
	for name, c := range map[string]struct {
		opts []redislock.AcquireOption
		down bool
		by   time.Duration
		left time.Duration // remaining lease, or 0 if lost
	}{
		"lease ages":              {by: 20 * time.Second, left: 40 * time.Second},
		"lease ends":              {by: ttl},
		"watchdog renews":         {opts: []redislock.AcquireOption{watchdog}, by: 1000 * ttl, left: ttl},
		"outage":                  {opts: []redislock.AcquireOption{watchdog}, down: true, by: ttl},
		"long after maximum hold": {opts: []redislock.AcquireOption{watchdog, redislock.WithMaxHold(10 * ttl)}, by: 11 * ttl},
		"before maximum hold":     {opts: []redislock.AcquireOption{watchdog, redislock.WithMaxHold(10 * ttl)}, by: 9 * ttl, left: ttl},
		"just after maximum hold": {opts: []redislock.AcquireOption{watchdog, redislock.WithMaxHold(10 * ttl)}, by: 10*ttl + 20*time.Second, left: 40 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, r *redislocktest.Redis) {
				lock := acquire(t, r.Locker(), "a", ttl, c.opts...)
				if c.down {
					r.Down()
				}
				began := time.Now()
				r.Advance(c.by / 2)
				r.Advance(c.by - c.by/2)
				require.Less(t, time.Since(began), soon)
				r.Up()
				if c.left == 0 {
					requireLost(t, lock)
					acquire(t, r.Locker(), "a", ttl)
					return
				}
				require.NoError(t, lock.Err())
				require.InDelta(t, c.left, time.Until(lock.Until()), float64(soon), "local lease")
				remote, err := lock.TTL(t.Context())
				require.NoError(t, err)
				require.InDelta(t, c.left, remote, float64(soon), "lease in Redis")
				require.Greater(t, remote, time.Until(lock.Until()))
				info, err := r.Locker().Inspect(t.Context(), "a")
				require.NoError(t, err)
				if len(r.Clients()) == 1 {
					require.Equal(t, lock.Fence(), info.Fence)
				} else { // the slowest server may have minted a later one
					require.InDelta(t, lock.Fence(), info.Fence, float64(soon.Microseconds()))
				}
				require.NoError(t, lock.Release(t.Context()))
			})
		})
	}
}

func TestAdvanceAgesHoldersWithoutKeys(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t)
		with := acquire(t, r.Locker(), "with", time.Hour, redislock.WithWatchdog())
		without := acquire(t, r.Locker(), "without", time.Hour)
		require.NoError(t, r.Client().FlushAll(t.Context()).Err())
		require.NoError(t, without.Err())
		r.Advance(time.Hour)
		requireLost(t, with)
		requireLost(t, without)
	})
}

// Even the first holder to react must find its lease gone from Redis.
func TestAdvanceEndsAllLeasesAtOnce(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t)
		released := make(chan error)
		const locks = 100
		for i := range locks {
			lock := acquire(t, r.Locker(), fmt.Sprint(i), time.Hour)
			go func() {
				<-lock.Done()
				released <- lock.Release(context.Background())
			}()
		}
		r.Advance(time.Hour)
		for range locks {
			require.ErrorIs(t, <-released, redislock.ErrNotHeld)
		}
	})
}

func TestAdvanceServesWaiterOfCrashedHolder(t *testing.T) {
	for name, crash := range map[string]func(t *testing.T, r *redislocktest.Redis){
		"remote holder": func(t *testing.T, r *redislocktest.Redis) {
			acquire(t, redislock.New(r.Client()), "a", time.Hour, redislock.WithWatchdog()).Detach()
		},
		"Hold": func(_ *testing.T, r *redislocktest.Redis) { r.Hold("a") },
		"local holder": func(t *testing.T, r *redislocktest.Redis) {
			acquire(t, r.Locker(), "a", time.Hour).Detach()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBoth(t, func(t *testing.T) {
				r := redislocktest.New(t)
				crash(t, r)
				got := wait(t, r.Locker(), "a", time.Hour)
				r.Advance(time.Hour)
				lock := granted(t, got)
				require.Greater(t, time.Until(lock.Until()), 50*time.Minute)
				require.NoError(t, lock.Release(t.Context()))
			})
		})
	}
}

// A waiter behind a local holder relies on being woken, and one that has waited
// long checks only once per poll interval.
func TestWaitersRetryAtOnce(t *testing.T) {
	for name, end := range map[string]func(r *redislocktest.Redis){
		"Advance": func(r *redislocktest.Redis) { r.Advance(48 * time.Hour) },
		"Lose":    func(r *redislocktest.Redis) { r.Lose("a") },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := redislocktest.New(t)
				same, another := r.Locker(), redislock.New(r.Client())
				for _, lk := range []*redislock.Locker{same, another} {
					// A late request of the previous waiter may hold the name briefly.
					lock, err := same.Acquire(t.Context(), "a", 24*time.Hour)
					require.NoError(t, err)
					got := make(chan result, 1)
					go func() {
						lock, err := lk.Acquire(t.Context(), "a", time.Hour)
						got <- result{lock, err}
					}()
					time.Sleep(time.Minute)
					began := time.Now()
					end(r)
					requireLost(t, lock)
					require.NoError(t, granted(t, got).Release(t.Context()))
					require.Less(t, time.Since(began), 100*time.Millisecond)
				}
			})
		})
	}
}

// Minimum holds and fences follow the server's clock.
func TestAdvanceMovesServerClock(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t)
		before, err := r.Client().Time(t.Context()).Result()
		require.NoError(t, err)
		lock := acquire(t, r.Locker(), "a", 3*time.Hour, redislock.WithMinHold(2*time.Hour))
		r.Advance(time.Hour)
		require.NoError(t, lock.Release(t.Context()))
		_, err = r.Locker().TryAcquire(t.Context(), "a", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		r.Advance(time.Hour)
		next := acquire(t, r.Locker(), "a", time.Hour)
		require.Greater(t, next.Fence()-lock.Fence(), 2*time.Hour.Microseconds()-1)
		after, err := r.Client().Time(t.Context()).Result()
		require.NoError(t, err)
		require.InDelta(t, 2*time.Hour, after.Sub(before), float64(soon))
		time.Sleep(time.Millisecond)
		later, err := r.Client().Time(t.Context()).Result()
		require.NoError(t, err)
		require.Greater(t, later, after, "the clock stopped")
	})
}
