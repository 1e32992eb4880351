package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/leader"
)

// A contender is one host's way to run work under a lock that the others want too.
type contender func(ctx context.Context, lk *redislock.Locker, host int, work lockedFunc)

type lockedFunc = func(context.Context, *redislock.Lock) error

const contestTTL = 15 * time.Second

var contenders = map[string]contender{
	"job": func(ctx context.Context, lk *redislock.Locker, _ int, work lockedFunc) {
		_, _ = lk.Once(ctx, "a", time.Unix(1, 0), contestTTL, work)
	},
	"leader": func(ctx context.Context, lk *redislock.Locker, _ int, work lockedFunc) {
		_ = leader.New(lk, "a", contestTTL).Run(ctx, func(ctx context.Context, _ int64) error { return work(ctx, nil) })
	},
	"try": func(ctx context.Context, lk *redislock.Locker, _ int, work lockedFunc) {
		_, _ = lk.TryWithLock(ctx, "a", contestTTL, work)
	},
	"readers and writers": func(ctx context.Context, lk *redislock.Locker, host int, work lockedFunc) {
		_ = lk.WithLock(ctx, "a", contestTTL, work, []redislock.AcquireOption{asReader, nil}[host%2])
	},
	"sets": func(ctx context.Context, lk *redislock.Locker, host int, work lockedFunc) {
		names := [][]string{{"a", "b"}, {"b", "c"}, {"c", "a"}}[host%3]
		_ = lk.WithLocks(ctx, names, contestTTL, func(ctx context.Context, _ *redislock.Locks) error { return work(ctx, nil) })
	},
}

// Four hosts start together, and split the votes. One server fails at a random time
// within the winner's first TTL.
func TestQuorumWinnerOfSplitVoteOutlastsOneServer(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const seeds = 40
	for name, contend := range contenders {
		var worlds, losses int
		for _, farthest := range []time.Duration{2 * time.Millisecond, 30 * time.Millisecond, 150 * time.Millisecond} {
			for seed := range uint64(seeds) {
				rng := rand.New(rand.NewPCG(seed, uint64(farthest)))
				inQuorum(t, []int{3, 3, 3, 5}[seed%4], func(t *testing.T, q *fakeQuorum) {
					if worlds++; q.failureCostsLock(rng, farthest, contend) {
						losses++
						t.Logf("lost: %s within %s, seed %d", name, farthest, seed)
					}
				})
			}
		}
		require.LessOrEqual(t, losses, worlds*2/100, "%s, in %d worlds", name, worlds)
	}
}

// failureCostsLock plays one world, whose round trips take up to farthest.
func (q *fakeQuorum) failureCostsLock(rng *rand.Rand, farthest time.Duration, contend contender) bool {
	upTo := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
	victim, failAfter := rng.IntN(len(q.nodes)), upTo(contestTTL)
	fail := []func(*fakeredis.Network){(*fakeredis.Network).Down, (*fakeredis.Network).Stall}[rng.IntN(2)]
	var hosts []*redislock.Locker
	var toVictim []*fakeredis.Network
	for range 4 {
		var clients []redislock.Client
		for i, r := range q.nodes {
			link, client := r.ConnectOver(upTo(farthest))
			if clients = append(clients, client); i == victim {
				toVictim = append(toVictim, link)
			}
		}
		hosts = append(hosts, lockerOfClients(q.t, clients, redislock.WithLogger(nil)))
	}
	time.Sleep(time.Second)

	ctx, stop := context.WithCancel(q.t.Context())
	defer stop()
	var started, lost atomic.Bool
	work := func(held context.Context, _ *redislock.Lock) error {
		if !started.Swap(true) {
			time.Sleep(failAfter)
			for _, link := range toVictim {
				fail(link)
			}
			time.AfterFunc(contestTTL, stop)
		}
		if <-held.Done(); ctx.Err() == nil {
			lost.Store(true)
		}
		return nil
	}
	var wg sync.WaitGroup
	for host, lk := range hosts {
		delay := upTo(2 * time.Millisecond)
		wg.Go(func() {
			time.Sleep(delay)
			contend(ctx, lk, host, work)
		})
	}
	wg.Wait()
	require.True(q.t, started.Load(), "nobody won")
	for _, link := range toVictim {
		link.Unstall()
		link.Up()
	}
	time.Sleep(cleanupWindow)
	return lost.Load()
}

// acquireBesideRival returns a lock on nodes 0 and 1, whose first requests for node 2
// have been refused. leave frees that node.
func (q *fakeQuorum) acquireBesideRival(ttl time.Duration, opts ...redislock.AcquireOption) (lock *redislock.Lock, leave func()) {
	q.t.Helper()
	q.nodes[2].acquire("a", time.Hour).Detach()
	lock = q.acquire("a", ttl, opts...)
	time.Sleep(200 * time.Millisecond)
	return lock, func() { q.nodes[2].Del(lock.Key()) }
}

