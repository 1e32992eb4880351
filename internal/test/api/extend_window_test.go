package api

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// cutSlack is the most that the window of a cut exceeds a round trip.
const cutSlack = time.Second

func TestQuorumSlowCutLimitsNoLaterExtend(t *testing.T) {
	const slow = 700 * time.Millisecond
	forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
		lock := q.acquire("a", time.Minute, mode)
		time.AfterFunc(slow, q.nodes[1].Net.DelayReply(opShorten))
		took := fakeredis.Elapsed(func() { require.NoError(t, lock.Extend(t.Context(), 10*time.Second)) })
		require.Equal(t, slow, took, "the reply ends the wait")
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		require.Equal(t, fakeredis.Validity(time.Hour), time.Until(lock.Until()))
		synctest.Wait()
		requireLeaseOnAll(t, q.nodes, time.Hour)
	})
}

// The last server answers a cut just as the node timeout ends.
func TestQuorumAlternatingLeasesCostNoLock(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		for i, rtt := range []time.Duration{1, 70, 140} {
			q.nodes[i].SetRTT(rtt * time.Millisecond)
		}
		for range 20 {
			for _, ttl := range []time.Duration{time.Second, time.Minute} {
				began := time.Now()
				require.NoError(t, lock.Extend(t.Context(), ttl))
				require.LessOrEqual(t, time.Since(began), 2*140*time.Millisecond)
				require.Equal(t, began.Add(fakeredis.Validity(ttl)), lock.Until())
				time.Sleep(ttl / 2)
			}
		}
		require.NoError(t, lock.Release(t.Context()))
	})
}

func TestSendersCutDoesNotHitReceiver(t *testing.T) {
	byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
		inEachMode(t, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc, mode redislock.AcquireOption) {
			lk := newLocker()
			lock := holdName(t, lk, time.Minute, mode)
			arrive, began := orphanNext(nodes, opShorten), time.Now()
			lock, err := set(t.Context(), lk, lock, 4*time.Second)
			require.NoError(t, err)
			require.Less(t, time.Since(began), cutSlack+50*time.Millisecond)
			_, err = newLocker().Resume(t.Context(), "a", lock.Detach(), time.Hour)
			require.NoError(t, err)
			requireNoCut(t, nodes, arrive, time.Hour)
		})
	})
}

func TestNextCallWaitsForRestOfWindow(t *testing.T) {
	const limit = 100 * time.Millisecond
	byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
		onEachBackend(t, "cut", func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
			lk := newLocker()
			lock := holdName(t, lk, time.Minute)
			arrive, began := orphanNext(nodes, opShorten), time.Now()
			lock, err := set(cancelIn(t, limit, nil), lk, lock, 10*time.Second)
			require.NoError(t, err, "the retry has succeeded")
			require.Equal(t, limit, time.Since(began))

			nodes[0].RequireNoCommands(func() {
				require.ErrorIs(t, lock.Extend(cancelIn(t, limit, nil), time.Hour), context.Canceled)
			})
			require.Equal(t, 2*limit, time.Since(began))

			lock, err = set(t.Context(), lk, lock, time.Hour)
			require.NoError(t, err)
			require.Less(t, time.Since(began), cutSlack+limit)
			require.Equal(t, fakeredis.Validity(time.Hour), time.Until(lock.Until()))
			requireNoCut(t, nodes, arrive, time.Hour)
		})
	})
}

func TestLockThatEndsDuringWindowFailsExtend(t *testing.T) {
	const after = 100 * time.Millisecond
	for want, end := range map[error]func(context.Context, *redislock.Locker, *redislock.Lock){
		redislock.ErrReleased: func(ctx context.Context, _ *redislock.Locker, l *redislock.Lock) { _ = l.Release(ctx) },
		redislock.ErrDetached: func(_ context.Context, _ *redislock.Locker, l *redislock.Lock) { l.Detach() },
		// Break prompts a renewal, which must not wait.
		redislock.ErrNotHeld: func(ctx context.Context, lk *redislock.Locker, l *redislock.Lock) { _, _ = lk.Break(ctx, l.Name()) },
	} {
		for _, names := range [][]string{{"a"}, {"a", "b"}} {
			onEachBackend(t, fmt.Sprint(want, names), func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
				lk := newLocker()
				set, err := lk.AcquireAll(t.Context(), names, time.Minute, redislock.WithWatchdog())
				require.NoError(t, err)
				defer set.Release(t.Context())
				synctest.Wait()
				nodes[0].Net.Fail(opShorten, memnet.CutReply, 1)
				time.AfterFunc(after, func() { end(t.Context(), lk, set.Lock("a")) })
				took := fakeredis.Elapsed(func() { require.ErrorIs(t, set.Extend(t.Context(), 10*time.Second), want) })
				if len(names) == 1 { // a set still waits for its other locks
					require.Less(t, took, 2*after)
				}
			})
		}
	}
}

