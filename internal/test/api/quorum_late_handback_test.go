package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

const handBackTTL = 5 * time.Second

// acquireBeforeHandBack returns a lock that has won nodes 1 and 2. Node 0 has the
// vote of an earlier attempt, whose handback is on its way until arrive is called.
func (q *fakeQuorum) acquireBeforeHandBack(opts ...redislock.AcquireOption) (lock *redislock.Lock, arrive func()) {
	rival, err := q.locker().TryAcquire(q.t.Context(), "a", time.Minute)
	require.NoError(q.t, err)
	synctest.Wait()
	first := q.nodes[0]
	first.Del(rival.Key())
	deliver := first.Net.Delay(opHandBack)
	time.AfterFunc(time.Millisecond, func() {
		first.FailWith(func(string) string { return loadingReply }) // it takes no part in the next attempt
		q.nodes[1].Del(rival.Key())
		q.nodes[2].Del(rival.Key())
	})
	rival.Detach()
	for _, r := range q.nodes[1:] {
		r.SetRTT(time.Millisecond)
	}
	lock, err = q.Acquire(q.t.Context(), "a", handBackTTL, opts...)
	require.NoError(q.t, err)
	first.FailWith(nil)
	require.NotEmpty(q.t, first.Value(lock.Key()))
	return lock, func() {
		deliver()
		synctest.Wait()
		require.Equal(q.t, 1, first.Requests(opHandBack))
	}
}

// forWriterAndReader runs test on three nodes, once in each mode.
func forWriterAndReader(t *testing.T, test func(*testing.T, *fakeQuorum, redislock.AcquireOption)) {
	for name, mode := range map[string]redislock.AcquireOption{"writer": nil, "reader": asReader} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) { test(t, q, mode) })
		})
	}
}

// requireExcludesUntilEnd fails unless a writer is refused at the very end of the
// current validity of lock.
func (q *fakeQuorum) requireExcludesUntilEnd(lock *redislock.Lock) {
	q.t.Helper()
	other := q.locker()
	require.NotEmpty(q.t, lock.Detach())
	time.Sleep(time.Until(lock.Until()))
	_, err := other.TryAcquire(q.t.Context(), "a", time.Minute)
	require.ErrorIs(q.t, err, redislock.ErrNotAcquired)
}

func TestQuorumLateHandBackCannotUndoExtension(t *testing.T) {
	for _, how := range []string{"Extend", "renewal", "Resume"} {
		t.Run(how, func(t *testing.T) {
			forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
				lock, arrive := q.acquireBeforeHandBack(mode, redislock.WithWatchdog())
				fence, until, other := lock.Fence(), lock.Until(), q.locker()
				raises, rounds := q.nodes[0].Requests(opRaise), 1
				q.nodes[2].Net.Down()
				var err error
				switch how {
				case "Extend":
					err = lock.Extend(t.Context(), time.Minute)
				case "renewal":
					time.Sleep(handBackTTL / 2)
				case "Resume":
					lock, err = other.Resume(t.Context(), "a", lock.Detach(), time.Minute)
					rounds = 2
				}
				require.NoError(t, err)
				require.Greater(t, lock.Until().Sub(until), time.Second)
				require.Equal(t, fence, lock.Fence())
				require.Equal(t, rounds, q.nodes[0].Requests(opExtend)+q.nodes[0].Requests(opRaise)-raises)

				arrive()
				q.nodes[2].Net.Up()
				q.requireExcludesUntilEnd(lock)
			})
		})
	}
}

// Nodes 0 and 1 answer Resume, and then the handback frees node 0. Node 2 has the
// token and the fence, but cannot stand in until it has the new lease too.
func TestQuorumResumeCountsOnlyNodesWithItsLease(t *testing.T) {
	forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
		lock, arrive := q.acquireBeforeHandBack(mode)
		other := q.locker()
		q.nodes[2].Net.Delay(opExtend)
		q.nodes[1].AddLatency()
		time.AfterFunc(time.Millisecond, arrive)
		lock, err := other.Resume(t.Context(), "a", lock.Detach(), time.Minute)
		require.NoError(t, err)
		q.requireExcludesUntilEnd(lock)
	})
}

func TestQuorumRenewalRaisesOnlyLowerRecords(t *testing.T) {
	forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
		lock, _ := q.acquireBeforeHandBack(mode, redislock.WithWatchdog(), redislock.WithMetadata("me"))
		const key, greater = "{lock:a}:fence", "4000000000000000"
		require.NoError(t, q.nodes[1].Set(key, greater))
		time.Sleep(3 * handBackTTL)
		require.Equal(t, greater, q.nodes[1].Value(key))

		alone, err := q.nodes[0].locker().Resume(t.Context(), "a", lock.Detach(), time.Minute)
		require.NoError(t, err)
		require.Equal(t, lock.Fence(), alone.Fence())
		require.Equal(t, "me", alone.Metadata())
		require.Empty(t, q.nodes[0].Logged(""))
	})
}

// A waiter wins node 0 again, with the record of its first vote. While node 1's reply
// is on its way, the handback frees node 0, and another holder comes and goes. Then a
// late copy of the first vote puts the token back.
func TestQuorumFenceGrowsPastHolderBetweenHandBackAndLateVote(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		const key = "lock:a"
		q.denySubscriptions() // or the waiter's ticket would keep the other holder out
		other := q.locker()
		for _, r := range q.nodes[1:] {
			r.TakeOver(key)
			r.AddLatency()
		}
		lateVote, handBack := orphanNext(q.nodes[:1], opAcquire), q.nodes[0].Net.Delay(opHandBack)
		waiter := waitFor(t.Context(), q.Locker, "a", time.Minute)
		time.Sleep(100 * time.Millisecond)
		token := q.nodes[0].Value(key)
		require.NotEmpty(t, token)

		q.nodes[1].Del(key)
		q.nodes[2].Del(key)
		q.nodes[2].FailOnce(opAcquire, loadingReply)
		reply := q.nodes[1].Net.DelayReply(opAcquire)
		for q.nodes[1].Value(key) == "" {
			time.Sleep(fakeredis.RTT)
		}
		handBack()
		synctest.Wait()
		between := holdName(t, other, time.Minute)
		require.NoError(t, between.Release(t.Context()))
		lateVote()
		q.requireOn("a", token, 0, 1)

		votes := q.nodes[1].Requests(opAcquire)
		reply()
		got := <-waiter
		require.NoError(t, got.err)
		require.Greater(t, got.lock.Fence(), between.Fence())
		require.Equal(t, votes+1, q.nodes[1].Requests(opAcquire), "the next attempt wins")
	})
}
