package api

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

func count(states []nodeState, wanted ...nodeState) (n int) {
	for _, s := range states {
		if slices.Contains(wanted, s) {
			n++
		}
	}
	return n
}

func everyState(n int) (all [][]nodeState) {
	all = [][]nodeState{nil}
	for range n {
		var longer [][]nodeState
		for _, states := range all {
			for s := range nodeStates {
				longer = append(longer, append(slices.Clone(states), s))
			}
		}
		all = longer
	}
	return all
}

func TestQuorumNodeStateCombinations(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 2, 3, 4, 5, 7}[:redisserver.Rounds(4, 6)] {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			inQuorum(t, n, func(t *testing.T, q *fakeQuorum) {
				for i, states := range everyState(n) {
					if n > 3 && !slices.IsSorted(states) { // skip permutations
						continue
					}
					if n > 5 && i%4 != 0 {
						continue
					}
					q.tryIn(states, fmt.Sprint(states), shortTimeout, fixedTimeout)
					if count(states, stateFree) > n/2 || count(states, stateTaken) > n/2 {
						q.tryIn(states, fmt.Sprint(states, " by default"), nodeTimeout) // a minority costs no more
					}
				}
			})
		})
	}
}

// tryIn checks TryAcquire against nodes in the given states. The options result
// in the given node timeout.
func (q *fakeQuorum) tryIn(states []nodeState, name string, timeout time.Duration, opts ...redislock.Option) {
	t, majority := q.t, len(states)/2+1
	key := "lock:" + name
	q.Locker = q.locker(opts...) // it is connected; the bound below excludes connection setup
	for i, s := range states {
		s.begin(q.nodes[i], key, timeout)
	}
	silent, slow := count(states, stateSilent), count(states, stateSlow)
	free, taken := count(states, stateFree), count(states, stateTaken)
	begin := time.Now()
	lock, err := q.TryAcquire(t.Context(), name, time.Minute)
	took := time.Since(begin)
	ours := func(value string) bool { return value != "" && value != "other" }

	require.LessOrEqual(t, took, 2*timeout, name)
	if free >= majority || taken > len(states)-majority {
		require.Zero(t, took, "%s: the fast nodes decide", name)
	}
	switch {
	case free >= majority:
		require.NoError(t, err, name)
		require.NoError(t, lock.Err())
		n := 0
		for i, s := range states {
			if q.nodes[i].Value(key) == lock.Token() {
				require.NotEqual(t, stateTaken, s)
				n++
			}
		}
		require.GreaterOrEqual(t, n, majority, name)
		require.NoError(t, lock.Release(t.Context()), name)
	case taken > len(states)-majority:
		requireFailure(t, err, opAcquire, key, redislock.ErrNotAcquired)
	default:
		requireFailure(t, err, opAcquire, key)
		require.ErrorContains(t, err, "no quorum")
		for i, s := range states { // the error need not name every failed node
			failed := s == stateDown || s == stateSilent || s == stateSlow
			require.True(t, failed || !strings.Contains(err.Error(), fmt.Sprintf("; node %d (", i+1)), "%v", err)
		}
	}
	if slow == 0 { // cleanup takes longer on a slow node
		time.Sleep(time.Until(begin.Add(2*timeout + time.Millisecond)))
		require.False(t, slices.ContainsFunc(q.values(name), ours), "%s: %v", name, q.values(name))
	}
	for i, s := range states {
		s.end(q.nodes[i])
	}
	if slow+silent+count(states, stateDown) > 0 {
		time.Sleep(cleanupWindow + 10*time.Second) // past all timeouts
	}
	synctest.Wait()
	require.False(t, slices.ContainsFunc(q.values(name), ours), "%s: %v", name, q.values(name))
}

// A vote whose reply was lost counts for the next attempt.
func TestQuorumCountsEarlierVote(t *testing.T) {
	for _, n := range []int{1, 3, 5, 7} {
		for _, name := range []string{"Acquire", "TryAcquire"} {
			t.Run(fmt.Sprint(name, n), func(t *testing.T) {
				inQuorum(t, n, func(t *testing.T, q *fakeQuorum) {
					majority := n/2 + 1
					for _, r := range q.nodes[majority:] {
						r.Net.Down()
					}
					q.nodes[0].Net.Fail(opAcquire, memnet.LoseReply, 1)
					lock, err := acquirers[name](q.Locker, t.Context(), "a", time.Minute)
					require.NoError(t, err)
					require.Equal(t, 2, q.nodes[0].Requests(opAcquire))
					require.Equal(t, slices.Repeat([]string{lock.Token()}, majority), q.values("a")[:majority])
					require.NoError(t, lock.Release(t.Context()))
					synctest.Wait()
					q.requireFree("a")
					for _, r := range q.nodes {
						r.Net.Up()
					}
				})
			})
		}
	}
}

