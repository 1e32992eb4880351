package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
	"github.com/redislock/redislock/internal/window"
)

// numberedNames returns n names in sorted order.
func numberedNames(n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%06d", i)
	}
	return names
}

func TestSimultaneousTriesForASet(t *testing.T) {
	t.Parallel()
	const callers = 4
	for mode, c := range map[string]struct {
		option  redislock.AcquireOption
		winners int
	}{
		"exclusive": {redislock.WithoutWatchdog(), 1},
		"limit":     {redislock.WithLimit(2), 2},
		"shared":    {redislock.WithShared(), callers},
	} {
		t.Run(mode, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.Net.SetLatency(func() time.Duration { return rand.N(time.Millisecond) })
				lockers := []*redislock.Locker{r.locker(), r.lockerOn(r.Connect())}
				for _, n := range []int{2, 10, 10, 10, 70} {
					var winners atomic.Int32
					fakeredis.Concurrently(callers, func(i int) {
						err := lockers[i%2].WithLocks(t.Context(), numberedNames(n), time.Minute, func(context.Context, *redislock.Locks) error {
							winners.Add(1)
							time.Sleep(time.Second)
							return nil
						}, redislock.WithWait(0), c.option)
						if err != nil {
							assert.ErrorIs(t, err, redislock.ErrNotAcquired)
						}
					})
					require.EqualValues(t, c.winners, winners.Load(), "%d names", n)
					require.Empty(t, r.LockKeys())
				}
			})
		})
	}
}

// Four percent of the names are busy.
func TestSetCostIsLinear(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const step = 20 * time.Millisecond
	// A schedule returns the index and the lease of the ith of k busy names.
	type schedule func(i, k int) (int, time.Duration)
	static := func(s schedule) func(*fakeRedis, []string) {
		return func(r *fakeRedis, names []string) {
			for i := range len(names) / 25 {
				index, lease := s(i, len(names)/25)
				require.NoError(r.T, r.Admin.Set(r.T.Context(), "lock:"+names[index], "other", lease).Err())
			}
		}
	}
	for name, occupy := range map[string]func(*fakeRedis, []string){
		"freed in order":   static(func(i, _ int) (int, time.Duration) { return 25 * i, time.Duration(i+1) * 5 * step }),
		"freed in reverse": static(func(i, k int) (int, time.Duration) { return 25 * i, time.Duration(k-i) * step }),
		"last, ever later": static(func(i, k int) (int, time.Duration) { return 24*k + i, step << min(2*i, 8) }),
		"moving": func(r *fakeRedis, names []string) {
			random := rand.New(rand.NewPCG(1, 2))
			go func() {
				for ctx := r.T.Context(); ctx.Err() == nil; {
					for range len(names) / 25 {
						r.Admin.SetNX(ctx, "lock:"+names[random.IntN(len(names))], "other", step)
					}
					retry.Sleep(ctx, step)
				}
			}()
			synctest.Wait()
		},
	} {
		for _, n := range []int{100, redisserver.Rounds(500, 1000)} {
			t.Run(fmt.Sprint(name, "/", n), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					r.SetRTT(time.Millisecond)
					names := numberedNames(n)
					occupy(r, names)
					require.NoError(t, r.all(r.locker(), names, 30*time.Second).Release(t.Context()))
					scripts := r.Requests(opAcquire) + r.Requests(opExtend) + r.Requests(opRelease)
					t.Logf("%.1f scripts per name", float64(scripts)/float64(n))
					require.LessOrEqual(t, scripts, 8*n)
				})
			})
		}
	}
}

func TestLargeSetDoesNotDelayOtherLocks(t *testing.T) {
	redisserver.SkipIfShort(t)
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.WarmUpWithLatency()
		lk := r.locker()
		other := r.acquireWith(lk, "other", time.Minute)
		before, done := runtime.NumGoroutine(), make(chan struct{})
		go func() {
			defer close(done)
			assert.NoError(t, lk.WithLocks(t.Context(), numberedNames(10*window.Size), 3*time.Second, func(ctx context.Context, locks *redislock.Locks) error {
				time.Sleep(1200 * time.Millisecond) // past the first renewal
				return locks.Extend(ctx, time.Minute)
			}))
		}()
		for !fakeredis.IsClosed(done) {
			took := fakeredis.Elapsed(func() { assert.NoError(t, other.Extend(t.Context(), time.Minute)) })
			assert.LessOrEqual(t, took, 4*fakeredis.RTT)
			assert.Less(t, runtime.NumGoroutine()-before, 3*window.Size)
		}
		require.Equal(t, []string{"lock:other"}, r.LockKeys())
	})
}

func TestLargeSetDoesNotTimeOutOncePerWindow(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		locks := r.all(r.locker(), numberedNames(8*window.Size), time.Hour)
		r.FailWith(func(string) string { return "LOADING the dataset" })
		require.ErrorContains(t, locks.Extend(t.Context(), time.Hour), "LOADING")
		err := locks.Release(t.Context())
		require.ErrorContains(t, err, "LOADING")
		require.ErrorContains(t, err, fmt.Sprintf("; and %d more", 8*window.Size-100))
		for _, op := range []string{opExtend, opRelease} {
			require.LessOrEqual(t, r.Requests(op), 2*window.Size*retry.MaxAttempts)
		}
		r.FailWith(nil)
		require.NoError(t, locks.Release(t.Context()))
		require.Empty(t, r.LockKeys())
	})
}

