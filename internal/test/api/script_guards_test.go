package api

// These tests run single scripts, for guards that the API reaches only when
// requests arrive in a rare order.

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// nodeKeys are the keys of the name "a" on a node of a quorum.
var nodeKeys = []string{
	"lock:a", "{lock:a}:fence", "{lock:a}:queue", "{lock:a}:leases:fence:queue", "{lock:a}:holders:fence:queue",
	"{lock:a}:waiters:fence:queue", "{lock:a}:turn:fence:queue",
}

// The keys of the same name on a single server.
var (
	serverKeys                                = nodeKeys[:5]
	fenceKey, queueKey, leasesKey, holdersKey = nodeKeys[1], nodeKeys[2], nodeKeys[3], nodeKeys[4]
)

// queueShared queues a live waiter for each token. A limit of 0 makes them readers.
func queueShared(t *testing.T, r *fakeRedis, limit int, tokens ...string) {
	t.Helper()
	inbox := r.Admin.Subscribe(t.Context(), "lock:inbox:box")
	t.Cleanup(func() { _ = inbox.Close() })
	_, err := inbox.Receive(t.Context())
	require.NoError(t, err)
	inbox.Channel() // consumes the pushes
	for place, token := range tokens {
		_, err := r.ZAdd(queueKey, float64(place), fmt.Sprintf("%s 60000 05 1 box %d", token, limit))
		require.NoError(t, err)
	}
}

// readerVote asks r for a minute's vote for a reader, with a fence above floor.
func readerVote(t *testing.T, r *fakeRedis, token string, floor int64) protocol.Vote {
	t.Helper()
	const ttl, retention, grace, shared, rank, nodes = 60_000, 61_000, 100, 1, 0, 3
	vote, err := protocol.ParseVote(runScript(t, r, "quorum/acquire", nodeKeys,
		token, grace, grace, token, ttl, retention, "", "", 0, 0, shared, 0, 0, floor, rank, nodes))
	require.NoError(t, err)
	return vote
}

func TestHandBackJudgesReaderByItsOwnLatestFence(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		handBack := func(bound int64) time.Duration {
			runScript(t, r, "quorum/handback", nodeKeys, "tok", 100, 100, bound, "", "", 0, 0)
			return r.storedLease("tok")
		}
		earlier := time.Now().Add(time.Hour).UnixMicro() // from a node that is ahead
		fence := readerVote(t, r, "tok", earlier).Fence
		require.Equal(t, time.Minute, handBack(earlier), "the next attempt has this vote")

		for _, raised := range []int64{fence + 10, fence} { // the second is late
			runScript(t, r, "quorum/raise", nodeKeys, "tok", raised, 61_000)
			require.Equal(t, time.Minute, handBack(fence))
		}

		require.Greater(t, readerVote(t, r, "other", 0).Fence, fence+10)
		require.Zero(t, handBack(fence+10))
		require.Equal(t, time.Minute, r.storedLease("other"))
	})
}

func TestRetakeJoinsOnlyReadersThatHaveRoom(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		other := r.acquire("a", time.Minute, asReader)
		retake := func(token string, ttl time.Duration, shared bool) time.Duration {
			runScript(t, r, "quorum/retake", nodeKeys,
				token, 100, 100, token, ttl.Milliseconds(), 61_000, other.Fence(), r.Value("lock:a"), shared)
			return r.storedLease(token)
		}
		require.Zero(t, retake("writer", time.Hour, false))
		require.Equal(t, time.Hour, retake("reader", time.Hour, true))
		require.Equal(t, time.Hour, retake("reader", time.Second, true), "a late request shortened the lease")

		r.Del("{lock:a}:leases:fence:queue")
		require.Zero(t, retake("reader", time.Second, true), "the evicted reader may be at work")
	})
}

func TestVoteReportsRevocation(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute, asReader)
		_, err := r.locker().Revoke(t.Context(), "a")
		require.NoError(t, err)
		require.True(t, readerVote(t, r, lock.Token(), 0).Revoked)
		require.False(t, readerVote(t, r, "other", 0).Revoked)
	})
}

// A node of a quorum may know a later tick than the majority that was read.
func TestTickScriptNeedsTheLockAndNeverGoesBack(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		token, keys := r.acquire("a", time.Minute).Token(), []string{"lock:a", "tick"}
		require.Equal(t, "1 20", runScript(t, r, "tick", keys, token, 20))
		require.Equal(t, "1 20", runScript(t, r, "tick", keys, token, 10))
		require.Equal(t, "0", runScript(t, r, "tick", keys, "other"))
		require.Equal(t, "0", runScript(t, r, "tick", keys, "other", 30))
		require.Equal(t, "20", r.Value("tick"))
	})
}

// A shared request reaches this script with a free name only on a server that
// lets a key expire while a script runs.
func TestAcquireScriptSharesFreeNameWithReader(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const noLimit = 0
		runScript(t, r, "acquire", serverKeys, "tok", "tok", 60_000, 61_000, "", 0, 0, "", noLimit)
		r.acquire("a", time.Minute, asReader)
		require.Equal(t, time.Minute, r.storedLease("tok"))
	})
}

