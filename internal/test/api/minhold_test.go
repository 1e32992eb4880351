package api

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// requireKept checks that a minimum hold keeps the name "a" taken for left.
func requireKept(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock, left time.Duration, metadata string) {
	t.Helper()
	info, err := lk.Inspect(t.Context(), "a")
	require.NoError(t, err)
	require.Equal(t, infoOfMarker(lock, keptMarker+lock.Token()+" "+metadata, left), info)
	_, err = lk.TryAcquire(t.Context(), "a", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.Greater(t, r.TTL("{lock:a}:fence"), left, "the fence record should outlive the hold")
}

func TestReleaseAfterMinHoldFreesLock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.lockerOn(r.Connect())
		lock, err := lk.TryAcquire(t.Context(), "a", time.Minute, redislock.WithMinHold(5*time.Second))
		require.NoError(t, err)
		waiter := waitFor(t.Context(), lk, "a", time.Minute, redislock.WithMinHold(5*time.Second))
		time.Sleep(5 * time.Second)
		attemptsBefore := r.Requests(opAcquire)
		require.NoError(t, lock.Release(t.Context()))
		got := <-waiter
		require.NoError(t, got.err)
		require.Equal(t, attemptsBefore, r.Requests(opAcquire), "the release should hand off the lock")
		time.Sleep(5 * time.Second)
		require.NoError(t, got.lock.Release(t.Context()))
		require.False(t, r.Exists("lock:a"))
		require.Equal(t, 2, r.Requests(opKeep))
		require.Zero(t, r.Requests(opRelease))
	})
}

func TestMinHoldDoesNotExtendLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Second, redislock.WithMinHold(time.Hour))
		require.Equal(t, time.Second, r.TTL("lock:a"))
		require.NoError(t, lock.Extend(t.Context(), 2*time.Second))
		require.Equal(t, 2*time.Second, r.TTL("lock:a"))
		time.Sleep(2 * time.Second)
		require.False(t, r.Exists("lock:a"))
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		require.False(t, r.Exists("lock:a"), "nothing is recreated")

		detached := r.acquire("a", time.Second, redislock.WithMinHold(time.Hour))
		require.NotEmpty(t, detached.Detach())
		require.Equal(t, time.Second, r.TTL("lock:a"))

		time.Sleep(time.Second)
		limited := r.acquire("a", time.Second, redislock.WithMinHold(time.Hour), redislock.WithWatchdog(), redislock.WithMaxHold(2*time.Second))
		fakeredis.AwaitClosed(t, limited.Done())
		time.Sleep(time.Second)
		require.False(t, r.Exists("lock:a"))
	})
}

// After the release, no handle with the token can affect the kept name.
func TestKeptNameIgnoresOldToken(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 30*time.Second, redislock.WithMinHold(time.Hour), redislock.WithWatchdog())
		second, err := r.locker().Resume(t.Context(), "a", lock.Token(), 30*time.Second)
		require.NoError(t, err)
		arrive := r.Net.Delay(opExtend)
		time.Sleep(11 * time.Second) // a renewal is now in flight
		require.NoError(t, lock.Release(t.Context()))
		arrive()
		synctest.Wait()
		value := r.Value("lock:a")
		require.Equal(t, time.Hour-11*time.Second, r.TTL("lock:a"))

		requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redislock.ErrReleased)
		requireFailure(t, lock.Extend(t.Context(), time.Minute), opExtend, "lock:a", redislock.ErrReleased)
		requireFailure(t, second.Extend(t.Context(), time.Minute), opExtend, "lock:a", redislock.ErrNotHeld)
		requireFailure(t, second.Release(t.Context()), opRelease, "lock:a", redislock.ErrNotHeld)
		for _, token := range []string{lock.Token(), value, strings.Fields(value)[0]} {
			_, err = r.locker().Resume(t.Context(), "a", token, time.Minute)
			requireFailure(t, err, opResume, "lock:a", redislock.ErrNotHeld)
		}
		require.Equal(t, value, r.Value("lock:a"))
		require.Equal(t, time.Hour-11*time.Second, r.TTL("lock:a"))
	})
}