func TestLargeSetIsReleasedAfterItsCallReturns(t *testing.T) {
	t.Parallel()
	names := numberedNames(6 * window.Size)
	for name, call := range map[string]func(*testing.T, *fakeRedis, *redislock.Locker){
		"canceled AcquireAll": func(t *testing.T, _ *fakeRedis, lk *redislock.Locker) {
			ctx, cancel := sibling.WithTimeout(t.Context(), 55*time.Millisecond)
			defer cancel()
			start := time.Now()
			_, err := lk.AcquireAll(ctx, names, time.Hour)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			require.LessOrEqual(t, time.Since(start), (55+50)*time.Millisecond)
		},
		"wait ends just after a grant": func(t *testing.T, r *fakeRedis, lk *redislock.Locker) {
			holder := r.acquire(names[0], time.Hour)
			time.AfterFunc(time.Second-2*fakeredis.RTT, func() { assert.NoError(t, holder.Release(t.Context())) })
			start := time.Now()
			_, err := lk.AcquireAll(t.Context(), names, time.Hour, redislock.WithWait(time.Second))
			requireFailure(t, err, opAcquire, holder.Key(), redislock.ErrNotAcquired)
			require.LessOrEqual(t, time.Since(start), time.Second+50*time.Millisecond)
		},
		"canceled Release": func(t *testing.T, r *fakeRedis, lk *redislock.Locker) {
			locks := r.all(lk, names, time.Hour)
			ctx, cancel := sibling.WithCancel(t.Context())
			cancel()
			took := fakeredis.Elapsed(func() { require.ErrorIs(t, locks.Release(ctx), context.Canceled) })
			require.LessOrEqual(t, took, 50*time.Millisecond)
			require.ErrorIs(t, locks.Lock(names[0]).Err(), redislock.ErrReleased)
		},
		"outage in WithLocks": func(t *testing.T, r *fakeRedis, lk *redislock.Locker) {
			defer r.Net.Up()
			require.Error(t, lk.WithLocks(t.Context(), names, time.Hour, func(context.Context, *redislock.Locks) error {
				r.Net.Down()
				return nil
			}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.WarmUpWithLatency()
				lk := r.locker()
				call(t, r, lk)
				require.NoError(t, lk.Drain(t.Context()))
				require.Empty(t, r.LockKeys())
			})
		})
	}
}

func TestAcquireAllFailsIfLeasesCannotBeKept(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.WarmUpWithLatency()
		ctx, cancel := sibling.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		_, err := r.locker().AcquireAll(ctx, numberedNames(4*window.Size), 2*fakeredis.RTT)
		require.ErrorContains(t, err, "lease had ended")
		fakeredis.RequireNotContextError(t, err)
		fakeredis.RequireNoGoroutines(t)
	})
}

// One round trip hands off the first name, and one more takes the others.
func TestContendedSetChangesHandsInTwoRoundTrips(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const processes, rounds, section = 4, 25, time.Millisecond
		r.Net.SetLatency(func() time.Duration { return fakeredis.RTT*9/20 + rand.N(fakeredis.RTT/10) })
		start := time.Now()
		fakeredis.Concurrently(processes, func(int) {
			lk := r.lockerOn(r.Connect())
			for range rounds {
				assert.NoError(t, lk.WithLocks(t.Context(), numberedNames(10), time.Minute, func(context.Context, *redislock.Locks) error {
					time.Sleep(section)
					return nil
				}))
			}
		})
		require.Less(t, time.Since(start)/(processes*rounds), section+fakeredis.RTT*5/2)
	})
}

// Readers and writers wait for overlapping sets, in two processes.
func TestSharedSetsWaitAndExcludeWriters(t *testing.T) {
	t.Parallel()
	const readers, writers, writerWeight = 4, 2, 100
	for limit, option := range map[int32]redislock.AcquireOption{2: redislock.WithLimit(2), readers: redislock.WithShared()} {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			r.SetRTT(time.Millisecond)
			ctx, cancel := sibling.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			lockers := []*redislock.Locker{r.locker(), r.lockerOn(r.Connect())}
			var inside atomic.Int32 // every set contains "c"
			var overlapped atomic.Bool
			fakeredis.Concurrently(readers+writers, func(i int) {
				names := [][]string{abc, {"b", "c"}, {"d", "c"}}[i%3]
				weight, most, opts := int32(1), limit, []redislock.AcquireOption{option}
				if i >= readers {
					weight, most, opts = writerWeight, writerWeight, nil
				}
				for range 1 + 3*len(opts) { // readers outlast writers
					assert.NoError(t, lockers[i%2].WithLocks(ctx, names, time.Second, func(ctx context.Context, _ *redislock.Locks) error {
						n := inside.Add(weight)
						defer inside.Add(-weight)
						assert.LessOrEqual(t, n, most)
						overlapped.CompareAndSwap(false, n > weight)
						time.Sleep(1100 * time.Millisecond) // needs the watchdog
						return ctx.Err()
					}, opts...))
				}
			})
			require.True(t, overlapped.Load(), "readers never shared the set")
			require.Empty(t, r.LockKeys())
		})
	}
}

// The whole call takes many node timeouts, but no single request does.
func TestQuorumLargeSet(t *testing.T) {
	t.Parallel()
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		for _, r := range q.nodes {
			r.WarmUpWithLatency()
		}
		locks, err := q.AcquireAll(t.Context(), numberedNames(redisserver.Rounds(500, 2000)), time.Minute, redislock.WithWait(0))
		require.NoError(t, err)
		require.NoError(t, locks.Release(t.Context()))
		require.NoError(t, q.Drain(t.Context()))
		for _, r := range q.nodes {
			require.Empty(t, r.LockKeys())
		}
	})
}
