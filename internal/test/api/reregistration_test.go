package api

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/clienthook"
	"github.com/redislock/redislock/internal/test/sibling"
)

// subscribeFrozenInbox imitates a process that is subscribed but never responds.
func (r *fakeRedis) subscribeFrozenInbox() {
	ps := r.Admin.Subscribe(r.T.Context(), "lock:inbox:frozen")
	r.T.Cleanup(func() { ps.Close() })
	_, err := ps.Receive(r.T.Context())
	require.NoError(r.T, err)
	go func() { // in-memory connections are unbuffered
		for range ps.Channel() {
		}
	}()
}

// queueFrozenWaiters puts n tickets of a frozen process at the front of the queue.
func (r *fakeRedis) queueFrozenWaiters(n int) {
	r.subscribeFrozenInbox()
	for i := range n {
		_, err := r.ZAdd("{lock:a}:queue", float64(i), fmt.Sprintf("frozen%d 2000 5 1 frozen", i))
		require.NoError(r.T, err)
	}
}

// Any number of frozen waiters delays the queue once, by one lease and one
// re-registration.
func TestFrozenWaitersCostOneLease(t *testing.T) {
	for _, n := range []int{1, 2, 10, 100} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				holder := r.acquire("a", time.Hour)
				r.queueFrozenWaiters(n)
				first := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", 2*time.Second)
				time.Sleep(time.Second)
				second := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", 2*time.Second)
				time.Sleep(time.Second)
				require.NoError(t, holder.Release(t.Context()))
				released := time.Now()
				got := <-first
				require.NoError(t, got.err)
				require.LessOrEqual(t, got.at.Sub(released), 2*time.Second+75*time.Millisecond)
				require.NoError(t, got.lock.Release(t.Context()))
				released = time.Now()
				got = <-second
				require.NoError(t, got.err)
				require.Zero(t, got.at.Sub(released))
				require.NoError(t, got.lock.Release(t.Context()))
				require.False(t, r.Exists("{lock:a}:queue"))
			})
		})
	}
}

// Re-registration ends as soon as every waiter has responded, and preserves
// their order.
func TestReregistrationEndsEarly(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", time.Hour)
		var waiters []<-chan acquired
		for range 8 {
			waiters = append(waiters, waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour))
			time.Sleep(time.Second)
		}
		r.Net.SetLatency(func() time.Duration { return time.Millisecond })
		before := r.Requests(opAcquire)
		r.Del("lock:a")
		_, err := r.locker().TryAcquire(t.Context(), "a", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		found := time.Now()
		for i, w := range waiters {
			got := <-w
			require.NoError(t, got.err)
			if i == 0 {
				require.LessOrEqual(t, got.at.Sub(found), 10*time.Millisecond, "three trips")
				require.LessOrEqual(t, r.Requests(opAcquire)-before, 1+2*len(waiters))
			}
			require.NoError(t, got.lock.Release(t.Context()))
		}
	})
}

// During re-registration the lock has no holder, yet newcomers cannot take it.
// It becomes free if no waiter responds.
func TestReregistrationBlocksNewcomers(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.queueFrozenWaiters(3)
		lk := r.locker()
		_, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		info, err := lk.Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.Equal(t, redislock.Info{Name: "a", Held: true, TTL: 250 * time.Millisecond, Fence: info.Fence}, info)
		time.Sleep(40 * time.Millisecond)
		_, err = lk.TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		time.Sleep(20 * time.Millisecond)
		lock, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, lock.Release(t.Context()))

		r.queueFrozenWaiters(3)
		_, err = lk.TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		time.Sleep(251 * time.Millisecond)
		require.False(t, r.Exists("lock:a"), "the marker should expire")
	})
}

func TestWrongTypeQueueIsIgnored(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		require.NoError(t, r.Set("{lock:a}:queue", "a string"))
		lock := r.acquire("a", time.Minute)
		require.NoError(t, lock.Release(t.Context()))
		require.Equal(t, "a string", r.Value("{lock:a}:queue"))

		r.setMarker("roll:999999999999999:2", time.Minute) // the same during re-registration
		_, err := r.locker().TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
}

// Without permission to publish, waiters cannot be notified, so the caller gets
// the lock.
func TestReregistrationIsSkippedWithoutPublish(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.queueFrozenWaiters(3)
		r.OnCommand(func(cmd string, _ ...string) string {
			if cmd == "PUBLISH" {
				return "NOPERM this user has no permissions to run the 'publish' command"
			}
			return ""
		})
		lock := r.acquire("a", time.Minute)
		require.Equal(t, lock.Token(), r.Value("lock:a"))
	})
}

// If the marker cannot be written, the caller gets the lock and its ticket is
// removed.
func TestFailedReregistrationRemovesHolderTicket(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.TakeOver("lock:a")
		waiter := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour)
		time.Sleep(time.Second)
		r.queueFrozenWaiters(3)
		r.OnCommand(func(cmd string, args ...string) string {
			if cmd == "SET" && strings.HasPrefix(args[1], rollMarker) {
				return "OOM command not allowed when used memory > 'maxmemory'."
			}
			return ""
		})
		r.Del("lock:a")
		got := <-waiter
		require.NoError(t, got.err)
		require.Equal(t, got.lock.Token(), r.Value("lock:a"))
		require.False(t, r.Exists("{lock:a}:queue"))
	})
}

func TestCancelDuringReregistrationLeavesNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", time.Hour)
		r.queueFrozenWaiters(3)
		lk := r.lockerOn(r.Connect())
		ctx, cancel := sibling.WithCancel(t.Context())
		waiter := waitFor(ctx, lk, "a", time.Hour)
		time.Sleep(time.Second)
		r.Del("lock:a")
		_, err := r.locker().TryAcquire(t.Context(), "a", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		synctest.Wait()
		cancel()
		require.ErrorIs(t, (<-waiter).err, redislock.ErrNotAcquired)
		time.Sleep(time.Second)
		require.False(t, r.Exists("lock:a"))
		require.False(t, r.Exists("{lock:a}:queue"))
	})
}

// The first waiter finds the lock free and holds it only briefly. The others
// re-register in any order but must be served in their original order.
func TestQueueHeadWaitsForReregistration(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", time.Hour)
		waiters := []<-chan acquired{waitFor(t.Context(), r.lockerOn(r.Connect(), redislock.WithPollInterval(300*time.Millisecond)), "a", time.Hour)}
		for range 11 {
			time.Sleep(10 * time.Millisecond)
			waiters = append(waiters, waitFor(t.Context(), r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour)), "a", time.Hour))
		}
		time.Sleep(time.Second) // let the others back off
		r.Net.SetLatency(func() time.Duration { return rand.N(5 * time.Millisecond) })
		r.Del("lock:a")
		fence := int64(0)
		for i, w := range waiters {
			got := <-w
			require.NoError(t, got.err)
			require.Greater(t, got.lock.Fence(), fence, "waiter %d", i)
			fence = got.lock.Fence()
			require.NoError(t, got.lock.Release(t.Context()))
		}
	})
}

// A waiter that responds late misses one turn but keeps its place.
func TestLateReregistrationKeepsPlace(t *testing.T) {
	for _, late := range []time.Duration{100 * time.Millisecond, time.Second} {
		t.Run(late.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.acquire("a", time.Hour)
				client := r.Connect()
				var delay atomic.Int64
				client.AddHook(clienthook.Before(func(...redis.Cmder) { time.Sleep(time.Duration(delay.Load())) }))
				far := waitFor(t.Context(), r.lockerOn(client, redislock.WithPollInterval(time.Hour)), "a", time.Hour)
				time.Sleep(time.Second)
				first := waitFor(t.Context(), r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour)), "a", time.Hour)
				time.Sleep(time.Second)
				second := waitFor(t.Context(), r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour)), "a", time.Hour)
				time.Sleep(time.Second)
				delay.Store(int64(late))
				r.Del("lock:a")
				_, err := r.locker().TryAcquire(t.Context(), "a", time.Hour)
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
				found := time.Now()
				got := <-first
				require.NoError(t, got.err)
				require.LessOrEqual(t, got.at.Sub(found), 60*time.Millisecond)
				time.Sleep(2 * late)
				for _, w := range []<-chan acquired{far, second} {
					require.NoError(t, got.lock.Release(t.Context()))
					got = <-w
					require.NoError(t, got.err)
				}
			})
		})
	}
}

// There are more dead tickets than one script call skips. If the new holder's
// ticket stayed behind them, it would later receive an orphaned grant.
func TestHolderTicketIsRemovedBehindDeadTickets(t *testing.T) {
	t.Parallel()
	for name, free := range map[string]func(t *testing.T, r *fakeRedis, holder *redislock.Lock){
		"found free": func(_ *testing.T, r *fakeRedis, _ *redislock.Lock) { r.Del("lock:a") },
		"handed off": func(t *testing.T, _ *fakeRedis, holder *redislock.Lock) {
			require.NoError(t, holder.Release(t.Context()))
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				holder, err := lk.TryAcquire(t.Context(), "a", time.Hour)
				require.NoError(t, err)
				waiter := waitFor(t.Context(), lk, "a", 10*time.Minute)
				time.Sleep(2 * time.Second)
				for i := range 1100 {
					_, err := r.ZAdd("{lock:a}:queue", float64(i+1), fmt.Sprintf("dead%d 1000 5 1 nobody", i))
					require.NoError(t, err)
				}
				free(t, r, holder)
				got := <-waiter
				require.NoError(t, got.err)
				require.NoError(t, got.lock.Release(t.Context()))
				time.Sleep(time.Minute)
				require.Empty(t, r.Value("lock:a"))
			})
		})
	}
}

// If the first re-registered waiter cannot be notified, the caller gets the
// lock and its ticket is removed.
func TestFailedGrantAfterReregistrationRemovesHolderTicket(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.TakeOver("lock:a")
		waiter := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour)
		time.Sleep(time.Second)
		r.queueFrozenWaiters(1)
		r.OnCommand(func(cmd string, _ ...string) string {
			if cmd == "PUBLISH" {
				return "NOPERM this user has no permissions to run the 'publish' command"
			}
			return ""
		})
		r.setMarker(fmt.Sprintf("roll:%d:9", time.Now().UnixMicro()), time.Minute)
		got := <-waiter
		require.NoError(t, got.err)
		require.Equal(t, got.lock.Token(), r.Value("lock:a"))
		require.False(t, r.Exists("{lock:a}:queue"))
	})
}
