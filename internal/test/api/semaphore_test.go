package api

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

func TestOverloadedSemaphoreLeavesTimeForLongSections(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const (
		limit, maxSections = 4, 400
		rtt, section       = 5 * time.Millisecond, 50 * time.Millisecond
		cycle              = (rtt + section) / limit
	)
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.SetRTT(rtt)
		var lockers []*redislock.Locker
		for range 8 {
			lockers = append(lockers, r.lockerOn(r.Connect()))
		}
		var completed atomic.Int32
		work := func(ctx context.Context, _ *redislock.Lock) error {
			if retry.Sleep(ctx, section); ctx.Err() == nil {
				completed.Add(1)
			}
			return nil
		}
		ctx, stop := sibling.WithCancel(t.Context())
		arrivals := rand.New(rand.NewPCG(1, 2))
		var calls sync.WaitGroup
		for end := time.Now().Add(maxSections * cycle); time.Now().Before(end); {
			lk := lockers[arrivals.IntN(len(lockers))]
			calls.Go(func() {
				ctx, cancel := sibling.WithTimeout(ctx, 4*section)
				defer cancel()
				_ = lk.WithLock(ctx, "a", time.Minute, work, redislock.WithLimit(limit))
			})
			time.Sleep(1 + time.Duration(arrivals.ExpFloat64()*float64(cycle)/5))
		}
		stop()
		calls.Wait()
		t.Logf("%d of %d sections", completed.Load(), maxSections)
		require.Greater(t, completed.Load(), int32(maxSections*8/10))
	})
}

func TestBusySemaphoreYieldsToPollingProcesses(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.OnCommand(func(cmd string, _ ...string) string {
			if strings.EqualFold(cmd, "subscribe") {
				return "NOPERM no permissions to access a channel"
			}
			return ""
		})
		r.SetRTT(200 * time.Microsecond)
		busy, other, permit := r.lockerOn(r.Connect()), r.lockerOn(r.Connect()), redislock.WithLimit(2)
		work := func(context.Context, *redislock.Lock) error {
			time.Sleep(200 * time.Millisecond)
			return nil
		}
		ctx, stop := sibling.WithCancel(t.Context())
		var workers sync.WaitGroup
		defer workers.Wait()
		defer stop()
		for range 6 {
			workers.Go(func() {
				for ctx.Err() == nil {
					_ = busy.WithLock(ctx, "a", time.Minute, work, permit)
				}
			})
		}
		for range 5 {
			time.Sleep(1100 * time.Millisecond)
			require.NoError(t, other.WithLock(ctx, "a", time.Minute, work, permit, redislock.WithWait(30*time.Second)))
		}
	})
}

// queueFrozenPermitWaiters appends n shared tickets of a frozen process to the
// queue. See lua/lib/queue.lua for their format.
func (r *fakeRedis) queueFrozenPermitWaiters(n, limit int, ttl time.Duration) {
	for range n {
		ticket := fmt.Sprintf("%s %d 05 1 frozen %d", uuid.New(), ttl.Milliseconds(), limit)
		_, err := r.ZAdd("{lock:a}:queue", float64(time.Now().UnixMicro()-1), ticket)
		require.NoError(r.T, err)
	}
}

func TestFrozenWaitersBlockAPermitForOneLease(t *testing.T) {
	const ttl = 2 * time.Second
	for _, n := range []int{1, 2, 50} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				ctx, two := t.Context(), redislock.WithLimit(2)
				r.acquire("a", time.Hour, two)
				holder := r.acquire("a", time.Hour, two)
				r.subscribeFrozenInbox()
				var waiters []<-chan acquired
				for range 3 {
					r.queueFrozenPermitWaiters(n, 2, ttl)
					waiters = append(waiters, waitFor(ctx, r.locker(), "a", ttl, two))
					time.Sleep(time.Second)
				}

				require.NoError(t, holder.Release(ctx))
				time.Sleep(ttl + 75*time.Millisecond)
				for _, waiter := range waiters {
					require.NoError(t, servedNow(t, waiter).Release(ctx))
				}
				require.False(t, r.Exists("{lock:a}:queue"))
				require.EqualValues(t, 1, r.Admin.HLen(ctx, "{lock:a}:holders:fence:queue").Val())
			})
		})
	}
}

