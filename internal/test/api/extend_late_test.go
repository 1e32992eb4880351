package api

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// inEachMode runs test for a writer, a reader and a permit, on each backend that has
// the mode.
func inEachMode(t *testing.T, test func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc, mode redislock.AcquireOption)) {
	for name, mode := range map[string]redislock.AcquireOption{"writer": nil, "reader": asReader, "permit": redislock.WithLimit(1)} {
		onEachBackendFor(t, name, name, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) { test(t, nodes, newLocker, mode) })
	}
}

// holdName acquires "a", and lets all nodes answer.
func holdName(t *testing.T, lk *redislock.Locker, ttl time.Duration, opts ...redislock.AcquireOption) *redislock.Lock {
	t.Helper()
	lock, err := lk.TryAcquire(t.Context(), "a", ttl, opts...)
	require.NoError(t, err)
	synctest.Wait()
	return lock
}

// orphanNext holds back the next request for op on each node, and closes its
// connection, as a proxy does when it restarts during packet loss. The requests run
// when arrive is called.
func orphanNext(nodes []*fakeRedis, op string) (arrive func()) {
	var all []func()
	for i, r := range nodes {
		all = append(all, r.Net.Delay(op))
		time.AfterFunc(time.Duration(1+i)*time.Millisecond, r.Net.Cut) // in turn, or a cut could hit the retry
	}
	return func() {
		for _, arrive := range all {
			arrive()
		}
		synctest.Wait()
	}
}

// requireLeaseOnAll fails unless "a" has that lease on each node.
func requireLeaseOnAll(t *testing.T, nodes []*fakeRedis, want time.Duration) {
	t.Helper()
	for i, r := range nodes {
		require.Equal(t, want, r.TTL("lock:a"), "node %d", i)
	}
}

// requireLeaseOnMajority is like requireLeaseOnAll, but allows for a node that has
// missed a request because of a closed connection.
func requireLeaseOnMajority(t *testing.T, nodes []*fakeRedis, want time.Duration) {
	t.Helper()
	others := slices.DeleteFunc(slices.Clone(nodes), func(r *fakeRedis) bool { return r.TTL("lock:a") == want })
	require.LessOrEqual(t, len(others), len(nodes)/2, "nodes with a lease other than %s", want)
}

// requireNoCut fails if arrive shortens the lease of "a" on any node, or leaves no
// majority with a lease of want.
func requireNoCut(t *testing.T, nodes []*fakeRedis, arrive func(), want time.Duration) {
	t.Helper()
	synctest.Wait()
	var before []time.Duration
	for _, r := range nodes {
		before = append(before, r.TTL("lock:a"))
	}
	arrive()
	for i, r := range nodes {
		require.GreaterOrEqual(t, r.TTL("lock:a"), before[i], "node %d", i)
	}
	requireLeaseOnMajority(t, nodes, want)
}

func TestRequestThatOutlivesItsConnectionCutsNoLease(t *testing.T) {
	const short = 10 * time.Second
	resume := func(opts ...redislock.AcquireOption) func(*testing.T, *redislock.Locker, *redislock.Lock) (*redislock.Lock, error) {
		return func(t *testing.T, lk *redislock.Locker, l *redislock.Lock) (*redislock.Lock, error) {
			return lk.Resume(t.Context(), "a", l.Detach(), short, opts...)
		}
	}
	for name, c := range map[string]struct {
		op   string
		call func(*testing.T, *redislock.Locker, *redislock.Lock) (*redislock.Lock, error)
	}{
		"Extend": {opExtend, func(t *testing.T, _ *redislock.Locker, l *redislock.Lock) (*redislock.Lock, error) {
			return l, l.Extend(t.Context(), short)
		}},
		"Resume":    {opExtend, resume()},
		"new token": {"swap", resume(redislock.WithNewToken())},
	} {
		t.Run(name, func(t *testing.T) {
			inEachMode(t, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc, mode redislock.AcquireOption) {
				lk := newLocker()
				lock := holdName(t, lk, 30*time.Second, mode)
				arrive := orphanNext(nodes, c.op)
				lock, err := c.call(t, lk, lock)
				require.NoError(t, err)
				time.Sleep(time.Second) // for the nodes beyond the majority
				require.NoError(t, lock.Extend(t.Context(), time.Minute))
				require.Equal(t, fakeredis.Validity(time.Minute), time.Until(lock.Until()))
				synctest.Wait()
				before := nodes[0].Requests(c.op)
				arrive()
				require.Equal(t, before+1, nodes[0].Requests(c.op))
				requireLeaseOnMajority(t, nodes, time.Minute)
			})
		})
	}
}

func TestShorteningThatOutlivesItsConnectionCutsNoLaterLease(t *testing.T) {
	const short = 10 * time.Second
	inEachMode(t, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc, mode redislock.AcquireOption) {
		lock := holdName(t, newLocker(), 30*time.Second, mode, redislock.WithWatchdog())
		arrive := orphanNext(nodes, opShorten)
		require.NoError(t, lock.Extend(t.Context(), short))
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		require.Equal(t, fakeredis.Validity(time.Minute), time.Until(lock.Until()))
		requireNoCut(t, nodes, arrive, time.Minute)
		time.Sleep(5 * time.Minute)
		require.NoError(t, lock.Release(t.Context()), "the watchdog renews in time")
	})
}