func TestFailedGrantAfterReregistrationFreesName(t *testing.T) {
	for script, optional := range map[string][]any{"acquire": nil, "shared/acquire": {"", 0, 0, "", 0}} {
		t.Run(script, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				require.NoError(t, r.Set("lock:a", rollMarker+"1:1")) // its deadline has passed
				r.OnCommand(func(cmd string, args ...string) string {
					if cmd == "SET" && args[1] == "tok" && args[2] != "NX" {
						return unfamiliarReply
					}
					return ""
				})
				args := append([]any{"tok", "tok", 60_000, 61_000}, optional...)
				err := r.Admin.Eval(t.Context(), fakeredis.Scripts[script].Source(), serverKeys, args...).Err()
				require.ErrorContains(t, err, unfamiliarReply)
				require.Equal(t, []string{fenceKey}, r.Keys())
			})
		})
	}
}

// A quorum tries to retake a node that is reported as free, and does not count
// it as a rival's in a split vote.
func TestExtendOffersTakenNodeOnlyToReaderThatCanRejoin(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		offered := func(value, mode string, keys []string) bool {
			require.NoError(t, r.Set("lock:a", value))
			reply, err := protocol.ParseExtend(runScript(t, r, "extend", keys, "tok", 60_000, 61_000, mode))
			require.NoError(t, err)
			require.False(t, reply.Held)
			return reply.Free
		}
		require.True(t, offered("shared:1", "grow", serverKeys))
		require.False(t, offered("shared:1", "grow", serverKeys[:2]), "to a writer")
		require.False(t, offered("shared:1", "adopt", serverKeys), "to Resume")
		require.False(t, offered("revoked:shared:1", "grow", serverKeys), "beside revoked readers")
		require.False(t, offered("other", "grow", serverKeys), "beside a writer")
	})
}

func TestSwapGivesFenceOnlyToReaderThatHolds(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		minted := func(token, old string) bool {
			const fence, floor, rank, nodes = 0, 0, 0, 3
			before := r.HGet(holdersKey, token)
			runScript(t, r, "swap", serverKeys, token, 60_000, 61_000, "adopt", fence, old, floor, rank, nodes)
			return r.HGet(holdersKey, token) != before
		}
		old := r.acquire("a", time.Minute, asReader).Detach()
		require.True(t, minted("winner", old))
		require.True(t, minted("winner", old), "for a repeated request")
		require.False(t, minted("loser", old))

		_, err := r.locker().Revoke(t.Context(), "a")
		require.NoError(t, err)
		require.False(t, minted("winner", old), "after a revocation")
	})
}

func TestUndeliveredPermitIsTakenBack(t *testing.T) {
	for name, others := range map[string]int{"last holder leaves": 0, "a holder remains": 1} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				const limit = 3
				lock := r.acquire("a", time.Minute, redislock.WithLimit(limit))
				for range others {
					r.acquire("a", time.Minute, redislock.WithLimit(limit))
				}
				queueShared(t, r, limit, "first", "second")
				r.OnCommand(func(cmd string, _ ...string) string { return map[string]string{"PUBLISH": unfamiliarReply}[cmd] })

				require.NoError(t, lock.Release(t.Context()))
				require.Zero(t, r.storedLease("first"))
				require.EqualValues(t, others, r.Admin.ZCard(t.Context(), leasesKey).Val())
				require.Equal(t, 1, r.QueueLen("a"), "the second waiter keeps its place")
			})
		})
	}
}

// The first reader keeps the name as an exclusive lock, whose release would not
// wait for a second reader.
func TestNoReaderIsAdmittedBehindOneThatCannotShare(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		queueShared(t, r, 0, "first", "second")
		var refused atomic.Bool
		r.OnCommand(func(cmd string, _ ...string) string {
			if cmd == "HSET" && !refused.Swap(true) {
				return unfamiliarReply
			}
			return ""
		})

		require.NoError(t, lock.Release(t.Context()))
		require.Equal(t, "first", r.Value("lock:a"))
		require.False(t, r.Exists(leasesKey))
		require.Equal(t, 1, r.QueueLen("a"))
	})
}

// Readers whose leases were evicted may be at work until the marker expires.
func TestReleaseLeavesMarkerWithoutHoldersAlone(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", time.Minute, asReader)
		marker := r.Value("lock:a")
		queueShared(t, r, 1, "waiter")
		requireNoEffect := func() {
			t.Helper()
			runScript(t, r, "release", serverKeys, "tok", 61_000)
			require.Equal(t, marker, r.Value("lock:a"))
			require.Equal(t, 1, r.QueueLen("a"))
		}
		r.Del(leasesKey)
		requireNoEffect()

		_, err := r.ZAdd(leasesKey, 1, "tok") // a lease that has ended
		require.NoError(t, err)
		requireNoEffect()
	})
}

// The lease would come back to life if the server's clock stepped back.
func TestReleaseRemovesEndedLeaseBesideOtherHolders(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		other := r.acquire("a", time.Hour, asReader)
		token := r.acquire("a", time.Second, asReader).Detach()
		time.Sleep(time.Minute)
		runScript(t, r, "release", serverKeys, token, 61_000)
		require.Equal(t, []string{other.Token()}, r.Admin.ZRange(t.Context(), leasesKey, 0, -1).Val())
	})
}