func TestMinHoldReleaseIsRetried(t *testing.T) {
	for name, lose := range map[string]func(r *fakeRedis){
		"reply":           func(r *fakeRedis) { r.Net.Fail(opKeep, memnet.CutReply, 1) },
		"replies":         func(r *fakeRedis) { r.Net.Fail(opKeep, memnet.CutReply, 2) },
		"request":         func(r *fakeRedis) { r.Net.Fail(opKeep, memnet.CutRequest, 1) },
		"flushed scripts": func(r *fakeRedis) { require.NoError(r.T, r.Admin.ScriptFlush(r.T.Context()).Err()) },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.lockerOn(r.Connect())
				lock, err := lk.TryAcquire(t.Context(), "a", time.Hour, redislock.WithMinHold(time.Minute))
				require.NoError(t, err)
				granted := time.Now()
				waiter := waitFor(t.Context(), lk, "a", time.Hour)
				time.Sleep(time.Second)
				lose(r)
				require.NoError(t, lock.Release(t.Context()))
				require.InDelta(t, time.Minute, time.Since(granted)+r.TTL("lock:a"), float64(time.Second))
				got := <-waiter
				require.NoError(t, got.err)
				require.InDelta(t, time.Minute, got.at.Sub(granted), float64(10*time.Millisecond))
			})
		})
	}
}

// The retry arrives after the hold has ended and the lock has a new holder.
func TestLateMinHoldReleaseSparesNextHolder(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute, redislock.WithMinHold(time.Second))
		r.Net.Fail(opKeep, memnet.LoseReply, 1)
		released := make(chan error, 1)
		go func() { released <- lock.Release(context.Background()) }()
		next := <-waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Minute)
		require.NoError(t, next.err)
		require.NoError(t, <-released)
		require.Equal(t, next.lock.Token(), r.Value("lock:a"))
	})
}

func TestNegativeMinHoldIsRejected(t *testing.T) {
	for _, d := range []time.Duration{-1, math.MinInt64} {
		for name, take := range callsWithOptions {
			t.Run(fmt.Sprint(name, d), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					r.RequireNoCommands(func() {
						op, err := take(r.locker(), t.Context(), redislock.WithMinHold(d))
						requireFailure(t, err, op, "lock:a", redislock.ErrInvalidTTL)
					})
				})
			})
		}
	}
}

func TestExtremeMinHolds(t *testing.T) {
	for d, want := range map[time.Duration]time.Duration{
		0: 0, 1: time.Millisecond, time.Millisecond + 1: 2 * time.Millisecond,
		24 * time.Hour: 24 * time.Hour, maxLease: maxLease, math.MaxInt64: maxLease,
	} {
		t.Run(fmt.Sprint(d), func(t *testing.T) {
			fakeredis.SkipIfExpiryOverflows(t, d)
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", time.Second, redislock.WithMinHold(d))
				require.NoError(t, lock.Release(t.Context()))
				require.Equal(t, want > 0, r.Exists("lock:a"))
				require.Equal(t, want, r.TTL("lock:a"))
				if want == 0 {
					require.Equal(t, 1, r.Requests(opRelease), "a zero hold should use the plain release")
				}
			})
		})
	}
}

func TestMinHoldInWithLock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		run := func() error {
			return r.locker().WithLock(t.Context(), "a", time.Second, func(context.Context, *redislock.Lock) error { return errWork }, redislock.WithMinHold(time.Minute))
		}
		require.Equal(t, errWork, run())
		require.Equal(t, time.Minute, r.TTL("lock:a"))
		time.Sleep(time.Minute)
		require.Equal(t, errWork, run())
	})
}

