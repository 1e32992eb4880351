package api

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
	"github.com/redislock/redislock/internal/transport"
)

// timeOutAcquires calls TryAcquire for n names, pause apart, and checks that
// each call exceeds its deadline.
func timeOutAcquires(t *testing.T, lk *redislock.Locker, n int, pause, deadline, ttl time.Duration) {
	t.Helper()
	var calls sync.WaitGroup
	defer calls.Wait()
	for i := range n {
		calls.Go(func() {
			ctx, cancel := sibling.WithTimeout(t.Context(), deadline)
			defer cancel()
			_, err := lk.TryAcquire(ctx, fmt.Sprint("n", i), ttl)
			require.ErrorIs(t, err, context.DeadlineExceeded)
		})
		time.Sleep(pause)
	}
}

// For ten seconds, 300 calls a second time out before Redis can reply.
func TestCleanupKeepsUpWithFailingCalls(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	for _, timeouts := range []bool{false, true} {
		t.Run(fmt.Sprint("ContextTimeoutEnabled=", timeouts), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.SetRTT(50 * time.Millisecond)
				lk := r.lockerOn(r.Connect(func(o *redis.Options) { o.ContextTimeoutEnabled = timeouts }))
				timeOutAcquires(t, lk, 3000, time.Second/300, 30*time.Millisecond, 10*time.Minute)
				time.Sleep(20 * time.Second)
				require.Zero(t, len(r.LockKeys()))
			})
		})
	}
}

func TestMassCancellationLeavesNoTickets(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const names = 500 // more than eight unbatched workers could withdraw in 15 s
		r.SetRTT(300 * time.Millisecond)
		holders, waiters := r.lockerOn(r.Connect()), r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour))
		locks := make([]*redislock.Lock, names)
		var calls sync.WaitGroup
		for i := range locks {
			calls.Go(func() {
				var err error
				locks[i], err = holders.TryAcquire(t.Context(), fmt.Sprint("n", i), time.Hour)
				require.NoError(t, err)
			})
		}
		calls.Wait()
		ctx, cancel := sibling.WithCancel(t.Context())
		for i := range locks {
			calls.Go(func() {
				_, err := waiters.Acquire(ctx, fmt.Sprint("n", i), time.Hour)
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
			})
		}
		time.Sleep(10 * time.Second)
		require.Equal(t, names, len(r.QueueKeys()))
		cancel()
		require.LessOrEqual(t, fakeredis.Elapsed(calls.Wait), 50*time.Millisecond)
		time.Sleep(20 * time.Second)
		require.Zero(t, len(r.QueueKeys()))
		for _, lock := range locks {
			calls.Go(func() { require.NoError(t, lock.Release(t.Context())) })
		}
		calls.Wait()
		time.Sleep(time.Second)
		require.Zero(t, len(r.LockKeys()))
	})
}

// Redis is healthy, but most calls have yet to get a connection or a reply.
func TestMassCancellationLeavesNoLocks(t *testing.T) {
	for name, options := range clients {
		t.Run(name, func(t *testing.T) {
			fakeredis.AllowPoolWaits(t)
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.AddLatency()
				lk := r.lockerOn(r.Connect(options, func(o *redis.Options) { o.PoolSize = 2 }))
				ctx, cancel := sibling.WithCancel(t.Context())
				defer cancel()
				fakeredis.Concurrently(300, func(i int) {
					time.Sleep(time.Duration(i) * fakeredis.RTT / 100)
					lock, err := lk.TryAcquire(ctx, fmt.Sprint(i), time.Hour)
					cancel() // as soon as any call returns
					if err == nil {
						require.NoError(t, lock.Release(t.Context()))
					} else {
						require.ErrorIs(t, err, context.Canceled)
					}
				})
				time.Sleep(cleanupWindow)
				require.Empty(t, r.LockKeys())
			})
		})
	}
}

