package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
)

func TestQuorumInspectReportsMajority(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		inspect := func() redislock.Info {
			info, err := q.Inspect(t.Context(), "a")
			require.NoError(t, err)
			return info
		}
		require.Equal(t, redislock.Info{Name: "a"}, inspect())
		lock := q.acquire("a", time.Minute, redislock.WithMetadata("me"))
		want := infoOf(lock, "me", time.Minute)
		require.Equal(t, want, inspect())
		q.nodes[0].TakeOver("lock:a")
		require.Equal(t, want, inspect())
		q.nodes[2].SetTTL("lock:a", time.Second)
		want.TTL = time.Second
		require.Equal(t, want, inspect(), "the majority ends then")
		q.nodes[1].FlushAll()
		require.False(t, inspect().Held, "the nodes disagree")
		q.nodes[1].Net.Down()
		q.nodes[2].Net.Down()
		_, err := q.Inspect(t.Context(), "a")
		requireNoQuorum(t, err, 1, 2)
		q.nodes[1].Net.Up()
		q.nodes[2].Net.Up()
	})
}

func TestQuorumInspectReportsEmptyForeignValue(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		for _, r := range q.nodes {
			require.NoError(t, r.Set("lock:a", ""))
		}
		info, err := q.Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.Equal(t, redislock.Info{Name: "a", Held: true, Holders: 1, HeldBy: []string{""}, TTL: -1}, info, "as on one server")
	})
}

// The holder may retake a free node, which with the silent one would be a
// majority.
func TestQuorumRevokeRepeatsWithSilentNode(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		_, err := q.locker().Revoke(t.Context(), "a")
		require.NoError(t, err)
		require.Equal(t, 1, q.nodes[0].Requests(opRevoke))
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)

		lock = q.acquire("b", time.Minute)
		other := q.locker()
		q.nodes[2].Net.Down()
		_, err = other.Revoke(t.Context(), "b")
		require.NoError(t, err)
		require.Equal(t, 3, q.nodes[0].Requests(opRevoke))
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		_, err = other.Revoke(t.Context(), "b")
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.Equal(t, 3, q.nodes[0].Requests(opRevoke), "a free lock needs no request")
		q.nodes[2].Net.Up()
	})
}

func TestQuorumRevokeRetries(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		for _, r := range q.nodes {
			r.Net.Fail(opRevoke, memnet.CutRequest, 1)
		}
		_, err := q.locker().Revoke(t.Context(), "a")
		require.NoError(t, err)
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
	})
}

// A Revoke that reached only one node leaves the lock held.
func TestQuorumSurvivesRevokedMinority(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		_, err := q.nodes[0].locker().Revoke(t.Context(), "a")
		require.NoError(t, err)
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		q.requireFree("a")
	})
}
