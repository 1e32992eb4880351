package api

import (
	"context"
	"fmt"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// A leaseSetter gives lock, which is named "a", a lease of ttl, and returns its handle.
type leaseSetter func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock, ttl time.Duration) (*redislock.Lock, error)

// byExtendAndResume runs test for each of the two calls.
func byExtendAndResume(t *testing.T, test func(t *testing.T, set leaseSetter)) {
	t.Run("Extend", func(t *testing.T) {
		test(t, func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock, ttl time.Duration) (*redislock.Lock, error) {
			return lock, lock.Extend(ctx, ttl)
		})
	})
	t.Run("Resume", func(t *testing.T) {
		test(t, func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock, ttl time.Duration) (*redislock.Lock, error) {
			return lk.Resume(ctx, "a", lock.Detach(), ttl)
		})
	})
}

// holdWithEqualFences is like holdName, but gives all nodes the same fence record, and
// adds latency to each. If the records differed, Resume would take another round, which
// can need a new connection.
func holdWithEqualFences(t *testing.T, nodes []*fakeRedis, lk *redislock.Locker, ttl time.Duration, mode redislock.AcquireOption) *redislock.Lock {
	t.Helper()
	// The greatest fence comes from a node of the majority, and an Extend spreads it.
	require.NoError(t, nodes[0].Set("{lock:a}:fence", "4000000000000000"))
	nodes[len(nodes)-1].AddLatency()
	lock := holdName(t, lk, ttl, mode)
	time.Sleep(time.Second)
	for _, r := range nodes {
		r.AddLatency()
	}
	require.NoError(t, lock.Extend(t.Context(), ttl))
	synctest.Wait()
	return lock
}

func TestOnlyShorteningTakesSecondRoundTrip(t *testing.T) {
	byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
		inEachMode(t, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc, mode redislock.AcquireOption) {
			lk := newLocker()
			lock := holdWithEqualFences(t, nodes, lk, time.Minute, mode)
			for _, c := range []struct{ ttl, took time.Duration }{
				{time.Minute, fakeredis.RTT}, {time.Hour, fakeredis.RTT}, {time.Second, 2 * fakeredis.RTT}, {time.Second, fakeredis.RTT},
			} {
				began := time.Now()
				var err error
				lock, err = set(t.Context(), lk, lock, c.ttl)
				require.NoError(t, err)
				require.Equal(t, c.took, time.Since(began), c.ttl)
				require.Equal(t, began.Add(fakeredis.Validity(c.ttl)), lock.Until(), "the lease counts from the first request")
				synctest.Wait()
				requireLeaseOnAll(t, nodes, c.ttl-fakeredis.RTT/2)
			}
			time.Sleep(time.Second)
			holdName(t, newLocker(), time.Minute)
		})
	})
}

func TestSwapShortensInOneRequest(t *testing.T) {
	inEachMode(t, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc, mode redislock.AcquireOption) {
		token := holdName(t, newLocker(), time.Hour, mode).Detach()
		_, err := newLocker().Resume(t.Context(), "a", token, time.Second, redislock.WithNewToken())
		require.NoError(t, err)
		synctest.Wait()
		requireLeaseOnAll(t, nodes, time.Second)
		require.Zero(t, nodes[0].Requests(opExtend))
	})
}

func TestSecondReplyReportsLossAndRevocation(t *testing.T) {
	for name, remove := range map[string]func(*redislock.Locker, context.Context, string) (redislock.Info, error){
		"broken": (*redislock.Locker).Break, "revoked": (*redislock.Locker).Revoke,
	} {
		t.Run(name, func(t *testing.T) {
			byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
				inEachMode(t, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc, mode redislock.AcquireOption) {
					lk, operator := newLocker(), newLocker()
					lock := holdName(t, lk, time.Hour, mode)
					delayOnAll(nodes, opShorten, 20*time.Millisecond)
					time.AfterFunc(10*time.Millisecond, func() { _, _ = remove(operator, t.Context(), "a") })
					_, err := set(t.Context(), lk, lock, time.Minute)
					require.ErrorIs(t, err, redislock.ErrNotHeld)
					require.True(t, isDone(lock))
					if name == "revoked" {
						require.ErrorContains(t, err, "revoked")
					}
					time.Sleep(time.Second)
					holdName(t, operator, time.Minute)
				})
			})
		})
	}
}