func TestReleaseAfterAnExpirySkipsFrozenWaiters(t *testing.T) {
	const ttl = 2 * time.Second
	for _, limit := range []int{2, 3} { // with 2, the release leaves no holder
		for _, delay := range []time.Duration{0, 20 * time.Millisecond} { // before and during the check
			t.Run(fmt.Sprintf("limit %d, after %v", limit, delay), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					ctx, permit := t.Context(), redislock.WithLimit(limit)
					var holders []*redislock.Lock
					for range limit {
						holders = append(holders, r.acquire("a", time.Hour, permit))
					}
					r.subscribeFrozenInbox()
					r.queueFrozenPermitWaiters(10, limit, ttl)
					waiter := waitFor(ctx, r.locker(), "a", ttl, permit)
					time.Sleep(time.Second)

					require.NoError(t, holders[0].Release(ctx))
					time.Sleep(ttl + delay)
					require.NoError(t, holders[1].Release(ctx))
					wait := 75*time.Millisecond - delay
					if limit == 2 { // the release starts a new 50 ms window, and retries add up to 6 ms
						wait = 56 * time.Millisecond
					}
					time.Sleep(wait)
					servedNow(t, waiter)
				})
			})
		}
	}
}

func TestExpiredPermitsGoToResponsiveWaitersInOrder(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		ctx, four, end := t.Context(), redislock.WithLimit(4), time.Now().Add(5*time.Minute)
		r.acquire("a", time.Hour, four)
		for range 3 {
			r.acquire("a", time.Until(end), four).Detach()
		}
		var waiters []<-chan acquired
		for range 6 {
			waiters = append(waiters, lineUp(ctx, r.locker(), four))
		}

		time.Sleep(time.Until(end) + 10*time.Millisecond)
		locks := []*redislock.Lock{servedNow(t, waiters[0]), servedNow(t, waiters[1]), servedNow(t, waiters[2])}
		for i, waiter := range waiters[3:] {
			require.Empty(t, waiter)
			require.NoError(t, locks[i].Release(ctx))
			servedNow(t, waiter)
		}
	})
}

func TestDeadHolderReturnsItsPermit(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		two, start := redislock.WithLimit(2), time.Now()
		live := r.acquire("a", 90*time.Second, two, redislock.WithWatchdog())
		r.acquire("a", time.Minute, two).Detach()
		// A higher limit admits a third holder.
		require.NoError(t, r.acquire("a", time.Minute, redislock.WithLimit(3)).Release(t.Context()))
		got := <-lineUp(t.Context(), r.locker(), two)
		require.NoError(t, got.err)
		require.WithinRange(t, got.at, start.Add(time.Minute), start.Add(time.Minute+10*time.Millisecond))
		fields, err := r.HKeys("{lock:a}:holders:fence:queue")
		require.NoError(t, err)
		require.ElementsMatch(t, []string{live.Token(), got.lock.Token()}, fields)
		require.NoError(t, live.Release(t.Context()))
	})
}

