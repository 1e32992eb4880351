package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// useEveryOperation fails unless each kind of call works.
func useEveryOperation(t *testing.T, lk, other *redislock.Locker) {
	const ttl = 30 * time.Second
	ctx := t.Context()
	lock, err := lk.TryAcquire(ctx, "a", ttl, redislock.WithWatchdog())
	require.NoError(t, err)
	time.Sleep(2 * ttl)
	require.NoError(t, lock.Extend(ctx, ttl))
	_, err = lock.TTL(ctx)
	require.NoError(t, err)
	_, err = other.TryAcquire(ctx, "a", ttl)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	var listed []string
	for info, err := range other.List(ctx, "") {
		require.NoError(t, err)
		listed = append(listed, info.Name)
	}
	require.Equal(t, []string{"a"}, listed)

	lock, err = other.Resume(ctx, "a", lock.Detach(), ttl, redislock.WithNewToken())
	require.NoError(t, err)
	reader := waitFor(ctx, lk, "a", ttl, asReader)
	time.Sleep(ttl / 6)
	require.NoError(t, lock.Release(ctx))
	got := <-reader
	require.NoError(t, got.err)
	got.lock.Detach()
	_, err = other.Revoke(ctx, "a")
	require.NoError(t, err)
	_, err = other.Break(ctx, "a")
	require.NoError(t, err)

	set, err := lk.AcquireAll(ctx, []string{"a", "b", "c"}, ttl)
	require.NoError(t, err)
	require.NoError(t, set.Release(ctx))
	tick := time.Now().Truncate(time.Second)
	ran, err := lk.Once(ctx, "job", tick, ttl, doNothing)
	require.NoError(t, err)
	require.True(t, ran)
	last, err := other.LastTick(ctx, "job")
	require.NoError(t, err)
	require.Equal(t, tick.UTC(), last)
	_, err = lk.Check(ctx)
	require.NoError(t, err)
	require.NoError(t, lk.Drain(ctx))
}

func TestSlowRepliesFailNoOperation(t *testing.T) {
	for _, rtt := range []time.Duration{70 * time.Millisecond, 450 * time.Millisecond, 600 * time.Millisecond} {
		onEachBackend(t, rtt.String(), func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
			for _, r := range nodes {
				r.SetRTT(rtt)
			}
			useEveryOperation(t, newLocker(), newLocker())
			time.Sleep(cleanupWindow)
			require.Empty(t, nodes[0].Logged("WARN"))
		})
		t.Run(rtt.String()+"/bare majority", func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				q.nodes[0].SetRTT(rtt)
				q.nodes[1].SetRTT(rtt)
				q.nodes[2].Net.Down()
				useEveryOperation(t, q.Locker, q.locker())
				q.nodes[2].Net.Up()
				time.Sleep(cleanupWindow)
			})
		})
	}
}

// A host that is short of CPU delays each message by a different time.
func TestQuorumWorksWithUnevenDelays(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lockers := q.lockers(2)
		for _, r := range q.nodes {
			r.Net.SetLatency(func() time.Duration { return rand.N(150 * time.Millisecond) })
		}
		fakeredis.Concurrently(4, func(i int) {
			for n := range 15 {
				ran, err := lockers[i%2].TryWithLock(t.Context(), fmt.Sprint(i, n), time.Minute, doNothing)
				assert.NoError(t, err)
				assert.True(t, ran)
				assert.NoError(t, lockers[i%2].WithLock(t.Context(), "hot", time.Minute, doNothing))
			}
		})
		time.Sleep(cleanupWindow)
		require.Empty(t, q.nodes[0].Logged("WARN"))
	})
}

// A section is one hold of a hot name.
type section struct {
	locker int
	began  time.Time
}

// keepBusy runs two workers of each Locker on one name for the time d.
func keepBusy(t *testing.T, lockers []*redislock.Locker, hold, d time.Duration) (sections []section) {
	ctx, cancel := sibling.WithTimeout(t.Context(), d)
	defer cancel()
	var mu sync.Mutex
	fakeredis.Concurrently(2*len(lockers), func(i int) {
		for ctx.Err() == nil {
			_ = lockers[i/2].WithLock(ctx, "a", time.Minute, func(context.Context, *redislock.Lock) error {
				mu.Lock()
				sections = append(sections, section{i / 2, time.Now()})
				mu.Unlock()
				time.Sleep(hold)
				return nil
			})
		}
	})
	return sections
}

