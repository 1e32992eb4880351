package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func TestQuorumResume(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.setClocks(0, time.Minute, time.Hour)
		lock := q.acquire("a", time.Minute)
		q.nodes[2].Net.Down()
		other := q.Locker
		resumed, err := other.Resume(t.Context(), "a", lock.Token(), time.Hour)
		require.NoError(t, err)
		require.GreaterOrEqual(t, resumed.Fence(), lock.Fence())
		require.NoError(t, resumed.Release(t.Context()))
		_, err = other.Resume(t.Context(), "a", lock.Token(), time.Hour)
		requireFailure(t, err, opResume, "lock:a", redislock.ErrNotHeld)
		q.nodes[2].Net.Up()
		time.Sleep(cleanupWindow)
		q.requireFree("a")
		next := q.acquire("a", time.Minute)
		require.Greater(t, next.Fence(), resumed.Fence())
		require.NoError(t, next.Release(t.Context()))
	})
}

// A retaken node gets the metadata of the resumed lock.
func TestQuorumResumeKeepsMetadata(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		token := q.acquire("a", time.Minute, redislock.WithMetadata("first")).Detach()
		lock, err := q.locker().Resume(t.Context(), "a", token, time.Minute, redislock.WithMetadata("ignored"))
		require.NoError(t, err)
		require.Equal(t, "first", lock.Metadata())
		q.nodes[2].FlushAll()
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		synctest.Wait()
		require.Equal(t, []string{token + " first", token + " first", token + " first"}, q.values("a"))
	})
}

// No runoff can win the node that has a leftover key. So the last one must wait
// for the third node, although that failed its previous request.
func TestQuorumResumeAwaitsSuspectNodeAfterLastRunoff(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		token := q.acquire("a", time.Minute).Detach()
		q.nodes[1].TakeOver("lock:a")
		suspect := q.nodes[2].Net
		suspect.Stall()
		q.acquire("b", time.Minute)
		time.Sleep(nodeTimeout + time.Millisecond)

		time.AfterFunc(nodeTimeout*9/10, suspect.Unstall)
		lock, err := q.Resume(t.Context(), "a", token, time.Minute, redislock.WithNewToken())
		require.NoError(t, err)
		q.requireOn("a", lock.Token(), 0, 2)
	})
}