// The call has not done what it was asked to, although the holder has its lease.
func TestRefusedShorteningIsAnErrorAndLimitsNoLease(t *testing.T) {
	onEachBackend(t, "Extend", func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
		lock := holdName(t, newLocker(), time.Hour)
		delayOnAll(nodes, opShorten, 20*time.Millisecond)
		time.AfterFunc(10*time.Millisecond, func() { failFor(nodes, opExtend, "MISCONF Errors writing to the AOF file", time.Second) })
		require.ErrorContains(t, lock.Extend(t.Context(), time.Minute), "MISCONF")
		time.Sleep(time.Second)
		require.NoError(t, lock.Extend(t.Context(), 2*time.Hour))
		require.Equal(t, fakeredis.Validity(2*time.Hour), time.Until(lock.Until()))
	})
}

// The token may have a new holder by the time that the first reply arrives.
func TestDetachedHandleSendsNoSecondRequest(t *testing.T) {
	onEachBackend(t, "Extend", func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
		lock := holdName(t, newLocker(), time.Hour)
		for _, r := range nodes {
			time.AfterFunc(20*time.Millisecond, r.Net.DelayReply(opExtend))
		}
		time.AfterFunc(10*time.Millisecond, func() { lock.Detach() })
		require.ErrorIs(t, lock.Extend(t.Context(), time.Minute), redislock.ErrDetached)
		synctest.Wait()
		requireLeaseOnAll(t, nodes, time.Hour-20*time.Millisecond)
	})
}

func TestClosedConnectionsLimitNoLaterExtend(t *testing.T) {
	withDeadPools(t, func(t *testing.T, nodes []*fakeRedis, lk *redislock.Locker, forget func()) {
		lock := holdName(t, lk, time.Hour)
		forget()
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		require.Greater(t, time.Until(lock.Until()), 59*time.Minute)
		require.NoError(t, lock.Release(t.Context()))
	})
}

func TestQuorumShorteningWaitsBrieflyForStragglers(t *testing.T) {
	for name, c := range map[string]struct {
		majority, third time.Duration // round trips
		shortened       bool
	}{
		"just behind":          {time.Millisecond, 20 * time.Millisecond, true},
		"distant":              {time.Millisecond, 300 * time.Millisecond, false},
		"frozen":               {time.Millisecond, time.Hour, false},
		"behind slow majority": {100 * time.Millisecond, 190 * time.Millisecond, true},
	} {
		t.Run(name, func(t *testing.T) {
			byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
				inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
					lock := q.acquire("a", time.Hour)
					for i, rtt := range []time.Duration{c.majority, c.majority, c.third} {
						q.nodes[i].SetRTT(rtt)
					}
					began := time.Now()
					lock, err := set(t.Context(), q.Locker, lock, time.Minute)
					require.NoError(t, err)
					require.Equal(t, c.shortened, q.nodes[2].TTL(lock.Key()) <= time.Minute)
					if !c.shortened {
						require.Less(t, time.Since(began), shortTimeout)
					}
					require.LessOrEqual(t, max(q.nodes[0].TTL(lock.Key()), q.nodes[1].TTL(lock.Key())), time.Minute)
					require.NoError(t, lock.Extend(t.Context(), 2*time.Hour))
					require.Greater(t, time.Until(lock.Until()), time.Hour)
				})
			})
		})
	}
}

