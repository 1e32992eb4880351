package api

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// queueSilent puts n tickets at the back of the queue, for an inbox that is
// frozen or has no subscriber.
func (r *fakeRedis) queueSilent(n int, inbox string) {
	for range n {
		time.Sleep(time.Millisecond)
		now := time.Now().UnixMicro()
		_, err := r.ZAdd("{lock:a}:queue", float64(now), fmt.Sprintf("silent%d 2000 5 1 %s", now, inbox))
		require.NoError(r.T, err)
	}
	time.Sleep(time.Millisecond)
}

// queueLive adds a waiter in a process of its own that rarely checks the lock.
func (r *fakeRedis) queueLive(ttl time.Duration) <-chan acquired {
	w := waitFor(r.T.Context(), r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour)), "a", ttl)
	time.Sleep(10 * time.Millisecond)
	return w
}

// Only a few waiters watch the lease of a holder that was heard from. Those that
// froze or died with it must not delay the others by another lease.
func TestSilentWaitersBehindDeadHolder(t *testing.T) {
	const lease = 10 * time.Second
	for _, inbox := range []string{"frozen", "dead"} {
		for _, n := range []int{1, 8, 100} {
			t.Run(fmt.Sprint(n, inbox), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					r.subscribeFrozenInbox()
					r.acquire("a", lease)
					end := time.Now().Add(lease)
					r.queueSilent(n, inbox)
					var waiters []<-chan acquired
					for range 20 {
						waiters = append(waiters, r.queueLive(time.Minute))
					}
					for _, w := range waiters {
						got := <-w
						require.NoError(t, got.err)
						require.WithinRange(t, got.at, end, end.Add(150*time.Millisecond))
						require.NoError(t, got.lock.Release(t.Context()))
					}
				})
			})
		}
	}
}

// If the first live waiter simply took the lock after an unused grant, each frozen
// waiter behind it would get a lease of its own.
func TestScatteredFrozenWaitersCostOneLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.subscribeFrozenInbox()
		holder := r.acquire("a", time.Hour)
		var waiters []<-chan acquired
		for range 5 {
			r.queueSilent(1, "frozen")
			waiters = append(waiters, r.queueLive(2*time.Second))
		}
		r.queueSilent(20, "frozen")
		require.NoError(t, holder.Extend(t.Context(), time.Hour))
		require.NoError(t, holder.Release(t.Context()))
		end := time.Now().Add(2 * time.Second)
		for _, w := range waiters {
			got := <-w
			require.NoError(t, got.err)
			require.WithinRange(t, got.at, end, end.Add(75*time.Millisecond))
			require.NoError(t, got.lock.Release(t.Context()))
		}
	})
}

// Every lookout has frozen or has left since the waiter's last check.
func TestWaiterBetweenAbsentLookoutsNoticesExpiry(t *testing.T) {
	const lease, others, slot = 11 * time.Second, 40, 15 * time.Millisecond
	for _, inbox := range []string{"frozen", "dead"} {
		t.Run(inbox, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.subscribeFrozenInbox()
				r.acquire("a", lease)
				end := time.Now().Add(lease)
				r.queueSilent(others/2, inbox)
				w := r.queueLive(time.Minute)
				r.queueSilent(others/2, inbox)
				got := <-w
				require.NoError(t, got.err)
				require.WithinRange(t, got.at, end, end.Add((others+1)*slot+125*time.Millisecond))
			})
		})
	}
}

// A caller that finds the lock free ahead of the heir asks only a few waiters.
func TestTryAcquireAfterExpiryServesTheHeir(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", time.Hour)
		time.Sleep(time.Millisecond)
		var waiters []<-chan acquired
		for range 40 {
			waiters = append(waiters, r.queueLive(time.Minute))
		}
		time.Sleep(time.Minute)
		before, found := r.Requests(opAcquire), time.Now()
		r.Del("lock:a")
		_, err := r.locker().TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		got := <-waiters[0]
		require.NoError(t, got.err)
		require.Equal(t, found, got.at)
		require.Equal(t, time.Minute, r.TTL("lock:a"))
		time.Sleep(10 * time.Millisecond)
		require.Less(t, r.Requests(opAcquire)-before, len(waiters))
	})
}

// The request has taken the key before it finds that the heir cannot have a fence.
func TestFailedGrantToHeirLeavesNoLock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.subscribeFrozenInbox()
		_, err := r.ZAdd("{lock:a}:queue", -2, "heir 2000 5 1 frozen")
		require.NoError(t, err)
		_, err = r.SAdd("{lock:a}:fence", "x")
		require.NoError(t, err)
		_, err = r.locker().TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorContains(t, err, "WRONGTYPE")
		require.False(t, r.Exists("lock:a"))
	})
}

// A renewal marks the first ticket, which must not pin it to the front.
func TestReturningWaiterPassesTheHeir(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const queue = "{lock:a}:queue"
		holder := r.acquire("a", time.Hour)
		first, second := r.queueLive(time.Second), r.queueLive(time.Second)
		tickets, err := r.ZMembers(queue)
		require.NoError(t, err)
		_, err = r.ZRem(queue, tickets[0]) // as if it had missed a re-registration
		require.NoError(t, err)
		require.NoError(t, holder.Extend(t.Context(), time.Hour))
		time.Sleep(time.Second)
		require.NoError(t, holder.Release(t.Context()))
		require.NoError(t, (<-first).err)
		require.Empty(t, second)
		require.NoError(t, (<-second).err)
	})
}
