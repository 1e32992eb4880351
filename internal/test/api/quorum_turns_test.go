package api

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// quorumRTT is the mean round trip after addJitter.
const quorumRTT = 2 * time.Millisecond

// addJitter makes the nodes see concurrent requests in different orders.
func (q *fakeQuorum) addJitter() {
	for _, r := range q.nodes {
		r.Net.SetLatency(func() time.Duration { return quorumRTT/4 + rand.N(quorumRTT/2) })
	}
}

// inDegradedQuorum runs test with n Lockers on three nodes with jitter. The last
// node is healthy, down or silent, and test sees it only if it is healthy.
func inDegradedQuorum(t *testing.T, n int, test func(t *testing.T, q *fakeQuorum, lockers []*redislock.Locker)) {
	for name, fault := range map[string]func(*fakeredis.Network){
		"healthy": nil, "node down": (*fakeredis.Network).Down, "node silent": (*fakeredis.Network).Stall,
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lockers, last := q.lockers(n), q.nodes[2].Net
				defer func() {
					last.Up()
					last.Unstall()
					time.Sleep(cleanupWindow)
				}()
				if q.addJitter(); fault != nil {
					fault(last)
					q.nodes = q.nodes[:2]
				}
				test(t, q, lockers)
			})
		})
	}
}

func (q *fakeQuorum) lockers(n int) (lockers []*redislock.Locker) {
	for range n {
		lockers = append(lockers, q.locker())
	}
	return lockers
}

// requireOnlyFences fails if a node has any key but a fence record.
func (q *fakeQuorum) requireOnlyFences() {
	q.t.Helper()
	for i, r := range q.nodes {
		for _, key := range r.Keys() {
			require.True(q.t, strings.HasSuffix(key, ":fence"), "node %d has %s", i, key)
		}
	}
}

// enqueue starts to wait for the lock "a" and returns once the waiter is queued.
func (q *fakeQuorum) enqueue(lk *redislock.Locker, opts ...redislock.AcquireOption) <-chan *redislock.Lock {
	granted := make(chan *redislock.Lock, 1)
	go func() {
		lock, err := lk.Acquire(q.t.Context(), "a", time.Minute, append(opts, redislock.WithWait(time.Minute))...)
		assert.NoError(q.t, err)
		granted <- lock
	}()
	time.Sleep(time.Second)
	return granted
}

// A turnLog records critical sections.
type turnLog struct {
	mu      sync.Mutex
	workers []int
	idle    []time.Duration // before each section
	end     time.Time
}

// loop runs sections on the lock "a", with one worker per element of lockers,
// until ctx ends. It records those after the warm-up.
func (l *turnLog) loop(ctx context.Context, t *testing.T, lockers []*redislock.Locker, section, warmUp time.Duration) {
	from := time.Now().Add(warmUp)
	fakeredis.Concurrently(len(lockers), func(i int) {
		for ctx.Err() == nil {
			err := lockers[i].WithLock(ctx, "a", time.Minute, func(context.Context, *redislock.Lock) error {
				l.mu.Lock()
				assert.False(t, time.Now().Before(l.end), "sections overlap")
				if time.Now().After(from) {
					l.workers, l.idle = append(l.workers, i), append(l.idle, time.Since(l.end))
				}
				l.end = time.Now().Add(section)
				l.mu.Unlock()
				time.Sleep(section)
				return nil
			})
			if ctx.Err() == nil && !assert.NoError(t, err) {
				return
			}
		}
	})
}

// canceledAfter returns a context that ends after d but has no deadline.
func canceledAfter(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := sibling.WithCancel(t.Context())
	time.AfterFunc(d, cancel)
	return ctx
}

