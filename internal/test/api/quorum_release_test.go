package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

func TestQuorumReleaseCleansUpLateVote(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		arrive := q.nodes[1].Net.Delay(opAcquire)
		lock := q.acquire("a", time.Minute)
		q.requireOn("a", lock.Token(), 0, 2)
		require.NoError(t, lock.Release(t.Context()))
		time.Sleep(time.Second)
		arrive()
		time.Sleep(2 * time.Second)
		require.Equal(t, 1, q.nodes[1].Requests(opAcquire))
		q.requireFree("a")

		for _, op := range []string{opExtend, opRelease} {
			arrive := q.nodes[1].Net.Delay(op)
			lock := q.acquire(op, time.Minute)
			require.NoError(t, lock.Extend(t.Context(), time.Minute))
			require.NoError(t, lock.Release(t.Context()))
			time.Sleep(time.Second)
			arrive()
			time.Sleep(2 * time.Second)
			q.requireFree(op)
		}
	})
}

func TestQuorumReleaseReportsMajority(t *testing.T) {
	for lost := range 4 {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			lock := q.acquire("a", time.Minute)
			for _, r := range q.nodes[:lost] {
				r.TakeOver("lock:a")
			}
			err := lock.Release(t.Context())
			if lost < 2 {
				require.NoError(t, err)
			} else {
				requireFailure(t, err, opRelease, "lock:a", redislock.ErrNotHeld)
			}
			synctest.Wait()
			for i, value := range q.values("a") {
				require.Equal(t, map[bool]string{true: "other"}[i < lost], value)
			}
		})
	}
}

func TestQuorumReleaseSendsOneRequestPerNode(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		require.NoError(t, q.acquire("a", time.Minute).Release(t.Context()))
		time.Sleep(cleanupWindow)
		for _, r := range q.nodes {
			require.Equal(t, 1, r.Requests(opRelease))
		}
	})
}

func TestQuorumFailedReleaseCanBeRetried(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		q.nodes[1].Net.Stall()
		q.nodes[2].Net.Stall()
		err := lock.Release(t.Context())
		requireNoQuorum(t, err, 1, 2)
		requireFailure(t, lock.Extend(t.Context(), time.Minute), opExtend, "lock:a", redislock.ErrReleased)
		requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrReleased)
		q.nodes[1].Net.Unstall()
		q.nodes[2].Net.Unstall()
		time.Sleep(cleanupWindow)
		q.requireFree("a") // by cleanup
		require.NoError(t, lock.Release(t.Context()), "an earlier try did the work")
		requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redislock.ErrReleased)
		require.Empty(t, q.nodes[0].Logged("nothing to release"))
	})
}

// Cleanup completes a release that reached no majority, so that the name does
// not stay taken for the whole lease.
func TestQuorumCleansUpLostRelease(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Hour)
		for _, r := range q.nodes[1:] {
			r.Net.Fail(opRelease, memnet.CutRequest, 100)
		}
		requireNoQuorum(t, lock.Release(t.Context()), 1, 2)
		for _, r := range q.nodes[1:] {
			r.Net.ClearFaults()
		}
		time.Sleep(cleanupWindow)
		q.requireFree("a")
	})
}

// A release that skips all nodes leaves the handle valid, so cleanup must not
// free the lock.
func TestQuorumSkippedReleaseKeepsLock(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		first, lock := q.acquire("first", time.Minute), q.acquire("a", time.Minute)
		for _, r := range q.nodes {
			r.Net.Stall()
		}
		_, err := q.TryAcquire(t.Context(), "b", time.Minute)
		requireNoQuorum(t, err, 0, 1, 2)
		time.Sleep(10 * time.Second) // until no reply can arrive
		for _, r := range q.nodes {
			r.Net.Unstall()
			r.Net.SetLatency(func() time.Duration { return time.Millisecond })
		}
		go func() { _ = first.Release(t.Context()) }()
		synctest.Wait()
		go func() { _ = lock.Release(t.Context()) }()
		other := q.locker()
		for {
			next, err := other.TryAcquire(t.Context(), "a", time.Minute)
			if err == nil {
				require.Error(t, lock.Err())
				require.NoError(t, next.Release(t.Context()))
				return
			}
		}
	})
}

func TestQuorumReleaseSurvivesLostReplies(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		for i := range 10 {
			for _, r := range q.nodes[:i%4] {
				r.Net.Fail(opAcquire, memnet.LoseReply, 1)
			}
			lock := q.acquire("a", time.Minute)
			for _, r := range q.nodes {
				r.Net.Fail(opRelease, memnet.LoseReply, 1)
			}
			require.NoError(t, lock.Release(t.Context()))
			q.requireFree("a")
			time.Sleep(cleanupWindow)
		}
	})
}

func TestQuorumReleaseWakesLocalWaiter(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Hour)
		var order []int
		done := make(chan struct{})
		for i := range 5 {
			go func() {
				defer func() { done <- struct{}{} }()
				next, err := q.Acquire(t.Context(), "a", time.Hour)
				require.NoError(t, err)
				order = append(order, i) // guarded by the lock
				require.NoError(t, next.Release(t.Context()))
			}()
			synctest.Wait()
		}
		time.Sleep(time.Second)
		require.Zero(t, fakeredis.Elapsed(func() {
			require.NoError(t, lock.Release(t.Context()))
			for range 5 {
				<-done
			}
		}))
		require.Equal(t, []int{0, 1, 2, 3, 4}, order)
	})
}

// A process whose context has ended may exit as soon as Release returns.
func TestQuorumReleaseAwaitsSlowNodeOnlyAtShutdown(t *testing.T) {
	const slow = 15 * time.Millisecond
	for _, shutdown := range []bool{false, true} {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			lock := q.acquire("a", time.Minute)
			synctest.Wait()
			time.AfterFunc(slow, q.nodes[2].Net.Delay(opRelease))
			ctx, cancel := sibling.WithCancel(t.Context())
			defer cancel()
			if shutdown {
				cancel()
			}
			require.NoError(t, lock.Release(ctx))
			require.Equal(t, !shutdown, q.nodes[2].Exists("lock:a"))
		})
	}
}