// WithLock's release fails and is retried in the background.
func TestBackgroundReleaseHonorsMinHold(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		err := r.locker().WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
			r.Net.Down()
			time.AfterFunc(2*time.Second, r.Net.Up)
			return nil
		}, redislock.WithMinHold(time.Hour))
		require.Error(t, err)
		time.Sleep(cleanupWindow)
		require.True(t, strings.HasPrefix(r.Value("lock:a"), keptMarker))
		require.Equal(t, time.Hour, r.TTL("lock:a").Round(time.Minute))
	})
}

func TestResumedMinHoldCountsFromGrant(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		time.Sleep(20 * time.Second)
		resumed, err := r.locker().Resume(t.Context(), "a", lock.Detach(), time.Minute, redislock.WithMinHold(time.Hour))
		require.NoError(t, err)
		time.Sleep(10 * time.Second)
		require.NoError(t, resumed.Release(t.Context()))
		requireKept(t, r, r.locker(), lock, time.Hour-30*time.Second, "")
	})
}

// The option belongs to a handle, so it must be passed to Resume again.
func TestMinHoldIsNotInherited(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute, redislock.WithMinHold(time.Hour))
		resumed, err := r.locker().Resume(t.Context(), "a", lock.Detach(), time.Minute)
		require.NoError(t, err)
		require.NoError(t, resumed.Release(t.Context()))
		require.False(t, r.Exists("lock:a"))
	})
}

func TestFailedAcquisitionIgnoresMinHold(t *testing.T) {
	t.Run("abandoned", func(t *testing.T) {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			r.Net.Fail(opAcquire, memnet.LoseReply, 1)
			ctx, cancel := sibling.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			_, err := r.locker().Acquire(ctx, "a", time.Minute, redislock.WithMinHold(time.Hour))
			require.ErrorIs(t, err, context.DeadlineExceeded)
			time.Sleep(cleanupWindow)
			require.False(t, r.Exists("lock:a"))
			require.Zero(t, r.Requests(opKeep))
		})
	})
	t.Run("not replicated", func(t *testing.T) {
		inBubble(t, func(t *testing.T, r *fakeRedis) { // miniredis does not know WAIT
			_, err := r.locker(redislock.WithReplicas(1, time.Second)).TryAcquire(t.Context(), "a", time.Minute, redislock.WithMinHold(time.Hour))
			require.ErrorIs(t, err, redislock.ErrNotReplicated)
			require.False(t, r.Exists("lock:a"))
		})
	})
	t.Run("no majority", func(t *testing.T) {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			q.nodes[0].Net.Down()
			q.nodes[1].TakeOver("lock:a")
			_, err := q.TryAcquire(t.Context(), "a", time.Minute, redislock.WithMinHold(time.Hour))
			require.Error(t, err)
			time.Sleep(cleanupWindow)
			require.Empty(t, q.nodes[0].Value("lock:a"))
			require.Empty(t, q.nodes[2].Value("lock:a"))
		})
	})
}

func TestMinHoldUsesServerClock(t *testing.T) {
	const minHold = time.Minute
	for name, c := range map[string]struct{ set, want time.Duration }{
		"running normally": {20 * time.Second, 40 * time.Second},
		"was set back":     {-time.Hour, minHold},
		"was set forward":  {59 * time.Second, time.Second},
		"past the hold":    {time.Minute, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				server := time.Now().Add(1000 * time.Hour)
				r.SetTime(server)
				lock := r.acquire("a", 12*time.Hour, redislock.WithMinHold(minHold))
				r.SetTime(server.Add(c.set))
				require.NoError(t, lock.Release(t.Context()))
				require.Equal(t, c.want, r.TTL("lock:a"))
			})
		})
	}
}

// After the clock steps back, the fence is later than the time of the grant.
func TestMinHoldAfterClockStepsBack(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		server := time.Now().Add(1000 * time.Hour)
		r.SetTime(server)
		require.NoError(t, r.acquire("a", time.Minute).Release(t.Context()))
		server = server.Add(-10 * time.Minute)
		r.SetTime(server)
		lock := r.acquire("a", time.Hour, redislock.WithMinHold(time.Minute))
		require.Greater(t, lock.Fence(), server.Add(9*time.Minute).UnixMicro())
		r.SetTime(server.Add(20 * time.Second))
		require.NoError(t, lock.Release(t.Context()))
		require.Equal(t, 40*time.Second, r.TTL("lock:a"))
	})
}