// Redis stalls for ten seconds while calls keep failing.
func TestCleanupIsBoundedDuringStall(t *testing.T) {
	redisserver.SkipIfShort(t)
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		lock, err := lk.TryAcquire(t.Context(), "warm", time.Second)
		require.NoError(t, err)
		require.NoError(t, lock.Release(t.Context()))
		r.Net.Stall()
		most := 0
		stop := make(chan struct{})
		var watching sync.WaitGroup
		watching.Go(func() {
			for {
				select {
				case <-stop:
					return
				case <-time.After(490 * time.Millisecond):
					most = max(most, fakeredis.CleanupGoroutines())
				}
			}
		})
		timeOutAcquires(t, lk, 300, 33*time.Millisecond, 30*time.Millisecond, 10*time.Minute)
		r.Net.Unstall()
		time.Sleep(25 * time.Second)
		require.Zero(t, len(r.LockKeys()))
		close(stop)
		watching.Wait()
		require.LessOrEqual(t, most, 8) // go-redis abandons a connection after 5 s
		require.Positive(t, most)
	})
}

// Cleanup succeeds if a stalled server recovers within 15 seconds of the first
// attempt.
func TestCleanupRetriesFor15Seconds(t *testing.T) {
	for _, silence := range []time.Duration{time.Second, 7 * time.Second, 13 * time.Second, 14500 * time.Millisecond} {
		t.Run(silence.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				r.Net.Fail(opAcquire, memnet.LoseReply, 1) // the script still runs
				ctx, cancel := sibling.WithTimeout(t.Context(), 10*time.Millisecond)
				defer cancel()
				time.AfterFunc(5*time.Millisecond, r.Net.Stall)
				_, err := lk.TryAcquire(ctx, "a", time.Hour)
				require.ErrorIs(t, err, context.DeadlineExceeded)
				require.True(t, r.Exists("lock:a"))
				time.Sleep(silence - 100*time.Millisecond)
				r.Net.Cut() // drop the stalled requests
				r.Net.Unstall()
				time.Sleep(1500 * time.Millisecond)
				require.False(t, r.Exists("lock:a"))
			})
		})
	}
}

// The server is unreachable for longer than the cleanup window.
func TestCleanupWaitsForUnreachableServer(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.Net.Fail(opAcquire, memnet.LoseReply, 1)
		ctx, cancel := sibling.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		time.AfterFunc(5*time.Millisecond, r.Net.Down)
		_, err := lk.TryAcquire(ctx, "a", time.Hour)
		require.Error(t, err)
		time.Sleep(time.Minute)
		require.True(t, r.Exists("lock:a"))
		require.LessOrEqual(t, fakeredis.CleanupGoroutines(), maxActiveCleanups)
		r.Net.Up()
		time.Sleep(2 * time.Second)
		require.False(t, r.Exists("lock:a"))
	})
}

// Without a read timeout, the request stays in flight for 40 seconds.
func TestVeryLateAcquireIsCleanedUp(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.lockerOn(r.Connect(func(o *redis.Options) { o.ReadTimeout = -1 }))
		arrive := r.Net.Delay(opAcquire)
		ctx, cancel := sibling.WithTimeout(t.Context(), 10*time.Millisecond)
		defer cancel()
		_, err := lk.TryAcquire(ctx, "a", time.Hour)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(40 * time.Second)
		synctest.Wait()
		require.Empty(t, fakeredis.CleanupGoroutines(), "cleanup should be idle until the request ends")
		arrive()
		time.Sleep(time.Millisecond)
		require.Positive(t, r.Requests(opAcquire))
		require.False(t, r.Exists("lock:a"))
	})
}

