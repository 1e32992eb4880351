package api

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

func TestQuorumRenewalRetakesEmptyNode(t *testing.T) {
	for op, renew := range map[string]func(*testing.T, *redislock.Lock){
		"Extend":   func(t *testing.T, l *redislock.Lock) { require.NoError(t, l.Extend(t.Context(), time.Minute)) },
		"watchdog": func(*testing.T, *redislock.Lock) { time.Sleep(21 * time.Second) },
	} {
		t.Run(op, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lock := q.acquire("a", time.Minute, redislock.WithMetadata("me"), redislock.WithWatchdog())
				q.nodes[1].FlushAll()
				renew(t, lock)
				synctest.Wait()
				require.Equal(t, slices.Repeat([]string{lock.Token() + " me"}, 3), q.values("a"))
				require.Positive(t, q.nodes[1].TTL("lock:a"))
				require.Equal(t, fmt.Sprint(lock.Fence()), q.nodes[1].Value("{lock:a}:fence"))
				q.nodes[0].FlushAll() // now node 1 is needed
				require.NoError(t, lock.Extend(t.Context(), time.Minute))
				synctest.Wait()
				require.NoError(t, lock.Release(t.Context()))
				synctest.Wait()
				q.requireFree("a")
			})
		})
	}
}

func TestQuorumFreeNodeIsNoVote(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		q.nodes[0].FlushAll()
		q.nodes[1].FlushAll()
		requireFailure(t, lock.Extend(t.Context(), time.Minute), opExtend, "lock:a", redislock.ErrNotHeld)
		synctest.Wait()
		q.requireOn("a", lock.Token(), 2)
		requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrLost)
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		synctest.Wait()
		q.requireFree("a")
	})
}

// Another holder may come and go between a renewal and its retake.
func TestQuorumDoesNotRetakeAfterOtherHolder(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		q.nodes[1].FlushAll()
		arrive := q.nodes[1].Net.Delay(opRetake)
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		synctest.Wait()
		other, err := q.nodes[1].locker().TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, other.Release(t.Context()))
		arrive()
		synctest.Wait()
		require.Equal(t, 1, q.nodes[1].Requests(opRetake))
		q.requireOn("a", lock.Token(), 0, 2)
		require.NoError(t, lock.Release(t.Context()))
	})
}

// The free node replies only after the release, which may use another handle.
func TestQuorumReleasePreventsRetake(t *testing.T) {
	for name, another := range map[string]bool{"one handle": false, "two handles": true} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lock := q.acquire("a", time.Minute)
				extended := lock
				if another {
					var err error
					extended, err = q.Locker.Resume(t.Context(), "a", lock.Token(), time.Minute)
					require.NoError(t, err)
				}
				synctest.Wait() // or the third node would be retaken for this request
				q.nodes[1].FlushAll()
				arrive := q.nodes[1].Net.DelayReply(opExtend)
				require.NoError(t, extended.Extend(t.Context(), time.Minute))
				require.NoError(t, lock.Release(t.Context()))
				arrive()
				synctest.Wait()
				require.Zero(t, q.nodes[1].Requests(opRetake))
				q.requireFree("a")
			})
		})
	}
}

func TestQuorumReleaseCleansUpLateRetake(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		q.nodes[1].FlushAll()
		arrive := q.nodes[1].Net.Delay(opRetake)
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		synctest.Wait() // the retake is in flight
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		q.requireFree("a")
		time.Sleep(time.Second)
		arrive()
		synctest.Wait()
		require.Equal(t, 1, q.nodes[1].Requests(opRetake))
		time.Sleep(time.Second)
		q.requireFree("a")
	})
}

func TestQuorumWatchdogSurvivesRollingRestart(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", 3*time.Second, redislock.WithWatchdog())
		for i := range 9 {
			r := q.nodes[i%3]
			r.Net.Down()
			time.Sleep(10 * time.Second)
			require.NoError(t, lock.Err())
			r.FlushAll()
			r.Net.Up()
			time.Sleep(2 * time.Second)
			q.requireOn("a", lock.Token(), 0, 1, 2)
		}
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		q.requireFree("a")
		require.Empty(t, q.nodes[0].Logged(""))
	})
}

func TestQuorumLosesLockInTimeWithoutMajority(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", 3*time.Second, redislock.WithWatchdog())
		time.Sleep(3500 * time.Millisecond)
		q.nodes[0].Net.Stall()
		q.nodes[2].Net.Stall()
		confirmed := lock.Until()
		requireLost(t, lock, 3*time.Second)
		require.False(t, time.Now().After(confirmed))
		require.ErrorContains(t, lock.Err(), "node 1 (")
		require.ErrorContains(t, lock.Err(), "node 3 (")
		q.nodes[0].Net.Unstall()
		q.nodes[2].Net.Unstall()
		time.Sleep(cleanupWindow)
	})
}