// The waiters last saw a ten-minute lease and have backed off, so polling alone
// would be too late.
func TestWaitersAreServedWhenMinHoldEnds(t *testing.T) {
	t.Parallel()
	const ttl, minHold, held = 10 * time.Minute, 100 * time.Second, 99 * time.Second
	for name, lockers := range map[string][]int{ // each waiter's Locker; 0 is the holder's
		"same process":       {0},
		"another":            {1},
		"several local":      {0, 0, 0},
		"several":            {1, 2, 3, 0, 1},
		"many processes":     {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12},
		"remote, then local": {1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				var all []*redislock.Locker
				for range 13 {
					all = append(all, r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour)))
				}
				lock, err := all[0].TryAcquire(t.Context(), "a", ttl, redislock.WithMinHold(minHold))
				require.NoError(t, err)
				granted := time.Now()
				ctx, cancel := sibling.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				entered := make(chan time.Time, len(lockers))
				var wg sync.WaitGroup
				defer wg.Wait()
				for _, i := range lockers {
					wg.Go(func() {
						if err := all[i].WithLock(ctx, "a", ttl, func(context.Context, *redislock.Lock) error {
							entered <- time.Now()
							return nil
						}); err != nil {
							t.Error(err)
						}
					})
					time.Sleep(50 * time.Millisecond)
				}
				time.Sleep(time.Until(granted.Add(held)))
				attemptsBefore := r.Requests(opAcquire)
				require.NoError(t, lock.Release(t.Context()))
				synctest.Wait()
				require.LessOrEqual(t, r.Requests(opAcquire)-attemptsBefore, len(lockers), "at most one attempt per waiter")
				time.Sleep(time.Until(granted.Add(minHold - 10*time.Millisecond)))
				require.Empty(t, entered, "no waiter may enter during the hold")
				for range lockers {
					at := <-entered
					require.InDelta(t, minHold, at.Sub(granted), float64(50*time.Millisecond))
				}
			})
		})
	}
}

// Any number of frozen waiters costs one re-registration. The live waiters are
// still notified and served in order.
func TestFrozenWaitersBehindMinHold(t *testing.T) {
	t.Parallel()
	const minHold = 100 * time.Second
	for _, n := range []int{1, 4, 10, 100, 900} {
		for _, withOwn := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d, own waiter: %t", n, withOwn), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					own := r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour))
					lock, err := own.TryAcquire(t.Context(), "a", 10*time.Minute, redislock.WithMinHold(minHold))
					require.NoError(t, err)
					granted := time.Now()
					r.queueFrozenWaiters(n)
					var waiters []<-chan acquired
					lockers := []*redislock.Locker{r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour)), r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour))}
					if withOwn { // the release queues this waiter
						lockers = append(lockers, own)
					}
					for _, lk := range lockers {
						waiters = append(waiters, waitFor(t.Context(), lk, "a", 10*time.Minute))
						time.Sleep(50 * time.Millisecond)
					}
					time.Sleep(time.Until(granted.Add(minHold - time.Second)))
					require.NoError(t, lock.Release(t.Context()))
					end := granted.Add(minHold)
					for _, w := range waiters {
						got := <-w
						require.NoError(t, got.err)
						require.GreaterOrEqual(t, got.at.Sub(end), time.Duration(0))
						require.LessOrEqual(t, got.at.Sub(end), 75*time.Millisecond)
						require.NoError(t, got.lock.Release(t.Context()))
					}
					require.False(t, r.Exists("{lock:a}:queue"))
				})
			})
		}
	}
}

