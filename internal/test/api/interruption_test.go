package api

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

// An attempt that was sent during a stall may succeed after its waiter has left.
func TestWaiterHonorsContextDuringStall(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", 2*time.Second)
		ctx, cancel := sibling.WithCancel(t.Context())
		waiter := waitFor(ctx, r.locker(), "a", time.Hour)
		time.Sleep(time.Second)
		r.Net.Stall()
		time.Sleep(2 * time.Second)
		cancel()
		canceled := time.Now()
		got := <-waiter
		require.ErrorIs(t, got.err, context.Canceled)
		require.LessOrEqual(t, got.at.Sub(canceled), 50*time.Millisecond)
		r.Net.Unstall()
		time.Sleep(cleanupWindow)
		r.RequireFree("a")
		require.Zero(t, r.QueueLen("a"))
	})
}

func TestQuorumHonorsContextWithoutMajority(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		const after = 100 * time.Millisecond
		lk := q.locker(redislock.WithNodeTimeout(10 * time.Second))
		for _, r := range q.nodes[:2] {
			r.Net.Stall()
		}
		for name, call := range map[string]func(context.Context) error{
			"TryAcquire": func(ctx context.Context) error { _, err := lk.TryAcquire(ctx, "a", time.Hour); return err },
			"Acquire":    func(ctx context.Context) error { _, err := lk.Acquire(ctx, "a", time.Hour); return err },
			"Inspect":    func(ctx context.Context) error { _, err := lk.Inspect(ctx, "a"); return err },
		} {
			for _, newContext := range contexts {
				ctx, cancel := newContext(t.Context(), after)
				took := fakeredis.Elapsed(func() { err := call(ctx); require.ErrorIs(t, err, ctx.Err(), name) })
				require.LessOrEqual(t, took, after+50*time.Millisecond, name)
				cancel()
			}
		}
		for _, r := range q.nodes[:2] {
			r.Net.Unstall()
		}
		time.Sleep(cleanupWindow)
		q.requireFree("a")
	})
}

func TestWaiterOutlastsEveryErrorThatIsNotFinal(t *testing.T) {
	for reply, outlasted := range map[string]bool{
		"LOADING Redis is loading the dataset in memory":                                         true,
		"BUSY Redis is busy running a script.":                                                   true,
		"READONLY You can't write against a read only replica.":                                  true,
		"TRYAGAIN Multiple keys request during rehashing of slot":                                true,
		"CLUSTERDOWN The cluster is down":                                                        true,
		"MASTERDOWN Link with MASTER is down":                                                    true,
		"NOREPLICAS Not enough good replicas to write.":                                          true,
		"NOAUTH Authentication required.":                                                        true, // the password is being rotated
		"MISCONF Redis is configured to save RDB snapshots":                                      false,
		"OOM command not allowed when used memory > 'maxmemory'.":                                false,
		"WRONGTYPE Operation against a key":                                                      false,
		"NOPERM this user has no permissions":                                                    false,
		"ERR unknown command 'evalsha'":                                                          false,
		"ERR Script attempted to execute a write command while the cluster is down and readonly": true,
		"ERR Some new words script: 1a2b, on @user_script:7.":                                    true,
		"CROSSSLOT Keys in request don't hash to the same slot":                                  false,
		"UNKILLABLE Sorry the script already executed writes":                                    true,
	} {
		t.Run(reply, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.TakeOver("lock:a")
				waiter := waitFor(t.Context(), r.locker(redislock.WithPollInterval(time.Second)), "a", time.Hour)
				time.Sleep(time.Second)
				synctest.Wait()
				before := r.Requests(opAcquire)
				r.FailWith(func(op string) string { return map[string]string{opAcquire: reply}[op] })
				time.Sleep(5 * time.Second)
				r.FailWith(nil)
				r.Del("lock:a")
				got := <-waiter
				if outlasted {
					require.NoError(t, got.err)
					require.Len(t, r.Logged("does not serve"), 1)
					return
				}
				requireFailure(t, got.err, opAcquire, "lock:a")
				require.ErrorContains(t, got.err, reply)
				require.Equal(t, before+1, r.Requests(opAcquire))
			})
		})
	}
}

func TestClosedClientFailsEveryWaiter(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		client, holder := r.Connect(), r.acquire("a", time.Hour)
		lk := r.lockerOn(client, redislock.WithPollInterval(time.Hour))
		own := r.acquireWith(lk, "own", time.Hour)
		waiters := []<-chan acquired{waitFor(t.Context(), lk, "a", time.Hour), waitFor(t.Context(), lk, "a", time.Hour)}
		time.Sleep(5 * time.Second)
		require.NoError(t, client.Close())
		closed := time.Now()
		for _, waiter := range waiters {
			got := <-waiter
			requireFailure(t, got.err, opAcquire, "lock:a", redis.ErrClosed)
			require.LessOrEqual(t, got.at.Sub(closed), time.Second)
		}
		synctest.Wait()
		require.NoError(t, holder.Release(t.Context()))
		r.RequireFree("a")
		require.Empty(t, r.Logged(""))

		for name, call := range calls {
			if name != "Release" { // would end the handle
				require.Zero(t, fakeredis.Elapsed(func() { require.ErrorIs(t, call(t.Context(), lk, own), redis.ErrClosed, name) }), name)
			}
		}
	})
}

// A lost reply counts as success only if the release was sent during the lease.
func TestLostReplyDoesNotExcuseLateRelease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Second)
		time.Sleep(2 * time.Second)
		r.Net.Fail(opRelease, memnet.CutReply, 1)
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
	})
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

func TestUnreplicatedLockIsGoneWhenCallReturns(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) { // miniredis does not know WAIT
		r.AddLatency()
		_, err := r.locker(redislock.WithReplicas(1, time.Second)).Acquire(t.Context(), "a", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotReplicated)
		r.RequireFree("a")
	})
}

func TestSilentServerIsNotAnExhaustedPool(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.acquireWith(lk, "warm", time.Minute)
		r.Net.Stall()
		defer r.Net.Unstall()
		_, err := lk.TryAcquire(t.Context(), "a", time.Second)
		require.ErrorContains(t, err, " Redis within 1s")
		require.NotContains(t, err.Error(), "in use")
	})
}