func TestQuorumTakesTurnsWhileSlow(t *testing.T) {
	const rtt = 300 * time.Millisecond
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lockers := q.lockers(3)
		for _, r := range q.nodes {
			r.Net.SetLatency(func() time.Duration { return rtt*4/10 + rand.N(rtt/5) })
		}
		turns := make([]int, len(lockers))
		for _, s := range keepBusy(t, lockers, rtt, 200*rtt) {
			turns[s.locker]++
		}
		require.LessOrEqual(t, slices.Max(turns)-slices.Min(turns), 3, turns)
		require.GreaterOrEqual(t, slices.Min(turns), 10, turns)
		time.Sleep(cleanupWindow)
	})
}

// The node freezes at each point of a handoff in turn.
func TestQuorumFrozenNodeStallsHotNameOnce(t *testing.T) {
	redisserver.SkipIfShort(t)
	const hold = 20 * time.Millisecond
	for at := 200 * time.Millisecond; at < 230*time.Millisecond; at += 5 * time.Millisecond {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			lockers := q.lockers(2)
			q.addJitter()
			time.AfterFunc(at, q.nodes[2].Net.Stall)
			sections := append(keepBusy(t, lockers, hold, 6*nodeTimeout), section{began: time.Now()})
			var stalled time.Duration
			for i, s := range sections[1:] {
				if idle := s.began.Sub(sections[i].began) - hold; idle >= 5*shortTimeout {
					stalled += idle
				}
			}
			assert.Less(t, stalled, 3*nodeTimeout)
			q.nodes[2].Net.Unstall()
			time.Sleep(cleanupWindow)
		})
	}
}

// Two nodes vote, and the one that must still record the fence freezes.
func TestQuorumDoesNotAwaitVoterThatFroze(t *testing.T) {
	for name, holdBack := range map[string]func(third *fakeRedis) (end func()){
		"third node refuses": func(r *fakeRedis) func() {
			r.TakeOver("lock:a")
			return func() { r.Del("lock:a") }
		},
		"third vote is overtaken": func(r *fakeRedis) func() { return r.Net.Delay(opAcquire) },
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				q.setClocks(time.Second, 0, 0)
				q.nodes[1].SetRTT(time.Millisecond)
				time.AfterFunc(shortTimeout/2, holdBack(q.nodes[2]))
				for range 3 {
					defer q.nodes[1].Net.Delay(opRaise)()
				}
				require.Less(t, fakeredis.Elapsed(func() { q.acquire("a", time.Minute) }), 2*nodeTimeout)
				time.Sleep(cleanupWindow)
			})
		})
	}
}

// No majority answers the first attempt, but the next connection would.
func TestQuorumDoesNotAwaitFrozenNodeAfterDeadConnection(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		q.nodes[2].Net.Stall()
		q.nodes[0].Net.Fail(opRelease, memnet.CutRequest, 1)
		require.Less(t, fakeredis.Elapsed(func() { require.NoError(t, lock.Release(t.Context())) }), 3*nodeTimeout)
		q.nodes[2].Net.Unstall()
		time.Sleep(cleanupWindow)
	})
}

// One node has lost its data, so the fast majority disagrees.
func TestQuorumAwaitsDecidingVote(t *testing.T) {
	const ttl = 24 * nodeTimeout
	for name, work := range map[string]time.Duration{"tick": 0, "renewal": 2 * ttl} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				var finished time.Time
				_, err := q.Once(t.Context(), "a", time.Now(), ttl, func(ctx context.Context, _ *redislock.Lock) error {
					time.Sleep(shortTimeout)
					q.nodes[1].FlushAll()
					q.nodes[2].SetRTT(nodeTimeout * 3 / 2)
					time.Sleep(work)
					finished = time.Now()
					return context.Cause(ctx)
				})
				require.NoError(t, err)
				require.Less(t, time.Since(finished), ttl/3)
				time.Sleep(cleanupWindow)
				require.Empty(t, q.nodes[0].Logged("WARN"))
			})
		})
	}
}

func TestQuorumInspectAwaitsDecidingVote(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		q.nodes[1].FlushAll()
		q.nodes[2].SetRTT(nodeTimeout * 3 / 2)
		info, err := q.Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.Equal(t, lock.Token(), info.Token)
		_, err = q.Revoke(t.Context(), "a")
		require.NoError(t, err)
		require.ErrorIs(t, lock.Extend(t.Context(), time.Minute), redislock.ErrNotHeld)
		time.Sleep(cleanupWindow)
	})
}