func TestWaiterMinHoldCountsFromItsGrant(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		holder := r.acquire("a", time.Hour)
		pushed := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour, redislock.WithMinHold(time.Minute), redislock.WithMetadata("second"))
		time.Sleep(30 * time.Second)
		require.NoError(t, holder.Release(t.Context()))
		got := <-pushed
		require.NoError(t, got.err)
		granted := time.Now()
		last := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour)
		time.Sleep(10 * time.Second)
		require.NoError(t, got.lock.Release(t.Context()))
		info, err := r.locker().Inspect(t.Context(), "a")
		require.NoError(t, err)
		want := infoOfMarker(got.lock, keptMarker+got.lock.Token()+" second", 50*time.Second)
		want.Waiters, want.Queue = 1, []string{""}
		require.Equal(t, want, info)
		next := <-last
		require.NoError(t, next.err)
		require.InDelta(t, time.Minute, next.at.Sub(granted), float64(20*time.Millisecond))
	})
}

func TestPollingWaitersAreServedWhenMinHoldEnds(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.refuseSubscriptions()
		lk := r.lockerOn(r.Connect())
		lock, err := lk.TryAcquire(t.Context(), "a", time.Hour, redislock.WithMinHold(10*time.Second))
		require.NoError(t, err)
		granted := time.Now()
		own, other := waitFor(t.Context(), lk, "a", time.Second), waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Second)
		time.Sleep(5 * time.Second)
		require.NoError(t, lock.Release(t.Context()))
		first := <-own
		require.NoError(t, first.err)
		require.GreaterOrEqual(t, first.at.Sub(granted), 10*time.Second)
		require.LessOrEqual(t, first.at.Sub(granted), 12*time.Second)
		require.NoError(t, (<-other).err)
	})
}

// While a cluster moves the slot, the script gets only the lock key.
func TestMinHoldDuringSlotMigration(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute, redislock.WithMinHold(time.Hour), redislock.WithMetadata("m"))
		r.FailOnce(opKeep, "TRYAGAIN Multiple keys request during rehashing of slot")
		require.NoError(t, lock.Release(t.Context()))
		require.Equal(t, keptMarker+lock.Token()+" m", r.Value("lock:a"))
		require.Equal(t, time.Hour, r.TTL("lock:a"))

		late := r.locker()
		time.Sleep(time.Hour)
		lock, err := late.TryAcquire(t.Context(), "a", time.Minute, redislock.WithMinHold(time.Second))
		require.NoError(t, err)
		time.Sleep(time.Second)
		r.FailOnce(opKeep, "TRYAGAIN Multiple keys request during rehashing of slot")
		require.NoError(t, lock.Release(t.Context()))
		require.False(t, r.Exists("lock:a"))
	})
}

func TestQuorumMinHold(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]func(q *fakeQuorum){
		"all":           func(*fakeQuorum) {},
		"one is down":   func(q *fakeQuorum) { q.nodes[1].Net.Down() },
		"one is taken":  func(q *fakeQuorum) { q.nodes[1].TakeOver("lock:a") },
		"one is silent": func(q *fakeQuorum) { q.nodes[1].Net.Stall() },
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				prepare(q)
				lock := q.acquire("a", 10*time.Minute, redislock.WithMinHold(10*time.Second), redislock.WithMetadata("me"))
				granted := time.Now()
				waiter := waitFor(t.Context(), q.Locker, "a", time.Minute)
				other := waitFor(t.Context(), q.locker(), "a", time.Minute)
				time.Sleep(4 * time.Second)
				require.NoError(t, lock.Release(t.Context()))
				info, err := q.Inspect(t.Context(), "a")
				require.NoError(t, err)
				require.Equal(t, "me", info.Metadata)
				require.Empty(t, info.Token)
				require.True(t, info.Held)
				require.InDelta(t, 10*time.Second, time.Since(granted)+info.TTL, float64(200*time.Millisecond))
				requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redislock.ErrReleased)
				var first acquired
				select {
				case first = <-waiter:
				case first = <-other:
				}
				require.NoError(t, first.err)
				require.GreaterOrEqual(t, first.at.Sub(granted), 10*time.Second-200*time.Millisecond)
				require.LessOrEqual(t, first.at.Sub(granted), 12*time.Second)
				require.NoError(t, first.lock.Release(t.Context()))
				select {
				case first = <-waiter:
				case first = <-other:
				}
				require.NoError(t, first.err)
			})
		})
	}
}