func TestQuorumHolderTakesNodeThatRivalLeavesLate(t *testing.T) {
	for _, ttl := range []time.Duration{5 * time.Second, time.Hour} {
		t.Run(fmt.Sprint("extended to ", ttl), func(t *testing.T) {
			forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
				lock, leave := q.acquireBesideRival(time.Minute, mode)
				require.NoError(t, lock.Extend(t.Context(), ttl))
				time.Sleep(800 * time.Millisecond)
				leave()
				time.Sleep(time.Second)
				require.InDelta(t, ttl, q.nodes[2].TTL(lock.Key()), float64(time.Second))
				q.nodes[0].Net.Down()
				require.NoError(t, lock.Extend(t.Context(), ttl))
			})
		})
	}
}

// On node 2, another reader has joined and a writer has queued before this reader asks
// again.
func TestQuorumReaderTakesRemainingNodeDespiteWaitingWriter(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock, leave := q.acquireBesideRival(time.Minute, asReader)
		leave()
		other := holdName(t, q.locker(), time.Minute, asReader)
		writer := waitFor(t.Context(), q.locker(), "a", time.Minute)
		time.Sleep(2 * time.Second)
		q.nodes[0].Net.Down()
		require.NoError(t, lock.Release(t.Context()))
		require.NoError(t, other.Release(t.Context()))
		require.NoError(t, (<-writer).err)
	})
}

func TestQuorumRequestsForRemainingNodeAreBounded(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		votes := func(node int, acquire func()) int {
			before := q.nodes[node].Requests(opAcquire)
			acquire()
			time.Sleep(time.Minute)
			return q.nodes[node].Requests(opAcquire) - before
		}
		require.Equal(t, 1, votes(2, func() { q.acquire("uncontended", time.Hour) }))
		require.LessOrEqual(t, votes(2, func() { q.acquireBesideRival(time.Hour) }), 10)
		require.Equal(t, 2, q.nodes[0].Requests(opAcquire), "one for each name")
	})
}

func TestQuorumRequestsForRemainingNodeEndWithHandle(t *testing.T) {
	for name, end := range map[string]func(*fakeQuorum, *redislock.Lock){
		"released": func(q *fakeQuorum, l *redislock.Lock) { require.NoError(q.t, l.Release(q.t.Context())) },
		"detached": func(_ *fakeQuorum, l *redislock.Lock) { l.Detach() },
		"expired":  func(_ *fakeQuorum, l *redislock.Lock) { <-l.Done() },
		"lost": func(q *fakeQuorum, l *redislock.Lock) {
			q.nodes[0].Del(l.Key())
			require.ErrorIs(q.t, l.Extend(q.t.Context(), time.Minute), redislock.ErrNotHeld)
		},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lock, leave := q.acquireBesideRival(500 * time.Millisecond)
				drain := func() { require.NoError(t, q.Drain(t.Context())) }
				require.Zero(t, fakeredis.Elapsed(drain))
				end(q, lock)
				require.Zero(t, fakeredis.Elapsed(drain))
				leave()
				q.nodes[2].RequireNoCommands(func() { time.Sleep(time.Minute) })
			})
		})
	}
}

func TestQuorumRemainingNodeUndoesNoRemoval(t *testing.T) {
	for name, remove := range map[string]func(*redislock.Locker, context.Context, string) (redislock.Info, error){
		"Break": (*redislock.Locker).Break, "Revoke": (*redislock.Locker).Revoke,
	} {
		t.Run(name, func(t *testing.T) {
			forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
				lock, leave := q.acquireBesideRival(time.Minute, mode)
				_, err := remove(q.locker(), t.Context(), "a")
				require.NoError(t, err)
				leave()
				time.Sleep(5 * time.Second)
				require.ErrorIs(t, lock.Extend(t.Context(), time.Minute), redislock.ErrNotHeld)
			})
		})
		// Extend has taken node 2 meanwhile. Another vote there would make a majority
		// with node 0, which the operator cannot reach.
		t.Run(name+" misses a node", func(t *testing.T) {
			forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
				operator := q.locker()
				lock, leave := q.acquireBesideRival(time.Minute, mode)
				time.Sleep(450 * time.Millisecond)
				leave()
				require.NoError(t, lock.Extend(t.Context(), time.Minute))
				synctest.Wait()
				q.nodes[0].Net.Down()
				_, err := remove(operator, t.Context(), "a")
				require.NoError(t, err)
				q.nodes[0].Net.Up()
				time.Sleep(5 * time.Second)
				require.ErrorIs(t, lock.Extend(t.Context(), time.Minute), redislock.ErrNotHeld)
			})
		})
	}
}

func TestQuorumMinHoldIsNoLongerOnNodeThatWasTakenLate(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		began := time.Now()
		lock, leave := q.acquireBesideRival(time.Hour, redislock.WithMinHold(time.Minute))
		leave()
		time.Sleep(5 * time.Second)
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		requireLeaseOnAll(t, q.nodes, time.Minute-time.Since(began))
	})
}