// The sender's Extend succeeds without node 1, and reaches it after a longer Resume.
func TestQuorumLateExtendOfSenderCutsNoLease(t *testing.T) {
	forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
		sender := q.acquire("a", 3*time.Second, mode)
		time.Sleep(time.Second)
		arrive := q.nodes[1].Net.Delay(opExtend)
		require.NoError(t, sender.Extend(t.Context(), 3*time.Second))
		synctest.Wait()
		receiver := q.locker()
		q.nodes[0].Net.Down()
		lock, err := receiver.Resume(t.Context(), "a", sender.Detach(), time.Minute)
		require.NoError(t, err)
		arrive()
		q.nodes[0].Net.Up()
		require.Equal(t, fakeredis.Validity(time.Minute), time.Until(lock.Until()))
		q.requireExcludesUntilEnd(lock)
	})
}

// A reader's swap misses node 0, so an Extend puts the new token beside the old one.
// The swap then finds both.
func TestQuorumLateSwapCutsNoLease(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		token := q.acquire("a", time.Minute, asReader).Detach()
		arrive := q.nodes[0].Net.Delay("swap")
		lock, err := q.Resume(t.Context(), "a", token, 10*time.Second, redislock.WithNewToken())
		require.NoError(t, err)
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		synctest.Wait()
		require.Equal(t, time.Hour, q.nodes[0].TTL(lock.Key()))
		arrive()
		synctest.Wait()
		require.Equal(t, 1, q.nodes[0].Requests("swap"))
		require.Equal(t, time.Hour, q.nodes[0].TTL(lock.Key()))
	})
}

// extendWithout calls Extend while a node is frozen, and lets the node recover after
// the client has given up on it.
func (q *fakeQuorum) extendWithout(node int, lock *redislock.Lock, ttl, frozenFor time.Duration) {
	q.t.Helper()
	q.nodes[node].Net.Stall()
	defer synctest.Wait()
	defer q.nodes[node].Net.Unstall()
	require.NoError(q.t, lock.Extend(q.t.Context(), ttl))
	time.Sleep(frozenFor)
}

func TestQuorumFrozenServersLimitNoLaterExtend(t *testing.T) {
	t.Run("shorter, and then another freezes", func(t *testing.T) {
		forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
			lock := q.acquire("a", time.Minute, mode, redislock.WithWatchdog())
			q.extendWithout(0, lock, 3*time.Second, 10*time.Second)
			time.Sleep(time.Second)
			require.NoError(t, lock.Extend(t.Context(), time.Minute))
			time.Sleep(15 * time.Second)
			require.Zero(t, fakeredis.Elapsed(func() { q.extendWithout(2, lock, time.Minute, 0) }))
			require.Equal(t, fakeredis.Validity(time.Minute), time.Until(lock.Until()))
			q.requireExcludesUntilEnd(lock)
		})
	})
	t.Run("two in turn", func(t *testing.T) {
		forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
			lock := q.acquire("a", 30*time.Second, mode)
			q.extendWithout(0, lock, 30*time.Second, 10*time.Second)
			q.extendWithout(1, lock, 30*time.Second, 10*time.Second)
			require.NoError(t, lock.Extend(t.Context(), time.Hour))
			require.Equal(t, fakeredis.Validity(time.Hour), time.Until(lock.Until()))
			q.requireExcludesUntilEnd(lock)
		})
	})
}

// A holder extends by random TTLs, while each server in turn freezes, goes down or
// loses its replies. A fault begins between two calls, and a majority is always well.
func TestQuorumKeepsLockWhileServersFailInTurn(t *testing.T) {
	t.Parallel()
	worlds := uint64(120)
	if testing.Short() {
		worlds = 10
	}
	for seed := range worlds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				rng := rand.New(rand.NewPCG(seed, 0))
				randomTTL := func() time.Duration { return time.Duration(3+rng.IntN(58)) * time.Second }
				var opts []redislock.AcquireOption
				if seed%2 == 1 {
					opts = append(opts, redislock.WithWatchdog())
				}
				for _, r := range q.nodes {
					r.SetRTT(time.Duration(1+rng.IntN(20)) * time.Millisecond)
				}
				lock := q.acquire("a", randomTTL(), opts...)
				// Each period has several calls, so that a server that is back gets the lock again.
				keepExtending := func() {
					for range 3 {
						ttl, began := randomTTL(), time.Now()
						require.NoError(t, lock.Extend(t.Context(), ttl))
						require.False(t, lock.Until().Before(began.Add(fakeredis.Validity(ttl))), "trusted for less than %s", ttl)
						time.Sleep(ttl / time.Duration(2+rng.IntN(3)))
					}
				}
				for _, i := range rng.Perm(len(q.nodes)) {
					switch n := q.nodes[i].Net; rng.IntN(3) {
					case 0:
						n.Stall()
					case 1:
						n.Down()
					default:
						n.Hold(true, memnet.ToClient)
					}
					keepExtending()
					q.nodes[i].Net.Unstall()
					q.nodes[i].Net.Up()
					keepExtending()
				}
				require.NoError(t, lock.Release(t.Context()))
				time.Sleep(cleanupWindow)
			})
		})
	}
}