// The first reply is slow, so the window outlasts the new lease.
func TestLeaseThatExpiresDuringWindowFailsCall(t *testing.T) {
	byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			lk := r.locker()
			lock := holdName(t, lk, time.Minute)
			time.AfterFunc(900*time.Millisecond, r.Net.DelayReply(opExtend))
			r.Net.Fail(opShorten, memnet.CutReply, 1)
			_, err := set(t.Context(), lk, lock, time.Second)
			require.Error(t, err)
		})
	})
}

func TestShorterLeaseTakesEffectDespiteDelays(t *testing.T) {
	for name, delay := range map[string]func([]*fakeRedis){
		"late cut": func(nodes []*fakeRedis) { delayOnAll(nodes, opShorten, 3*time.Second) },
		"distant": func(nodes []*fakeRedis) {
			for _, r := range nodes {
				r.SetRTT(300 * time.Millisecond)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
				inEachMode(t, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc, mode redislock.AcquireOption) {
					lk := newLocker()
					lock := holdWithEqualFences(t, nodes, lk, time.Hour, mode)
					delay(nodes)
					lock, err := set(t.Context(), lk, lock, 10*time.Second)
					require.NoError(t, err)
					require.Greater(t, time.Until(lock.Until()), 9*time.Second)
					time.Sleep(10 * time.Second)
					holdName(t, newLocker(), time.Minute)
				})
			})
		})
	}
}

func TestCutThatIsAlwaysLateIsAnError(t *testing.T) {
	onEachBackend(t, "Extend", func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
		lock := holdName(t, newLocker(), time.Hour)
		for i := range 5 {
			delayOnAll(nodes, opShorten, time.Duration(1+i)*2*cutSlack)
		}
		require.ErrorContains(t, lock.Extend(t.Context(), time.Minute), "too late")
		require.NoError(t, lock.Release(t.Context()))
		time.Sleep(10 * cutSlack)
	})
}

// Each server's deadline is on its own clock.
func TestQuorumCutAllowsForDifferentClocks(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		clocks := []time.Duration{0, -time.Hour, time.Hour}
		q.setClocks(clocks...)
		lock := q.acquire("a", time.Hour)
		arrive := q.nodes[1].Net.Delay(opShorten)
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		require.LessOrEqual(t, q.nodes[2].TTL(lock.Key()), time.Minute)
		q.setClocks(clocks...)
		arrive()
		synctest.Wait()
		require.Greater(t, q.nodes[1].TTL(lock.Key()), time.Minute)
	})
}

// One server answers no cut. The set has several times as many names as it works on
// at once, and three windows in a row would use up its lease.
func TestWindowsOfLargeSetDoNotAddUp(t *testing.T) {
	for _, fault := range []memnet.Kind{memnet.CutReply, memnet.LoseReply} {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			names := make([]string, 160)
			for i := range names {
				names[i] = fmt.Sprint(i)
			}
			set, err := q.AcquireAll(t.Context(), names, time.Minute)
			require.NoError(t, err)
			synctest.Wait()
			q.nodes[0].Net.Fail(opShorten, fault, len(names))
			took := fakeredis.Elapsed(func() { require.NoError(t, set.Extend(t.Context(), 3*cutSlack)) })
			require.Greater(t, took, cutSlack)
			require.Less(t, took, 3*cutSlack/2)
			require.NoError(t, set.Release(t.Context()))
			time.Sleep(cleanupWindow)
		})
	}
}