// Calls arrive at four times the capacity of a semaphore of four.
func TestSemaphoreKeepsServingUnderOverload(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const limit, section, period = 4, 20 * time.Millisecond, 3 * time.Second
	run := func(t *testing.T, processes int, timeout time.Duration) (sections int32) {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			r.SetRTT(2 * time.Millisecond)
			var lockers []*redislock.Locker
			for range processes {
				lockers = append(lockers, r.locker())
			}
			ctx, stop := sibling.WithCancel(t.Context())
			var inside, done atomic.Int32
			var calls sync.WaitGroup
			for i, end := 0, time.Now().Add(period); time.Now().Before(end); i++ {
				calls.Go(func() {
					ctx, cancel := sibling.WithTimeout(ctx, timeout)
					defer cancel()
					_ = lockers[i%processes].WithLock(ctx, "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
						assert.LessOrEqual(t, inside.Add(1), int32(limit))
						defer inside.Add(-1)
						select {
						case <-time.After(section):
							done.Add(1)
						case <-ctx.Done():
						}
						return nil
					}, redislock.WithLimit(limit))
				})
				time.Sleep(section / limit / 4)
			}
			sections = done.Load()
			if timeout > period {
				require.LessOrEqual(t, r.Requests("acquire")+r.Requests("release"), int(sections)*21/10)
			}
			stop()
			calls.Wait()
			r.RequireFree("a")
		})
		return sections
	}
	for _, processes := range []int{1, 8} {
		t.Run(fmt.Sprint(processes), func(t *testing.T) {
			patient := run(t, processes, time.Hour)
			require.Greater(t, patient, int32(limit*period/section)*8/10)
			require.GreaterOrEqual(t, run(t, processes, 200*time.Millisecond), patient*9/10)
		})
	}
}

func TestPermitIsRefilledWhenANewShortLeaseEnds(t *testing.T) {
	const short = 300 * time.Millisecond
	for _, how := range []string{"granted", "shortened"} {
		t.Run(how, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				ctx, two := t.Context(), redislock.WithLimit(2)
				r.acquire("a", time.Hour, two)
				holder := r.acquire("a", time.Hour, two)
				if how == "granted" {
					waitFor(ctx, r.locker(), "a", short, two)
					time.Sleep(time.Second)
				}
				waiter := lineUp(ctx, r.locker(), two)
				if how == "granted" {
					require.NoError(t, holder.Release(ctx))
				} else {
					require.NoError(t, holder.Extend(ctx, short))
				}
				time.Sleep(short + 20*time.Millisecond)
				servedNow(t, waiter)
			})
		})
	}
}

func TestWithSharedKeepsAnEarlierLimit(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker(redislock.WithDefaults(redislock.WithLimit(1)))
		r.acquireWith(lk, "a", time.Minute)
		_, err := lk.TryAcquire(t.Context(), "a", time.Minute, asReader)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		_, err = lk.TryAcquire(t.Context(), "a", time.Minute, redislock.WithLimit(2))
		require.NoError(t, err)
	})
}

func TestBacklogDoesNotShutOtherProcessesOut(t *testing.T) {
	t.Parallel()
	for name, mode := range lockModes {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.SetRTT(time.Millisecond)
				batch, web := r.lockerOn(r.Connect()), r.lockerOn(r.Connect())
				var started atomic.Int32
				var calls sync.WaitGroup
				defer calls.Wait()
				for i := range 100 {
					calls.Go(func() {
						assert.NoError(t, batch.WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
							started.Add(1)
							time.Sleep(100 * time.Millisecond)
							return nil
						}, mode.options(i)...))
					})
					time.Sleep(time.Microsecond)
				}
				time.Sleep(50 * time.Millisecond)
				before := started.Load()
				lock, err := web.Acquire(t.Context(), "a", time.Minute, mode.options(1)...)
				require.NoError(t, err)
				synctest.Wait()
				require.LessOrEqual(t, int(started.Load()-before), mode.capacity, "batch calls that went first")
				require.NoError(t, lock.Release(t.Context()))
			})
		})
	}
}

func TestRaisedLimitAppliesOnceOldWaitersHaveGone(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		holder := r.acquire("a", time.Minute, redislock.WithLimit(1))
		old := waitFor(t.Context(), r.locker(), "a", time.Minute, redislock.WithLimit(1))
		time.Sleep(time.Second)
		raised := waitFor(t.Context(), r.locker(), "a", time.Minute, redislock.WithLimit(3))
		time.Sleep(10 * time.Second)
		require.Empty(t, raised)
		require.NoError(t, holder.Release(t.Context()))
		require.Less(t, fakeredis.Elapsed(func() { require.NoError(t, errors.Join((<-old).err, (<-raised).err)) }), time.Second)
	})
}