func TestQuorumProcessesTakeTurns(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const processes = 8
	inDegradedQuorum(t, processes, func(t *testing.T, q *fakeQuorum, lockers []*redislock.Locker) {
		var log turnLog
		log.loop(canceledAfter(t, 3*time.Second), t, lockers, 10*time.Millisecond, 3*nodeTimeout)

		var overtaken [processes][processes]int // by waiter and holder
		var sections [processes]float64
		for _, holder := range log.workers {
			sections[holder]++
			clear(overtaken[holder][:])
			for waiter := range processes {
				overtaken[waiter][holder]++
				require.LessOrEqual(t, overtaken[waiter][holder], 2, "%v", log.workers)
			}
		}
		var squares float64
		for _, n := range sections {
			squares += n * n
		}
		jain := math.Pow(float64(len(log.workers)), 2) / (processes * squares)
		slices.Sort(log.idle)
		median, longest := log.idle[len(log.idle)/2], slices.Max(log.idle)
		t.Logf("Jain index %.3f, handoff median %s, longest %s", jain, median, longest)
		require.Greater(t, jain, 0.95)
		require.Less(t, median, 4*quorumRTT)
		require.Less(t, longest, 12*quorumRTT)
		require.Empty(t, q.nodes[0].Logged(""))
	})
}

func TestQuorumLocalHandoffDoesNotIdle(t *testing.T) {
	t.Parallel()
	inDegradedQuorum(t, 1, func(t *testing.T, _ *fakeQuorum, lockers []*redislock.Locker) {
		var log turnLog
		log.loop(canceledAfter(t, 4*time.Second), t, slices.Repeat(lockers, 3), 300*time.Millisecond, 200*time.Millisecond)
		require.Less(t, slices.Max(log.idle), 8*quorumRTT)
	})
}

func TestQuorumServesWaitersInOrder(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.setClocks(time.Hour, 0, -time.Hour)
		lock, names := q.acquire("a", time.Minute), []string{"w", "x", "y", "z"}
		var waiters []<-chan *redislock.Lock
		for _, name := range names {
			waiters = append(waiters, q.enqueue(q.locker(), redislock.WithMetadata(name)))
		}
		info, err := q.Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.Equal(t, names, info.Queue)
		for _, granted := range waiters {
			require.Zero(t, fakeredis.Elapsed(func() {
				require.NoError(t, lock.Release(t.Context()))
				lock = <-granted
			}))
			time.Sleep(20 * time.Millisecond)
			q.requireOn("a", lock.Token()+" "+lock.Metadata(), 0, 1, 2)
		}
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		q.requireOnlyFences()
	})
}

// turnGrace is how long the nodes wait for a waiter that they have woken.
const turnGrace = nodeTimeout

func TestQuorumSkipsDeadAndFrozenWaiters(t *testing.T) {
	t.Parallel()
	const each = turnGrace + 20*time.Millisecond
	for name, c := range map[string]struct {
		ahead  int
		frozen bool
		limit  time.Duration
	}{
		"dead":        {50, false, 0},
		"one frozen":  {1, true, each},
		"some frozen": {3, true, 5*turnGrace + 50*time.Millisecond},
		"many frozen": {20, true, defaultPollInterval + 20*each},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lock := q.acquire("a", time.Minute)
				if die := q.addTickets(c.ahead); !c.frozen {
					die()
				}
				granted := q.enqueue(q.locker())
				time.Sleep(7 * time.Second) // until its checks are rare
				require.LessOrEqual(t, fakeredis.Elapsed(func() {
					require.NoError(t, lock.Release(t.Context()))
					if c.frozen {
						_, err := q.TryAcquire(t.Context(), "a", time.Minute)
						require.ErrorIs(t, err, redislock.ErrNotAcquired, "the lock is reserved")
					}
					require.NoError(t, (<-granted).Release(t.Context()))
				}), c.limit)
			})
		})
	}
}

// Earlier releases drop a woken waiter at once if its deadline is more than 200 ms
// away, and a pause can add 100 ms.
func TestQuorumStoresGraceThatEarlierReleasesAccept(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		q.addTickets(1)
		require.NoError(t, lock.Release(t.Context()))
		synctest.Wait()
		deadline, err := strconv.ParseInt(strings.Fields(q.nodes[0].Value("{lock:a}:turn:fence:queue"))[4], 10, 64)
		require.NoError(t, err)
		require.EqualValues(t, 100, deadline-time.Now().UnixMilli())

		time.Sleep(turnGrace - time.Millisecond)
		_, err = q.TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		time.Sleep(2 * time.Millisecond)
		q.acquire("a", time.Minute)
	})
}