// Each node measures the hold on its own clock, from its own grant.
func TestQuorumMinHoldWithClockSkew(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		clocks := []time.Duration{0, 10 * time.Minute, -time.Hour}
		q.setClocks(clocks...)
		lock := q.acquire("a", time.Hour, redislock.WithMinHold(time.Minute))
		time.Sleep(20 * time.Second)
		q.setClocks(clocks...)
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		for i, r := range q.nodes {
			require.Equal(t, 40*time.Second, r.TTL("lock:a"), "node %d", i)
		}
	})
}

// Node 0 votes for a waiter, and misses the election that it wins much later. An
// Extend retakes the node.
func TestQuorumMinHoldIgnoresEarlierVote(t *testing.T) {
	for name, replyAfter := range map[string]time.Duration{"handed back": 0, "answered after the election": 3 * time.Second} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				const minHold = 30 * time.Second
				first := q.nodes[0]
				for _, r := range q.nodes[1:] {
					r.TakeOver("lock:a")
					r.SetTTL("lock:a", 2*time.Second)
				}
				time.AfterFunc(replyAfter, first.Net.DelayReply(opAcquire))
				waiter := waitFor(t.Context(), q.Locker, "a", time.Minute, redislock.WithMinHold(minHold))
				time.Sleep(100 * time.Millisecond)
				failFor(q.nodes[:1], opAcquire, loadingReply, time.Minute)
				got := <-waiter
				require.NoError(t, got.err)
				time.Sleep(2 * time.Second)
				require.NoError(t, got.lock.Extend(t.Context(), time.Minute))
				synctest.Wait()
				require.NoError(t, got.lock.Release(t.Context()))
				synctest.Wait()
				requireLeaseOnAll(t, q.nodes, (minHold - time.Since(got.at) + time.Millisecond - 1).Truncate(time.Millisecond))
			})
		})
	}
}

// A holder asks again for the node that a rival had not yet left. The others must
// still count on their own clocks, or a slow one would keep the name too long.
func TestQuorumMinHoldIsNoLongerAfterTakingRemainingNode(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		clocks := []time.Duration{0, -time.Hour, 10 * time.Minute}
		q.setClocks(clocks...)
		rival := q.nodes[2].acquire("a", time.Minute)
		lock := q.acquire("a", time.Hour, redislock.WithMinHold(time.Minute))
		require.NoError(t, rival.Release(t.Context()))
		time.Sleep(20 * time.Second)
		q.requireOn("a", lock.Token(), 0, 1, 2)
		q.setClocks(clocks...)
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		requireLeaseOnAll(t, q.nodes, 40*time.Second)
	})
}

// Cleanup applies the hold to a node that was down during the release.
func TestQuorumMinHoldReachesRecoveredNode(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", 2*time.Minute, redislock.WithMinHold(time.Minute))
		q.nodes[2].Net.Down()
		time.Sleep(time.Second)
		require.NoError(t, lock.Release(t.Context()))
		time.Sleep(2 * time.Second)
		q.nodes[2].Net.Up()
		time.Sleep(10 * time.Second)
		marks := slices.Compact(q.values("a"))
		require.Equal(t, []string{keptMarker + lock.Token()}, marks)
		for i, r := range q.nodes {
			require.InDelta(t, 47*time.Second, r.TTL("lock:a"), float64(100*time.Millisecond), "node %d", i)
		}
	})
}