// A canceled waiter's ticket arrives between two cleanup attempts and is then
// granted the lock.
// A request arrives late, between two repeats of its cleanup, and queues a ticket.
func TestGrantDuringCleanupIsReleased(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		holder, waiters := r.lockerOn(r.Connect()), r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour))
		lock, err := holder.TryAcquire(t.Context(), "a", time.Hour)
		require.NoError(t, err)
		_, err = holder.TryAcquire(t.Context(), "b", time.Hour)
		require.NoError(t, err)
		others, leave := sibling.WithCancel(t.Context())
		defer leave()
		go func() { _, _ = waiters.Acquire(others, "b", time.Hour) }() // keeps the inbox open
		time.Sleep(time.Second)

		arrive := r.Net.Delay(opAcquire)
		ctx, cancel := sibling.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		_, err = waiters.Acquire(ctx, "a", time.Hour)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(8 * time.Second) // past the 5 s read timeout, and far into the backoff
		cleanups := r.Requests(opRelease)
		for deadline := time.Now().Add(4 * time.Second); r.Requests(opRelease) == cleanups; time.Sleep(time.Millisecond) {
			require.True(t, time.Now().Before(deadline), "cleanup requests")
		}
		cleanups++
		arrive()
		time.Sleep(time.Millisecond)
		require.Equal(t, cleanups, r.Requests(opRelease))
		require.Contains(t, r.QueueKeys(), "{lock:a}:queue")
		require.NoError(t, lock.Release(t.Context()))
		time.Sleep(cleanupWindow)
		require.False(t, r.Exists("lock:a"), "the orphaned grant should be released")
	})
}

// Thousands of cleanup tasks must delay neither callers nor the watchdog.
func TestCleanupDoesNotDelayOtherRequests(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const rtt = 200 * time.Millisecond
		lk := r.locker()
		kept, err := lk.TryAcquire(t.Context(), "kept", time.Second, redislock.WithWatchdog())
		require.NoError(t, err)
		r.SetRTT(rtt)
		var calls sync.WaitGroup
		for i := range 5000 {
			calls.Go(func() {
				ctx, cancel := sibling.WithTimeout(t.Context(), 10*time.Millisecond)
				defer cancel()
				_, _ = lk.TryAcquire(ctx, fmt.Sprint("n", i), time.Hour)
			})
		}
		calls.Wait()
		time.Sleep(rtt) // let the requests arrive
		for i := range 5 {
			took := fakeredis.Elapsed(func() {
				lock, err := lk.TryAcquire(t.Context(), fmt.Sprint("other", i), time.Hour)
				require.NoError(t, err)
				require.NoError(t, lock.Release(t.Context()))
			})
			require.LessOrEqual(t, took, 2*rtt+2*transport.OverdueAfter)
		}
		require.NoError(t, kept.Err())
		require.NoError(t, kept.Release(t.Context()))
		time.Sleep(20 * time.Second)
		require.Zero(t, len(r.LockKeys()))
	})
}

// Acquisitions time out while one of three nodes is stalled.
func TestQuorumCleanupIsPerNode(t *testing.T) {
	redisserver.SkipIfShort(t)
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		for _, r := range q.nodes {
			r.SetRTT(50 * time.Millisecond)
		}
		lk := q.locker(redislock.WithNodeTimeout(200 * time.Millisecond))
		q.nodes[2].Net.Stall()
		most := 0
		var calls sync.WaitGroup
		for i := range 2000 {
			calls.Go(func() {
				ctx, cancel := sibling.WithTimeout(t.Context(), 30*time.Millisecond)
				defer cancel()
				_, err := lk.TryAcquire(ctx, fmt.Sprint("n", i), time.Hour)
				require.Error(t, err)
			})
			time.Sleep(5 * time.Millisecond)
			if i%100 == 99 {
				most = max(most, fakeredis.CleanupGoroutines())
			}
		}
		calls.Wait()
		time.Sleep(time.Second)
		require.Zero(t, len(q.nodes[0].LockKeys()))
		require.Zero(t, len(q.nodes[1].LockKeys()))
		require.LessOrEqual(t, most, 2*maxActiveCleanups+2*maxCleanups)
		q.nodes[2].Net.Unstall()
		time.Sleep(20 * time.Second)
		for i := range q.nodes {
			require.Zero(t, len(q.nodes[i].LockKeys()), "node %d", i)
		}
	})
}