// Break and the release of format 2 serve only the ordinary queue.
func TestQuorumWaiterIsWokenThroughOrdinaryQueue(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.acquire("a", time.Minute)
		granted := q.enqueue(q.locker(redislock.WithObserver(func(_ context.Context, e redislock.Event) {
			if e.Kind == redislock.EventAcquired {
				assert.Equal(t, redislock.ViaPush, e.Via)
			}
		})))
		require.Zero(t, fakeredis.Elapsed(func() {
			_, err := q.Break(t.Context(), "a")
			require.NoError(t, err)
			require.NoError(t, (<-granted).Release(t.Context()))
		}))
	})
}

func TestQuorumWaitersIgnoreFreeMinority(t *testing.T) {
	t.Parallel()
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lock := q.acquire("a", time.Minute)
		q.nodes[2].FlushAll()
		q.addJitter()
		shared := redislock.WithShared()
		waiters := []<-chan *redislock.Lock{
			q.enqueue(q.locker(), shared), q.enqueue(q.locker(), shared), q.enqueue(q.locker()), q.enqueue(q.locker()),
		}
		time.Sleep(5 * time.Second)
		before := q.nodes[2].Requests(opAcquire)
		time.Sleep(2 * defaultPollInterval)
		require.Less(t, q.nodes[2].Requests(opAcquire)-before, 25, "the waiters keep waking each other")
		require.NoError(t, lock.Release(t.Context()))
		for _, granted := range waiters {
			require.NoError(t, (<-granted).Release(t.Context()))
		}
	})
}

// addTickets queues waiters that never retry, ahead of all later ones. They
// count as alive until the returned function is called.
func (q *fakeQuorum) addTickets(n int) (die func()) {
	var subs []*redis.PubSub
	for _, r := range q.nodes {
		for i := range n {
			_, err := r.ZAdd("{lock:a}:waiters:fence:queue", float64(i+1), fmt.Sprintf("token%d 60000 5 1 gone", i))
			require.NoError(q.t, err)
		}
		sub := r.Admin.Subscribe(q.t.Context(), "lock:inbox:gone")
		sub.Channel()
		subs = append(subs, sub)
	}
	synctest.Wait()
	die = sync.OnceFunc(func() {
		for _, sub := range subs {
			sub.Close()
		}
		synctest.Wait()
	})
	q.t.Cleanup(die)
	return die
}

func TestQuorumWaiterOutlivesHolderAndWaiters(t *testing.T) {
	for dead, limit := range map[int]time.Duration{0: 10 * time.Millisecond, 6: 100 * time.Millisecond, 50: defaultPollInterval} {
		t.Run(fmt.Sprint(dead), func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				const lease = 20 * time.Second
				q.acquire("a", lease)
				die := q.addTickets(dead)
				granted := q.enqueue(q.locker())
				time.Sleep(lease - time.Second - time.Millisecond)
				die()
				require.LessOrEqual(t, fakeredis.Elapsed(func() { <-granted }), limit)
			})
		})
	}
}

// Another library deletes its keys, and wakes nobody. Behind a frozen waiter, the
// last check of a wait must leave time for the grace.
func TestQuorumWaitersNoticeSilentRelease(t *testing.T) {
	t.Parallel()
	t.Run("first", func(t *testing.T) { noticeSilentRelease(t, 0, 5*time.Second) })
	t.Run("behind a frozen waiter", func(t *testing.T) { noticeSilentRelease(t, 1, 10*time.Second) })
}

func noticeSilentRelease(t *testing.T, frozen int, limit time.Duration) {
	for held := 100 * time.Millisecond; held < limit-limit/10; held += 430 * time.Millisecond {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			for _, r := range q.nodes {
				r.TakeOver("lock:a")
			}
			q.addTickets(frozen)
			waiter := waitFor(t.Context(), q.locker(), "a", time.Minute, redislock.WithWait(limit))
			time.Sleep(held)
			for _, r := range q.nodes {
				r.Del("lock:a")
			}
			released := time.Now()
			got := <-waiter
			require.NoError(t, got.err, "held for %s", held)
			require.LessOrEqual(t, got.at.Sub(released), held+time.Duration(frozen)*turnGrace+10*time.Millisecond)
		})
	}
}