// Node 0 has kept a longer lease, and node 2 is frozen. The wait for node 2 outlasts
// what is left of the old lease.
func TestQuorumShorteningCostsNoLockThatIsAboutToExpire(t *testing.T) {
	forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
		lock := q.acquire("a", time.Hour, mode)
		q.extendWithout(0, lock, 10*time.Second, 0)
		time.Sleep(time.Until(lock.Until()) - time.Millisecond)
		began := time.Now()
		q.extendWithout(2, lock, time.Minute, 0)
		require.Greater(t, time.Since(began), time.Millisecond)
		require.Equal(t, began.Add(fakeredis.Validity(time.Minute)), lock.Until())
		require.NoError(t, lock.Release(t.Context()))
	})
}

// The leases of a plain miniredis stand still, while its clock runs.
func TestShorteningOnPlainMiniredis(t *testing.T) {
	byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
		for _, mode := range []redislock.AcquireOption{nil, asReader} {
			server := miniredis.RunT(t)
			client := redis.NewClient(&redis.Options{Addr: server.Addr()})
			t.Cleanup(func() { client.Close() })
			lk := redislock.New(client)
			lock, err := lk.TryAcquire(t.Context(), "a", 3*time.Hour, mode)
			require.NoError(t, err)
			lock, err = set(t.Context(), lk, lock, time.Hour)
			require.NoError(t, err)
			lock.Detach()
			server.FastForward(time.Hour)
			require.False(t, server.Exists(lock.Key()))
		}
	})
}

func TestWaiterHearsOfShortenedSharedLease(t *testing.T) {
	byExtendAndResume(t, func(t *testing.T, set leaseSetter) {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			lock := r.acquire("a", time.Hour, asReader)
			waiter := waitFor(t.Context(), r.locker(redislock.WithPollInterval(time.Hour)), "a", time.Minute)
			time.Sleep(time.Minute)
			_, err := set(t.Context(), r.locker(), lock, time.Second)
			require.NoError(t, err)
			require.InDelta(t, time.Second, fakeredis.Elapsed(func() { require.NoError(t, (<-waiter).err) }), float64(200*time.Millisecond))
		})
	})
}

func TestQuorumShorteningLeavesTimeForSecondRequest(t *testing.T) {
	for majority, limit := range map[time.Duration]time.Duration{time.Millisecond: 20 * time.Millisecond, 60 * time.Millisecond: 130 * time.Millisecond} {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			lock := q.acquire("a", time.Hour)
			for i, rtt := range []time.Duration{majority, majority, 300 * time.Millisecond} {
				q.nodes[i].SetRTT(rtt)
			}
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			require.NoError(t, lock.Extend(ctx, time.Minute), "within %s", limit)
		})
	}
}

// A trickle of traffic keeps one connection of each pool alive, and a gateway closes
// the others. The first requests of a set share the live one.
func TestPartlyClosedPoolLimitsNoLaterExtendOfSet(t *testing.T) {
	onEachBackend(t, "set", func(t *testing.T, nodes []*fakeRedis, _ lockerFunc) {
		var clients []redislock.Client
		for _, r := range nodes {
			r.SetRTT(time.Millisecond)
			clients = append(clients, r.Connect(func(o *redis.Options) {
				wrapConns(o, func(conn net.Conn) net.Conn {
					used := time.Now()
					return mortalConn{Conn: conn, isDead: func([]byte) bool {
						if time.Since(used) > time.Minute {
							return true
						}
						used = time.Now()
						return false
					}}
				})
			}))
		}
		names := make([]string, 20)
		for i := range names {
			names[i] = fmt.Sprint(i)
		}
		set, err := lockerOfClients(t, clients).AcquireAll(t.Context(), names, time.Hour)
		require.NoError(t, err)
		for _, callers := range []int{10, 1} {
			for _, c := range clients {
				fakeredis.Concurrently(callers, func(int) { c.(*redis.Client).Ping(t.Context()) })
			}
			time.Sleep(40 * time.Second)
		}
		took := fakeredis.Elapsed(func() { require.NoError(t, set.Extend(t.Context(), time.Minute)) })
		require.Less(t, took, cutSlack, "a cut has met a closed connection")
		require.NoError(t, set.Extend(t.Context(), time.Hour))
		for _, name := range names {
			require.Greater(t, time.Until(set.Lock(name).Until()), 59*time.Minute, name)
		}
	})
}