// An attempt that runs after the release queues an orphaned ticket. Unless it
// is withdrawn, the next release would grant it the lock.
func TestTicketQueuedAfterReleaseIsWithdrawn(t *testing.T) {
	for name, c := range map[string]struct {
		extend    bool // extend to a TTL that differs from the ticket's
		lostReply bool // lose the reply to the first release attempt
		back      bool // set the server's clock back before the attempt runs
	}{
		"at once":                  {},
		"after an extension":       {extend: true},
		"between release attempts": {lostReply: true},
		"clock set back":           {back: true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				holder := r.acquire("a", time.Hour)
				lk := r.lockerOn(r.Connect())
				first := waitFor(t.Context(), lk, "a", 10*time.Minute)
				time.Sleep(2 * time.Second) // let the waiter queue
				attemptsBefore := r.Requests(opAcquire)
				arrive := r.Net.Delay(opAcquire)
				for i := 0; r.Requests(opAcquire) == attemptsBefore && i < 2500; i++ {
					time.Sleep(time.Millisecond) // until an attempt is in flight
				}
				require.NoError(t, holder.Release(t.Context()))
				lock := (<-first).lock
				require.NotNil(t, lock)
				if c.extend {
					require.NoError(t, lock.Extend(t.Context(), 20*time.Minute))
				}
				if c.lostReply {
					r.Net.Fail(opRelease, memnet.LoseReply, 1)
				}
				released := make(chan error, 1)
				go func() { released <- lock.Release(t.Context()) }()
				time.Sleep(time.Second) // the release has run
				other := r.acquire("a", time.Hour)
				if c.back {
					r.SetTime(time.Now().Add(-time.Minute))
				}
				arrive()
				require.NoError(t, <-released)
				time.Sleep(30 * time.Second)
				require.Empty(t, r.QueueKeys())
				next := waitFor(t.Context(), lk, "a", time.Minute) // keeps the inbox open
				time.Sleep(time.Second)
				require.NoError(t, other.Release(t.Context()))
				require.NoError(t, (<-next).err)
			})
		})
	}
}

// After a slot move, an attempt that runs after the release can report a server
// time just before the grant.
func TestLateAttemptOnSlowerClockIsUndone(t *testing.T) {
	type options = []redislock.AcquireOption
	two := options{redislock.WithLimit(2)}
	for name, c := range map[string]struct {
		mode    options
		holders int  // the first makes room for the waiter
		taken   bool // another process takes the waiter's place after the release
	}{
		"free lock":      {holders: 1},
		"taken lock":     {holders: 1, taken: true},
		"free permit":    {mode: two, holders: 2},
		"full semaphore": {mode: two, holders: 2, taken: true},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				ctx, others := t.Context(), r.locker()
				var held []*redislock.Lock
				hold := func() {
					lock, err := others.TryAcquire(ctx, "a", time.Hour, c.mode...)
					require.NoError(t, err)
					held = append(held, lock)
				}
				for range c.holders {
					hold()
				}
				client, hook := r.ConnectWithFaultHook()
				waiter := lineUp(ctx, r.lockerOn(client), c.mode...)
				arrive, sending := r.Net.Delay(opAcquire), make(chan time.Time, 1)
				hook.Next(opAcquire, 1, func() { sending <- time.Now() }, false)
				sent := <-sending
				time.Sleep(100 * time.Millisecond)
				require.NoError(t, held[0].Release(ctx))
				require.NoError(t, (<-waiter).lock.Release(ctx))
				if c.taken {
					hold()
				}

				r.SetTime(sent.Add(50 * time.Millisecond))
				arrive()
				time.Sleep(time.Second)
				require.Zero(t, r.QueueLen("a"))
				info, err := others.Inspect(ctx, "a")
				require.NoError(t, err)
				require.Equal(t, len(held)-1, info.Holders)
			})
		})
	}
}