// The first two refusals report very different leases.
func TestQuorumWaiterTimesItsCheckByAllNodes(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.nodes[0].TakeOver("lock:a")
		q.acquire("a", 8*time.Second)
		q.nodes[2].SetRTT(time.Millisecond)
		require.InDelta(t, 8*time.Second, fakeredis.Elapsed(func() { <-q.enqueue(q.locker()) }), float64(20*time.Millisecond))
	})
}

func TestQuorumPausesForPollingClients(t *testing.T) {
	t.Parallel()
	for name, processes := range map[string]int{"local waiters": 1, "remote waiters": 2} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				var log turnLog
				lockers := slices.Repeat(q.lockers(processes), 2/processes)
				log.loop(canceledAfter(t, 10*time.Second), t, lockers, 100*time.Millisecond, time.Second)
				pauses := slices.DeleteFunc(log.idle, func(d time.Duration) bool { return d < 30*time.Millisecond })
				require.InDelta(t, 4.5, len(pauses), 0.5, "%v", pauses)
				require.Less(t, slices.Max(pauses), 50*time.Millisecond, "%v", pauses)
			})
		})
	}
}

func TestQuorumShutdownLeavesNoLock(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	inDegradedQuorum(t, 2, func(t *testing.T, q *fakeQuorum, lockers []*redislock.Locker) {
		for i := range 12 {
			ctx := canceledAfter(t, time.Duration(60+i)*time.Millisecond)
			new(turnLog).loop(ctx, t, slices.Repeat(lockers, 4), 2*time.Millisecond, 0)
			q.requireFree("a")
		}
	})
}

func TestQuorumKeepsServingUnderOverload(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const duration, warmUp, interval = 2500 * time.Millisecond, 700 * time.Millisecond, 3 * time.Millisecond
	sections := func(t *testing.T, processes int, timeout time.Duration) float64 {
		var done atomic.Int64
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			lockers, began, ctx := q.lockers(processes), time.Now(), canceledAfter(t, duration)
			q.addJitter()
			var wg sync.WaitGroup
			for i := 0; ctx.Err() == nil; i++ {
				wg.Go(func() {
					ctx, cancel := sibling.WithTimeout(ctx, timeout)
					defer cancel()
					_ = lockers[i%processes].WithLock(ctx, "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
						if retry.Sleep(ctx, 8*time.Millisecond) && time.Since(began) > warmUp {
							done.Add(1)
						}
						return nil
					})
				})
				time.Sleep(interval)
			}
			wg.Wait()
			require.Empty(t, q.nodes[0].Logged(""))
		})
		return float64(done.Load())
	}
	for _, processes := range []int{1, 8} {
		t.Run(fmt.Sprint(processes), func(t *testing.T) {
			patient, hurried := sections(t, processes, time.Hour), sections(t, processes, 200*time.Millisecond)
			t.Logf("%v sections with deadlines, %v without", hurried, patient)
			require.Greater(t, hurried, 0.9*patient)
		})
	}
}

// Every node wakes the next waiter, which may hold the lock by the time the
// slowest one does.
func TestQuorumLateWakeupCausesNoRenewal(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		w := &eventRecorder{}
		holder := q.acquire("a", time.Minute)
		waiter := waitFor(t.Context(), q.locker(w.option()), "a", time.Minute, redislock.WithWatchdog())
		time.Sleep(20 * time.Millisecond)
		slow := q.nodes[2].Net
		slow.Hold(true, memnet.ToClient)
		require.NoError(t, holder.Release(t.Context()))
		got := <-waiter
		require.NoError(t, got.err)
		slow.Unstall()
		time.Sleep(time.Second)
		require.Equal(t, []redislock.EventKind{redislock.EventAcquired}, w.kinds())
		require.NoError(t, got.lock.Release(t.Context()))
	})
}
