package api

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func readerNamed(metadata string) []redislock.AcquireOption {
	return []redislock.AcquireOption{redislock.WithShared(), redislock.WithMetadata(metadata)}
}

// The order does not depend on the leases, which every renewal reorders.
func TestHeldByListsRunningLeasesInOrderOfArrival(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		want := []string{"one", "", " two words 3 abc ", "line\nbreak \x00\xff", "one"}
		var locks []*redislock.Lock
		for i, minutes := range []time.Duration{3, 1, 5, 2, 4} {
			locks = append(locks, r.acquire("a", minutes*time.Minute, readerNamed(want[i])...))
		}
		waiter := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour, redislock.WithMetadata("writer"))
		time.Sleep(time.Second)
		info := r.inspect("a")
		require.Equal(t, want, info.HeldBy)
		require.Equal(t, []string{"writer"}, info.Queue)

		require.NoError(t, locks[0].Release(t.Context()))
		time.Sleep(time.Minute)
		require.Equal(t, want[2:], r.inspect("a").HeldBy)
		require.NoError(t, (<-waiter).err)
		require.Equal(t, []string{"writer"}, r.inspect("a").HeldBy)
	})
}

func TestHeldByIsBounded(t *testing.T) {
	for name, test := range map[string]struct{ size, holders, want int }{
		"many holders":  {3, 105, 100},
		"long metadata": {20 << 10, 5, 3},
		"longest":       {redislock.MaxMetadata, 2, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				var all []string
				for i := range test.holders {
					all = append(all, fmt.Sprintf("%03d", i)+strings.Repeat("m", test.size-3))
					r.acquire("a", time.Duration(i+1)*time.Minute, readerNamed(all[i])...)
				}
				_, err := r.ZAdd("{lock:a}:queue", 1, "t 1000 5 1 inbox "+all[0])
				require.NoError(t, err)
				info := r.inspect("a")
				require.Equal(t, test.holders, info.Holders)
				require.Equal(t, all[test.holders-test.want:], info.HeldBy)
				require.Equal(t, all[:1], info.Queue, "each list has its own limit")
			})
		})
	}
}

// Each node misses one reader and has one that no other node has.
func TestQuorumHeldByListsReadersWithMajority(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		want := []string{"not on 0", "not on 1", "not on 2"}
		for i, r := range q.nodes {
			r.Net.Down()
			_, err := q.locker().TryAcquire(t.Context(), "a", time.Hour, readerNamed(want[i])...)
			require.NoError(t, err)
			time.Sleep(time.Second)
			r.Net.Up()
		}
		for i, r := range q.nodes {
			r.acquire("a", 2*time.Hour, readerNamed(fmt.Sprint("only on ", i))...)
			r.acquire("a", 2*time.Hour, readerNamed(fmt.Sprint("only on ", i))...)
		}
		lk := q.locker() // one that has not seen a node fail, and waits for each
		for _, call := range []func(context.Context, string) (redislock.Info, error){lk.Inspect, lk.Revoke, lk.Inspect, lk.Break} {
			info, err := call(t.Context(), "a")
			require.NoError(t, err)
			require.Equal(t, want, info.HeldBy)
			require.Equal(t, len(want), info.Holders)
			require.Contains(t, want, info.Metadata)
		}
	})
}

func TestQuorumHeldByCountsSilentNodeInFavor(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.acquire("a", time.Hour, readerNamed("everywhere")...)
		q.nodes[0].Net.Down()
		_, err := q.locker().TryAcquire(t.Context(), "a", time.Hour, readerNamed("not on 0")...)
		require.NoError(t, err)
		time.Sleep(time.Second)
		q.nodes[0].Net.Up()
		q.nodes[1].Net.Down()
		info, err := q.locker().Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.Equal(t, []string{"everywhere", "not on 0"}, info.HeldBy)
		q.nodes[1].Net.Up()
	})
}