func TestQuorumMinHoldSurvivesLostReplies(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute, redislock.WithMinHold(time.Hour))
		for _, r := range q.nodes {
			r.Net.Fail(opKeep, memnet.CutReply, 1)
		}
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		require.Equal(t, []string{keptMarker + lock.Token()}, slices.Compact(q.values("a")))
	})
}

func TestEarlyReleaseKeepsNameForMinHold(t *testing.T) {
	for name, c := range map[string]struct {
		ttl, minHold, held time.Duration
		opts               []redislock.AcquireOption
	}{
		"lease longer":  {10 * time.Minute, 5 * time.Second, time.Second, nil},
		"lease shorter": {2 * time.Second, 5 * time.Second, time.Second, nil},
		"at once":       {time.Minute, time.Hour, 0, nil},
		"watchdog":      {3 * time.Second, time.Minute, 20 * time.Second, []redislock.AcquireOption{redislock.WithWatchdog()}},
		"metadata":      {time.Minute, time.Hour, time.Second, []redislock.AcquireOption{redislock.WithMetadata("pod 7")}},
		"microseconds":  {time.Minute, time.Second + time.Nanosecond, time.Second - time.Microsecond, nil},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				client := r.Connect()
				lock, err := r.lockerOn(client).TryAcquire(t.Context(), "a", c.ttl, append(c.opts, redislock.WithMinHold(c.minHold))...)
				require.NoError(t, err)
				time.Sleep(c.held)
				require.NoError(t, lock.Release(t.Context()))
				require.True(t, isDone(lock))
				requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrReleased)
				require.NoError(t, client.Close(), "the hold needs no client")

				metadata := ""
				if name == "metadata" {
					metadata = "pod 7"
				}
				left := (c.minHold - c.held + time.Millisecond - 1).Truncate(time.Millisecond)
				requireKept(t, r, r.locker(), lock, left, metadata)
				time.Sleep(left - time.Millisecond)
				require.True(t, r.Exists("lock:a"))
				time.Sleep(time.Millisecond)
				require.False(t, r.Exists("lock:a"))
				require.Empty(t, r.Logged(""))
				fakeredis.RequireNoGoroutines(t)
			})
		})
	}
}

func TestMinHoldsFollowInOrderAtLinearCost(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const processes, rtt = 50, 4 * time.Millisecond
	// The short hold ends before the first waiter can respond to the release.
	for _, hold := range []time.Duration{6 * time.Millisecond, 100 * time.Millisecond} {
		t.Run(fmt.Sprint(hold), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.SetRTT(rtt)
				type grant struct {
					token   string
					queue   []string
					scripts int
					at      time.Time // on the server, where the hold begins; the holder may hear late
				}
				grants := make(chan grant, 2*processes)
				fakeredis.Concurrently(processes, func(int) {
					lk := r.lockerOn(r.Connect())
					for range 2 {
						err := lk.WithLock(t.Context(), "a", time.Minute, func(_ context.Context, lock *redislock.Lock) error {
							if len(grants) == 0 {
								time.Sleep(100 * time.Millisecond) // let the others queue
							}
							queue, _ := r.ZMembers("{lock:a}:queue")
							grants <- grant{lock.Token(), queue, r.Requests("acquire") + r.Requests("keep"), time.UnixMicro(lock.Fence())}
							return nil
						}, redislock.WithMinHold(hold))
						if err != nil {
							t.Error(err)
						}
					}
				})
				close(grants)
				var all []grant
				for g := range grants {
					all = append(all, g)
				}
				for i := 2; i < processes; i++ {
					require.Contains(t, all[0].queue[i-1], all[i].token, "served in queue order")
					require.WithinRange(t, all[i].at, all[i-1].at.Add(hold), all[i-1].at.Add(hold+3*rtt+7*time.Millisecond))
				}
				perGrant := float64(all[processes].scripts-all[0].scripts) / float64(processes)
				t.Logf("%.1f scripts per grant", perGrant)
				require.LessOrEqual(t, perGrant, 2.0*processes)
			})
		})
	}
}