// A handback that arrives after the next attempt takes no counted vote, even if
// that attempt found the old token with the old fence.
func TestQuorumLateHandBackTakesNoVote(t *testing.T) {
	for _, ahead := range []time.Duration{-time.Hour, 0, time.Hour} {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			q.setClocks(ahead, 0, 0)
			q.nodes[2].Net.Down()
			q.nodes[1].FailOnce(opAcquire, loadingReply)
			arrive := q.nodes[0].Net.Delay(opHandBack)
			lock := q.acquire("a", time.Minute)
			q.requireOn("a", lock.Token(), 0, 1)
			require.Zero(t, q.nodes[0].Requests(opHandBack))
			arrive()
			synctest.Wait()
			require.Equal(t, 1, q.nodes[0].Requests(opHandBack))
			q.requireOn("a", lock.Token(), 0, 1)
			require.NoError(t, lock.Extend(t.Context(), time.Minute))
			require.NoError(t, lock.Release(t.Context()))
			q.nodes[2].Net.Up()
		})
	}
}

// A losing vote is handed back whether it arrives before or after the decision.
func TestQuorumHandsBackMinority(t *testing.T) {
	for name, slow := range map[string][]int{"before": {0, 1}, "after": {2}} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				q.nodes[0].TakeOver("lock:a")
				q.nodes[1].TakeOver("lock:a")
				for _, i := range slow {
					q.nodes[i].SetRTT(10 * time.Millisecond)
				}
				_, err := q.TryAcquire(t.Context(), "a", time.Hour)
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
				time.Sleep(20 * time.Millisecond)
				require.Empty(t, q.nodes[2].Value("lock:a"), "the vote is handed back at once")
				time.Sleep(cleanupWindow)
				for i, r := range q.nodes {
					require.Equal(t, i/2, r.Requests(opHandBack)+r.Requests(opRelease), "one request is enough")
				}
			})
		})
	}
}

func TestQuorumCleansUpCanceledAcquisition(t *testing.T) {
	for n := range 3 { // n+1 nodes are silent
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			ctx, cancel := sibling.WithCancel(t.Context())
			for _, r := range q.nodes[:n+1] {
				r.Net.Fail(opAcquire, memnet.LoseReply, 1)
			}
			time.AfterFunc(10*time.Millisecond, cancel)
			lock, err := q.TryAcquire(ctx, "a", time.Minute)
			if n == 0 {
				require.NoError(t, err)
				require.NoError(t, lock.Release(t.Context()))
			} else {
				requireFailure(t, err, opAcquire, "lock:a", context.Canceled)
			}
			time.Sleep(2 * nodeTimeout)
			q.requireFree("a")
		})
	}
}

// A node timeout above the TTL lets a grant arrive after its lease.
func TestQuorumRejectsGrantAfterLease(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lk := q.locker(redislock.WithNodeTimeout(2 * time.Second))
		for _, r := range q.nodes {
			r.Net.SetLatency(func() time.Duration { return 600 * time.Millisecond })
		}
		lock, err := lk.TryAcquire(t.Context(), "a", time.Second)
		requireFailure(t, err, opAcquire, "lock:a")
		require.ErrorContains(t, err, "reply arrived after the lease had ended")
		require.Nil(t, lock)
	})
}

func TestQuorumOfOneTakesOneRoundTrip(t *testing.T) {
	inQuorum(t, 1, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		require.Equal(t, 1, q.nodes[0].Requests(opAcquire))
		require.Zero(t, q.nodes[0].Requests(opRaise))
		require.NoError(t, lock.Release(t.Context()))
	})
}

func TestQuorumWithLock(t *testing.T) {
	inQuorum(t, 5, func(t *testing.T, q *fakeQuorum) {
		q.nodes[4].Net.Down()
		ran := false
		require.NoError(t, q.WithLock(t.Context(), "a", time.Second, func(ctx context.Context, lock *redislock.Lock) error {
			ran = true
			time.Sleep(time.Minute)
			require.NoError(t, ctx.Err())
			_, err := q.TryAcquire(t.Context(), "a", time.Second)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			return nil
		}))
		require.True(t, ran)
		synctest.Wait()
		q.requireFree("a")
		q.nodes[4].Net.Up()

		err := q.WithLock(t.Context(), "a", time.Second, func(ctx context.Context, lock *redislock.Lock) error {
			for _, r := range q.nodes[:3] {
				r.TakeOver("lock:a")
			}
			<-ctx.Done()
			require.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)
			return nil
		})
		require.ErrorIs(t, err, redislock.ErrLost)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		time.Sleep(cleanupWindow)
	})
}

func TestQuorumWaitersPollWithoutSubscription(t *testing.T) {
	t.Parallel()
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.denySubscriptions()
		lock := q.acquire("a", time.Hour)
		other := q.locker()
		got := make(chan time.Time)
		go func() {
			next, err := other.Acquire(t.Context(), "a", time.Hour)
			require.NoError(t, err)
			require.NoError(t, next.Release(t.Context()))
			got <- time.Now()
		}()
		time.Sleep(10 * time.Second)
		attempts := q.nodes[0].Requests(opAcquire)
		time.Sleep(100 * time.Second)
		attempts = q.nodes[0].Requests(opAcquire) - attempts
		require.Less(t, attempts, 401)
		require.Greater(t, attempts, 199)
		require.Len(t, q.nodes[0].Logged("waiting by polling"), 1)
		released := time.Now()
		require.NoError(t, lock.Release(t.Context()))
		require.LessOrEqual(t, (<-got).Sub(released), retry.MaxBackoff+time.Millisecond)
		synctest.Wait()
		q.requireFree("a")
	})
}