// An attempt that runs after the lock was lost queues a ticket. On a slower
// clock, it seems to have run before the grant.
func TestLateTicketOfLostLockIsWithdrawn(t *testing.T) {
	for name, mode := range map[string][]redislock.AcquireOption{
		"lock":      nil,
		"semaphore": {redislock.WithLimit(1)},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				ctx := t.Context()
				holder := r.acquire("a", time.Hour, mode...)
				client, hook := r.ConnectWithFaultHook()
				waiter := lineUp(ctx, r.lockerOn(client), mode...)
				arrive, sending := r.Net.Delay(opAcquire), make(chan time.Time, 1)
				hook.Next(opAcquire, 1, func() { sending <- time.Now() }, false)
				sent := <-sending
				time.Sleep(100 * time.Millisecond)
				require.NoError(t, holder.Release(ctx))
				lock := (<-waiter).lock // once the attempt has timed out
				_, err := r.locker().Break(ctx, "a")
				require.NoError(t, err)
				next := r.acquire("a", time.Hour, mode...)

				r.SetTime(sent.Add(50 * time.Millisecond))
				arrive()
				synctest.Wait()
				require.Equal(t, 1, r.QueueLen("a"))

				require.ErrorIs(t, lock.Release(ctx), redislock.ErrNotHeld)
				time.Sleep(time.Second)
				require.Zero(t, r.QueueLen("a"))
				require.NoError(t, next.Release(ctx))
			})
		})
	}
}

func TestSharedAttemptAnsweredBeforeReleaseNeedsNoCleanup(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		ctx, two := t.Context(), redislock.WithLimit(2)
		r.acquire("a", time.Hour, two)
		holder := r.acquire("a", time.Hour, two)
		waiter := lineUp(ctx, r.lockerOn(r.Connect()), two)
		before, arrive := r.Requests(opAcquire), r.Net.DelayReply(opAcquire)
		for r.Requests(opAcquire) == before {
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Millisecond)
		require.NoError(t, holder.Release(ctx))
		arrive()
		lock := servedNow(t, waiter)

		require.NoError(t, lock.Release(ctx))
		time.Sleep(time.Minute)
		require.Equal(t, 2, r.Requests(opRelease))
	})
}

// The waiter never sends a request: the release queues its ticket behind
// another process.
func TestTicketQueuedByReleaseIsWithdrawn(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		owner := r.locker()
		lock := r.acquireWith(owner, "a", time.Hour)
		other := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour)
		time.Sleep(time.Second)
		require.NotEmpty(t, r.QueueKeys())
		ctx, cancel := sibling.WithCancel(t.Context())
		defer cancel()
		attemptsBefore := r.Requests(opAcquire)
		waiter := waitFor(ctx, owner, "a", time.Hour)
		synctest.Wait()
		require.NoError(t, lock.Release(t.Context()))
		require.NoError(t, (<-other).err)
		synctest.Wait()
		require.NotEmpty(t, r.QueueKeys())
		require.Equal(t, attemptsBefore, r.Requests(opAcquire))
		cancel()
		require.ErrorIs(t, (<-waiter).err, context.Canceled)
		time.Sleep(time.Second)
		require.Empty(t, r.QueueKeys())
	})
}

// Too few replicas acknowledge the lock, and the release that follows is lost.
func TestUnreplicatedLockIsCleanedUp(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) { // miniredis does not know WAIT
		r.Net.Fail(opRelease, memnet.CutRequest, 8) // go-redis itself tries four times
		_, err := r.locker(redislock.WithReplicas(1, time.Second)).TryAcquire(t.Context(), "a", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotReplicated)
		require.True(t, r.Exists("lock:a"))
		time.Sleep(cleanupWindow)
		require.False(t, r.Exists("lock:a"))
	})
}