// Late handbacks can take the votes of several ballots in a row.
func TestQuorumTryOutlastsVotesLostBeforeWriteBack(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.setClocks(time.Second, 0, 0)
		q.nodes[2].TakeOver("lock:a")
		var raises atomic.Int32
		q.nodes[1].FailWith(func(op string) string {
			if op == opRaise && raises.Add(1) <= retry.MaxAttempts {
				q.nodes[1].Del("lock:a")
			}
			return ""
		})
		q.requireOn("a", q.acquire("a", time.Minute).Token(), 0, 1)
		require.Greater(t, int(raises.Load()), retry.MaxAttempts)
	})
}

func TestQuorumTrySurvivesLostReplyOfBareMajority(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.nodes[2].Net.Down()
		q.nodes[1].Net.Fail(opAcquire, memnet.LoseReply, 1)
		q.requireOn("a", q.acquire("a", time.Minute).Token(), 0, 1)
	})
}

// The holder has nodes 0 and 2, and retakes node 1 long after Revoke found it
// free. So the result depends on node 2.
func TestQuorumRevokeOutlastsSlowRetake(t *testing.T) {
	for name, delay := range map[string]time.Duration{"slow node": 2 * nodeTimeout, "silent node": time.Minute} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lock := q.acquire("a", time.Hour)
				q.nodes[1].FlushAll()
				retake := q.nodes[1].Net.Delay(opRetake)
				require.NoError(t, lock.Extend(t.Context(), time.Hour))
				for range 5 {
					time.AfterFunc(delay, q.nodes[2].Net.Delay(opRevoke))
				}
				_, err := q.locker().Revoke(t.Context(), "a")
				retake()
				time.Sleep(time.Millisecond)
				if name == "silent node" {
					requireNoQuorum(t, err, 2)
				} else {
					require.NoError(t, err)
					require.ErrorIs(t, lock.Extend(t.Context(), time.Hour), redislock.ErrNotHeld)
				}
				time.Sleep(2 * time.Minute)
			})
		})
	}
}

// stallFor makes all nodes silent for d, as a busy machine does.
func (q *fakeQuorum) stallFor(d time.Duration) {
	for _, r := range q.nodes {
		r.Net.Stall()
		time.AfterFunc(d, r.Net.Unstall)
	}
}

func TestQuorumAcquireOutlastsSlowStart(t *testing.T) {
	for _, stall := range []time.Duration{300 * time.Millisecond, 3 * time.Second} {
		t.Run(stall.String(), func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				writer := q.acquire("a", time.Minute)
				var readers []<-chan acquired
				lockers := []*redislock.Locker{q.locker(), q.locker(), q.locker()}
				q.stallFor(stall)
				for _, lk := range lockers {
					readers = append(readers, waitFor(t.Context(), lk, "a", time.Minute, asReader))
				}
				time.Sleep(5 * time.Second)
				require.NoError(t, writer.Release(t.Context()))
				for _, reader := range readers {
					require.NoError(t, (<-reader).err)
				}
			})
		})
	}
}

func TestQuorumAcquireReportsSilentMajority(t *testing.T) {
	for name, c := range map[string]struct {
		opts  []redislock.Option
		limit time.Duration
	}{
		"default timeout":  {nil, 16 * time.Second}, // as for one server
		"explicit timeout": {[]redislock.Option{fixedTimeout}, 12 * shortTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lk := q.locker(c.opts...)
				q.stallFor(time.Minute)
				took := fakeredis.Elapsed(func() {
					_, err := lk.Acquire(t.Context(), "a", time.Minute)
					requireNoQuorum(t, err, 0, 1, 2)
				})
				require.Less(t, took, c.limit)
				time.Sleep(time.Minute)
			})
		})
	}
}

// A release that failed would leave the name taken for the rest of its lease.
func TestQuorumHandsOffWhileAllNodesAreSlow(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		holder := q.acquire("a", time.Hour, asReader)
		ctx, cancel := sibling.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		waiter := waitFor(ctx, q.locker(), "a", time.Minute)
		time.Sleep(time.Second)
		for _, r := range q.nodes {
			r.SetRTT(2 * nodeTimeout)
		}
		require.NoError(t, holder.Release(t.Context()))
		require.NoError(t, (<-waiter).err)
	})
}