func TestQuorumWaitersOutlastOutage(t *testing.T) {
	t.Parallel()
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.nodes[0].TakeOver("lock:a")
		q.nodes[1].Net.Down() // no caller can get a majority
		ctx, cancel := sibling.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		_, err := q.Acquire(ctx, "a", time.Minute)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired, "an outage")
		require.ErrorContains(t, err, "node 2 (")

		time.AfterFunc(30*time.Second, q.nodes[1].Net.Up)
		lock, err := q.Acquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, lock.Release(t.Context()))
		time.Sleep(cleanupWindow)
	})
}

func TestQuorumServesAllContenders(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	for _, n := range []int{3, 5} {
		inQuorum(t, n, func(t *testing.T, q *fakeQuorum) {
			var inside, sections atomic.Int32
			done := make(chan struct{})
			for range 6 {
				lk := q.locker()
				go func() {
					defer func() { done <- struct{}{} }()
					for range 10 {
						require.NoError(t, lk.WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
							require.EqualValues(t, 1, inside.Add(1))
							time.Sleep(5 * time.Millisecond)
							inside.Add(-1)
							sections.Add(1)
							return nil
						}))
					}
				}()
			}
			for _, r := range q.nodes { // vary the latency
				var d atomic.Int64
				r.Net.SetLatency(func() time.Duration { return time.Duration(d.Add(317)%1000) * time.Microsecond })
			}
			for range 6 {
				<-done
			}
			require.EqualValues(t, 60, sections.Load())
		})
	}
}

func TestQuorumValidatesTTL(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3, 5, 7} {
		for _, ttl := range []time.Duration{
			math.MinInt64, -1, 0, 1, 999_999, 9 * time.Millisecond, redislock.MinTTL - 1,
			redislock.MinTTL, 10*time.Millisecond + 500*time.Microsecond, 24 * time.Hour, maxLease + time.Hour, math.MaxInt64,
		} {
			t.Run(fmt.Sprintf("%d/%d", n, ttl), func(t *testing.T) {
				fakeredis.SkipIfExpiryOverflows(t, ttl)
				inQuorum(t, n, func(t *testing.T, q *fakeQuorum) { q.useTTL(ttl) })
			})
		}
	}
}

// useTTL passes ttl to every method that takes one.
func (q *fakeQuorum) useTTL(ttl time.Duration) {
	t := q.t
	held := q.acquire("held", time.Minute)
	for name, call := range map[string]func() error{
		"Acquire":    func() error { _, err := q.Acquire(t.Context(), "a", ttl); return err },
		"TryAcquire": func() error { _, err := q.TryAcquire(t.Context(), "b", ttl); return err },
		"Resume":     func() error { _, err := q.Resume(t.Context(), "held", held.Token(), ttl); return err },
		"Extend":     func() error { return held.Extend(t.Context(), ttl) },
		"WithLock": func() error {
			return q.WithLock(t.Context(), "c", ttl, func(context.Context, *redislock.Lock) error { return nil })
		},
	} {
		if ttl < redislock.MinTTL {
			for _, r := range q.nodes {
				r.RequireNoCommands(func() { require.ErrorIs(t, call(), redislock.ErrInvalidTTL, name) })
			}
			continue
		}
		require.NoError(t, call(), "%s %d", name, ttl)
		synctest.Wait()
		for _, r := range q.nodes {
			for _, key := range r.Keys() {
				require.Positive(t, r.TTL(key), "%s has no expiry", key)
			}
			if name == "Acquire" {
				requireLease(t, r, ttl)
			}
		}
	}
}

func TestQuorumCleansUpFailedHandBack(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		for _, r := range q.nodes[:2] {
			r.TakeOver("lock:a")
			r.WarmUpWithLatency() // reply after the third node has voted
		}
		q.nodes[2].FailOnce(opHandBack, "BUSY Redis is busy running a script")
		_, err := q.TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.Equal(t, 1, q.nodes[2].Requests(opHandBack))
		time.Sleep(time.Second)
		require.Empty(t, q.nodes[2].Value("lock:a"))
	})
}

func TestQuorumVoteLostBeforeWriteBackIsNoOutage(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.setClocks(time.Hour, 0, 0)
		q.nodes[2].TakeOver("lock:a")
		arrive := q.nodes[1].Net.Delay(opRaise)
		time.AfterFunc(time.Millisecond, func() {
			q.nodes[1].Del("lock:a")
			arrive()
		})
		_, err := q.Acquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.Empty(t, q.nodes[0].Logged(""))
	})
}