func TestCleanupLogsItsReason(t *testing.T) {
	for reason, cause := range map[string]func(t *testing.T, r *fakeRedis, lk *redislock.Locker){
		"the call ended without the lock": func(t *testing.T, r *fakeRedis, lk *redislock.Locker) {
			r.Net.Fail(opAcquire, memnet.CutReply, retry.MaxAttempts)
			_, err := lk.TryAcquire(t.Context(), "a", time.Hour)
			require.Error(t, err)
		},
		"the release failed": func(t *testing.T, r *fakeRedis, lk *redislock.Locker) {
			r.FailOnce(opRelease, "MISCONF no")
			require.Error(t, lk.WithLock(t.Context(), "a", time.Hour, func(context.Context, *redislock.Lock) error { return nil }))
		},
		"a request may have run after the release": func(t *testing.T, r *fakeRedis, lk *redislock.Locker) {
			r.Net.Fail(opAcquire, memnet.CutReply, 1)
			require.NoError(t, r.acquireWith(lk, "a", time.Hour).Release(t.Context()))
		},
	} {
		t.Run(reason, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.Log.Level = slog.LevelDebug
				cause(t, r, r.locker())
				time.Sleep(2 * cleanupWindow)
				lines := r.Logged("DEBUG redislock: cleaning up key=lock:a")
				require.Len(t, lines, 1)
				require.Contains(t, lines[0], "reason="+reason)
				require.Empty(t, r.LockKeys())
			})
		})
	}
}

// One handle's lost request earns a cleanup, and another releases with a minimum
// hold. Without its marker, as when Redis is out of memory, the token keeps the
// name.
func TestCleanupKeepsMinimumHoldOfSibling(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.Net.Fail(opAcquire, memnet.CutReply, 1)
		first := r.acquireWith(lk, "a", time.Hour)
		second, err := lk.Resume(t.Context(), "a", first.Token(), time.Hour, redislock.WithMinHold(time.Minute))
		require.NoError(t, err)
		require.NoError(t, second.Release(t.Context()))
		require.NoError(t, r.Set("lock:a", first.Token()))
		time.Sleep(2 * cleanupWindow)
		require.Equal(t, keptMarker+first.Token(), r.Value("lock:a"))
	})
}

// keepInboxOpen makes lk wait for another name until the test ends.
func keepInboxOpen(t *testing.T, r *fakeRedis, lk *redislock.Locker) {
	r.acquire("other", 24*time.Hour)
	waitFor(t.Context(), lk, "other", time.Hour)
	synctest.Wait()
}

// A failover brings back a ticket whose cleanup has long finished.
func TestRevivedTicketCostsOneTTL(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const ttl = 10 * time.Second
		lk, holder := r.lockerOn(r.Connect()), r.acquire("a", time.Hour)
		keepInboxOpen(t, r, lk)
		ctx, cancel := sibling.WithCancel(t.Context())
		waitFor(ctx, lk, "a", ttl)
		synctest.Wait()
		tickets, err := r.ZMembers("{lock:a}:queue")
		require.NoError(t, err)
		cancel()
		time.Sleep(time.Minute)
		require.Zero(t, r.QueueLen("a"))

		_, err = r.ZAdd("{lock:a}:queue", 1, tickets[0])
		require.NoError(t, err)
		next := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour)
		synctest.Wait()
		require.NoError(t, holder.Release(t.Context()))
		time.Sleep(ttl + 100*time.Millisecond)
		require.NoError(t, servedNow(t, next).Release(t.Context()))
	})
}

func TestRepeatedGrantSparesHeldAndDetachedLocks(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk, holder := r.lockerOn(r.Connect()), r.acquire("a", time.Hour)
		keepInboxOpen(t, r, lk)
		waiter := waitFor(t.Context(), lk, "a", time.Hour)
		synctest.Wait()
		require.NoError(t, holder.Release(t.Context()))
		lock := servedNow(t, waiter)
		repeatGrant := func() {
			grant := fmt.Sprint(lock.Token(), " ", lock.Fence(), " ", lock.Fence())
			require.Equal(t, 1, r.Publish(r.PubSubChannels("lock:inbox:*")[0], grant))
			time.Sleep(time.Minute)
			require.Equal(t, lock.Token(), r.Value("lock:a"))
		}
		repeatGrant()
		require.NotEmpty(t, lock.Detach())
		repeatGrant()
	})
}

func TestUnreplicatedLockIsGoneWhenCallReturns(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) { // miniredis does not know WAIT
		r.AddLatency()
		_, err := r.locker(redislock.WithReplicas(1, time.Second)).Acquire(t.Context(), "a", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotReplicated)
		r.RequireFree("a")
	})
}