// An unanswered second request may still run.
func TestQuorumExtendAllowsForLateExtend(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.Locker = q.locker(fixedTimeout)
		lock := q.acquire("a", time.Minute)
		arrive := []func(){q.nodes[1].Net.Delay(opShorten), q.nodes[2].Net.Delay(opShorten)}
		require.NoError(t, lock.Extend(t.Context(), 10*time.Second), "the second try")
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		require.Equal(t, fakeredis.Validity(time.Hour), time.Until(lock.Until()))
		for _, f := range arrive {
			f()
		}
		q.requireExcludesUntilEnd(lock)
	})
}

// A renewal can win with a different majority from the preceding Extend.
func TestQuorumRenewalAllowsForLateExtend(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute, redislock.WithWatchdog())
		arrive := q.nodes[1].Net.Delay(opShorten)
		require.NoError(t, lock.Extend(t.Context(), 10*time.Second))
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		q.nodes[2].Net.Down()
		time.Sleep(21 * time.Second)
		require.NoError(t, lock.Err())
		require.Greater(t, time.Until(lock.Until()), 50*time.Second)
		arrive()
		synctest.Wait()
		require.Greater(t, q.nodes[1].TTL(lock.Key()), time.Until(lock.Until()))
		q.nodes[2].Net.Up()
		time.Sleep(time.Minute)
		require.NoError(t, lock.Release(t.Context()))
	})
}

func TestQuorumExtendSetsLeaseOnAllNodes(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		for _, ttl := range []time.Duration{time.Second, time.Hour, time.Minute} {
			require.NoError(t, lock.Extend(t.Context(), ttl))
			require.Equal(t, fakeredis.Validity(ttl), time.Until(lock.Until()))
			synctest.Wait()
			for _, r := range q.nodes {
				require.Equal(t, ttl, r.TTL("lock:a"))
			}
			left, err := lock.TTL(t.Context())
			require.NoError(t, err)
			require.Equal(t, ttl, left)
		}
		require.NoError(t, lock.Release(t.Context()))
		require.ErrorIs(t, lock.Extend(t.Context(), time.Minute), redislock.ErrReleased)
	})
}

// On node 0, a short Extend runs just after the long one that followed it.
func TestQuorumExtendIsNotCutByExtendThatItOvertook(t *testing.T) {
	for name, thirdUp := range map[string]bool{"third node slow": true, "third node down": false} {
		t.Run(name, func(t *testing.T) {
			forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
				lock := q.acquire("a", time.Minute, mode)
				arrive := q.nodes[0].Net.Delay(opExtend)
				require.NoError(t, lock.Extend(t.Context(), 10*time.Second))
				synctest.Wait()
				q.nodes[1].SetRTT(20 * time.Millisecond)
				q.nodes[2].SetRTT(60 * time.Millisecond)
				if !thirdUp {
					q.nodes[2].Net.Down()
				}
				time.AfterFunc(15*time.Millisecond, arrive)
				require.NoError(t, lock.Extend(t.Context(), time.Hour))
				require.Equal(t, 2, q.nodes[0].Requests(opExtend))
				require.Greater(t, q.nodes[0].TTL(lock.Key()), 59*time.Minute)
				require.Greater(t, time.Until(lock.Until()), 59*time.Minute)
				q.nodes[2].Net.Up()
				q.requireExcludesUntilEnd(lock)
			})
		})
	}
}

// Node 0 has yet to run an earlier Extend, which is no reason to wait for node 2.
func TestQuorumExtendAwaitsNoFurtherVote(t *testing.T) {
	for name, rtt := range map[string]time.Duration{"third node slow": 400 * time.Millisecond, "third node silent": time.Hour} {
		t.Run(name, func(t *testing.T) {
			forWriterAndReader(t, func(t *testing.T, q *fakeQuorum, mode redislock.AcquireOption) {
				lock := q.acquire("a", 2*time.Second, mode)
				q.nodes[0].Net.Delay(opExtend)
				require.NoError(t, lock.Extend(t.Context(), 2*time.Second))
				time.Sleep(time.Until(lock.Until()) - 300*time.Millisecond)
				q.nodes[2].SetRTT(rtt)
				require.Zero(t, fakeredis.Elapsed(func() { require.NoError(t, lock.Extend(t.Context(), time.Minute)) }))
				require.Equal(t, fakeredis.Validity(time.Minute), time.Until(lock.Until()))
			})
		})
	}
}
