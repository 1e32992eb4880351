package redislock

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/wrapped"
	"github.com/redislock/redislock/internal/transport"
)

// These tests check that a Locker leaves its transport idle after batches,
// cancellations and panics.

// engineOf returns the transport of a Locker on one Redis.
func engineOf(lk *Locker) transport.Engine { return lk.backend.(*backend.Single).Conn().Engine }

// requireIdle fails if lk has a request queued or in flight.
func requireIdle(t *testing.T, lk *Locker) {
	t.Helper()
	synctest.Wait()
	trips, waiting := engineOf(lk).(interface{ InFlight() (trips, waiting int) }).InFlight()
	require.Zero(t, trips, "round trips")
	require.Zero(t, waiting, "requests")
}

// saturate uses all of lk's round-trip slots for one RTT, so that the next
// requests are batched.
func (r *fakeRedis) saturate(lk *Locker) {
	for i := range transport.Trips {
		go func() {
			_, err := lk.TryAcquire(r.T.Context(), fmt.Sprint("occupied", i), time.Minute)
			assert.NoError(r.T, err)
		}()
	}
	synctest.Wait()
}

func TestSingleRequestIsSentImmediately(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.WarmUpWithLatency()
		h := r.RecordTrips()
		start := time.Now()
		lock, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, lock.Release(context.Background()))
		require.LessOrEqual(t, time.Since(start), 3*fakeredis.RTT, "a handshake and two round trips")
		require.Equal(t, []int{1, 1}, h.Sizes()[len(h.Sizes())-2:])
		requireIdle(t, lk)
	})
}

func TestConcurrentRequestsAreBatched(t *testing.T) {
	for name, ctx := range map[string]func(t *testing.T) context.Context{
		"cancelable context": (*testing.T).Context,
		"background context": func(*testing.T) context.Context { return context.Background() },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				r.WarmUpWithLatency()
				h := r.RecordTrips()
				start := time.Now()
				expected := []int{1, 1}
				for range transport.BurstTrips - transport.Trips {
					expected = append(expected, transport.BurstSize)
				}
				expected = append(expected, transport.BatchSize, transport.BurstSize-1)
				n := 0
				for _, size := range expected {
					n += size
				}
				fakeredis.Concurrently(n, func(i int) {
					_, err := lk.TryAcquire(ctx(t), fmt.Sprint(i), time.Minute)
					assert.NoError(t, err)
				})
				require.ElementsMatch(t, expected, h.Sizes())
				require.Equal(t, 2*fakeredis.RTT, time.Since(start))
				requireIdle(t, lk)
			})
		})
	}
}

func TestStuckRoundTripDoesNotBlockOthers(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.Net.Fail(opAcquire, memnet.LoseReply, transport.Trips)
		for i := range transport.Trips {
			go func() { _, _ = lk.TryAcquire(t.Context(), fmt.Sprint("stuck", i), time.Hour) }()
		}
		synctest.Wait()
		for round := range 5 {
			start := time.Now()
			fakeredis.Concurrently(10, func(i int) {
				_, err := lk.TryAcquire(t.Context(), fmt.Sprint(round, i), time.Minute)
				assert.NoError(t, err)
			})
			require.LessOrEqual(t, time.Since(start), transport.OverdueAfter)
			require.True(t, round == 0 || time.Since(start) == 0, "overdue round trips must not count toward the limit")
		}
		time.Sleep(time.Minute)
		requireIdle(t, lk)
		require.Len(t, r.Keys(), 5*10+2*transport.Trips, "only the fences and the retried locks should remain")
	})
}

func TestCanceledRequestIsNotSent(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.WarmUpWithLatency()
		r.saturate(lk)
		ctx, cancel := context.WithTimeout(t.Context(), fakeredis.RTT/10)
		defer cancel()
		_, err := lk.TryAcquire(ctx, "a", time.Minute)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(time.Minute - fakeredis.RTT)
		require.False(t, r.Exists("lock:a"))
		require.False(t, r.Exists("{lock:a}:fence"), "the request must not run")
		requireIdle(t, lk)
	})
}

func TestHookPanicLeavesNothingInFlight(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		h := r.RecordTrips()
		h.Panic.Store(true)
		for range 2 * transport.Trips {
			_, err := lk.TryAcquire(context.Background(), "a", time.Minute)
			require.ErrorContains(t, err, "panicked: hook")
		}
		h.Panic.Store(false) // cleanup may be running
		_, err := lk.TryAcquire(context.Background(), "a", time.Minute)
		require.NoError(t, err)
		requireIdle(t, lk)
	})
}

// requireHookFault checks that err reports only the hook's failure, and that
// the given number of log lines do too.
func (r *fakeRedis) requireHookFault(err error, text string, lines int) {
	r.T.Helper()
	require.ErrorContains(r.T, err, text)
	require.NotErrorIs(r.T, err, redis.ErrClosed)
	require.NotErrorIs(r.T, err, ErrNotAcquired)
	require.Len(r.T, r.Logged(text), lines)
}

func TestHookPanicFailsOneCall(t *testing.T) {
	for what, m := range fakeredis.HookFaults {
		for when, after := range map[string]bool{"before": false, "after": true} {
			t.Run(what+" "+when+" the request is executed", func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					client, hook := r.ConnectWithFaultHook()
					lk := r.lockerOn(client)
					ctx := t.Context()
					for op, acquire := range map[string]func() (*Lock, error){
						"TryAcquire": func() (*Lock, error) { return lk.TryAcquire(ctx, "a", time.Minute) },
						"Acquire":    func() (*Lock, error) { return lk.Acquire(ctx, "a", time.Minute) },
					} {
						before := len(r.Logged(fakeredis.HookFaultMessage))
						hook.Next(opAcquire, 1, m.Do, after)
						_, err := acquire()
						r.requireHookFault(err, m.Text, before+1)
						requireFailure(t, err, opAcquire, "lock:a")
						time.Sleep(time.Second)
						synctest.Wait()
						require.False(t, r.Exists("lock:a"), "%s should be cleaned up", op)
						lock, err := acquire()
						require.NoError(t, err, op)

						hook.Next(opExtend, 1, m.Do, after)
						r.requireHookFault(lock.Extend(ctx, time.Minute), m.Text, before+2)
						require.NoError(t, lock.Err())
						require.NoError(t, lock.Extend(ctx, time.Minute))

						hook.Next(opRelease, 1, m.Do, after)
						r.requireHookFault(lock.Release(ctx), m.Text, before+3)
						require.NoError(t, lock.Release(ctx), "a retry should succeed")
					}
					hook.Next(opInspect, 1, m.Do, after)
					_, err := lk.Inspect(ctx, "a")
					require.ErrorContains(t, err, m.Text)
					require.Contains(t, r.Logged(fakeredis.HookFaultMessage)[0], "FaultHook", "the log should include the stack")
					requireIdle(t, lk)
					fakeredis.RequireNoGoroutines(t)
				})
			})
		}
	}
}

// Every request in the batch fails, whatever its context, and no other does.
func TestHookPanicFailsItsBatch(t *testing.T) {
	for what, m := range fakeredis.HookFaults {
		for when, after := range map[string]bool{"before": false, "after": true} {
			t.Run(what+" "+when+" the batch is executed", func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					client, hook := r.ConnectWithFaultHook()
					hook.Batch = true
					lk := r.lockerOn(client)
					r.AddLatency()
					const n = transport.BurstSize - 1 // few enough to be held for one batch
					var all sync.WaitGroup
					for i := range transport.Trips {
						all.Go(func() {
							_, err := lk.TryAcquire(t.Context(), fmt.Sprint("first", i), time.Minute)
							assert.NoError(t, err)
						})
					}
					synctest.Wait()
					hook.Next(opAcquire, 1, m.Do, after)
					for i := range n {
						all.Go(func() {
							ctx := t.Context()
							if i%2 == 0 {
								ctx = context.Background()
							}
							_, err := lk.TryAcquire(ctx, fmt.Sprint(i), time.Minute)
							assert.ErrorContains(t, err, m.Text)
						})
					}
					all.Wait()
					require.Len(t, r.Logged(fakeredis.HookFaultMessage), 1)
					fakeredis.Concurrently(n, func(i int) {
						_, err := lk.TryAcquire(context.Background(), fmt.Sprint("later", i), time.Minute)
						assert.NoError(t, err)
					})
					time.Sleep(time.Second)
					requireIdle(t, lk)
					for i := range n {
						require.False(t, r.Exists(fmt.Sprint("lock:", i)), "the acquisition should be cleaned up")
					}
				})
			})
		}
	}
}

// With a context that cannot end, the hook runs in the caller's goroutine.
func TestHookPanicInCallersGoroutineIsAnError(t *testing.T) {
	for when, after := range map[string]bool{"before": false, "after": true} {
		t.Run(when+" the request is executed", func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				ctx, fault := context.Background(), func() { panic("oh no") }
				for op, acquire := range map[string]func(*Locker) (*Lock, error){
					"TryAcquire": func(lk *Locker) (*Lock, error) { return lk.TryAcquire(ctx, "a", time.Minute, WithWatchdog()) },
					"Acquire":    func(lk *Locker) (*Lock, error) { return lk.Acquire(ctx, "a", time.Minute, WithWatchdog()) },
				} {
					client, hook := r.ConnectWithFaultHook()
					lk := r.lockerOn(client)
					hook.Next(opAcquire, 1, fault, after)
					_, err := acquire(lk)
					require.ErrorContains(t, err, "oh no", op)
					synctest.Wait()
					require.False(t, r.Exists("lock:a"), op)
					lock, err := acquire(lk)
					require.NoError(t, err, op)
					hook.Next(opExtend, 1, fault, after)
					require.ErrorContains(t, lock.Extend(ctx, 30*time.Second), "oh no", op)
					time.Sleep(2 * time.Minute)
					require.NoError(t, lock.Err(), "the watchdog must allow for the shorter TTL")

					next := make(chan error, 1)
					go func() {
						got, err := lk.Acquire(t.Context(), "a", time.Minute)
						if err == nil {
							err = got.Release(t.Context())
						}
						next <- err
					}()
					synctest.Wait()
					hook.Next(opRelease, 1, fault, after)
					require.ErrorContains(t, lock.Release(ctx), "oh no", op)
					require.NoError(t, lock.Release(ctx))
					require.Less(t, fakeredis.Elapsed(func() { require.NoError(t, <-next, "the waiter should get the lock") }), time.Second)
					time.Sleep(time.Second) // one of the waiter's attempts may have run late
					require.False(t, r.Exists("lock:a"))
					requireIdle(t, lk)
				}
				require.Len(t, r.Logged(fakeredis.HookFaultMessage), 6)
			})
		})
	}
}

// go-redis holds a mutex while it redials a subscription, and a panic leaves
// that mutex locked.
func TestSubscriptionIsReplacedAfterDialPanic(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		var broken atomic.Bool
		client := r.Connect()
		client.AddHook(dialPanicHook{broken: &broken})
		holder := r.acquire("a", time.Hour)
		lk := r.lockerOn(client)
		outcome := make(chan error, 1)
		go func() {
			lock, err := lk.Acquire(t.Context(), "a", time.Minute)
			if err == nil {
				err = lock.Release(t.Context())
			}
			outcome <- err
		}()
		synctest.Wait()
		broken.Store(true)
		r.Net.Cut()
		synctest.Wait()
		require.Len(t, r.Logged("the dialer is broken"), 1)
		broken.Store(false)

		time.Sleep(time.Minute)
		require.NoError(t, holder.Release(t.Context()))
		require.Zero(t, fakeredis.Elapsed(func() { require.NoError(t, <-outcome) }), "a new subscription should deliver the grant")
		requireIdle(t, lk)
	})
}

type dialPanicHook struct {
	fakeredis.NopHook
	broken *atomic.Bool
}

func (h dialPanicHook) DialHook(next redis.DialHook) redis.DialHook {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if h.broken.Load() {
			panic("the dialer is broken")
		}
		return next(ctx, network, addr)
	}
}

// fieldCluster wraps a client in a named field and exposes its cluster methods.
type fieldCluster struct {
	*wrapped.Field
	transport.Topology
}

func TestWrappedClusterIsDetected(t *testing.T) {
	one, nodes, _ := fakeredis.IdleClients(t)
	require.False(t, New(one).naming.Clustered)
	require.False(t, New(wrapped.NewBeside(one, nodes)).naming.Clustered)
	universal := func(c redis.UniversalClient) wrapped.Universal {
		return wrapped.Universal{UniversalClient: c}
	}
	for name, client := range map[string]Client{
		"plain":              nodes,
		"embedded":           wrapped.Cluster{ClusterClient: nodes},
		"pointer":            &wrapped.Cluster{ClusterClient: nodes},
		"as UniversalClient": universal(nodes),
		"through a pointer":  wrapped.Pointer{Universal: &wrapped.Universal{UniversalClient: nodes}},
		"through a value":    &wrapped.Value{Universal: universal(nodes)},
		"nested wrappers":    universal(universal(&wrapped.Cluster{ClusterClient: nodes})),
		"forwarded methods":  &fieldCluster{wrapped.InField(nodes), nodes},
	} {
		lk := New(client, WithReplicas(1, time.Second))
		require.True(t, lk.naming.Clustered, name)
		require.Equal(t, "*transport.cluster", fmt.Sprintf("%T", engineOf(lk)), name)
		_, err := lk.Inspect(t.Context(), "a}b")
		require.ErrorIs(t, err, ErrInvalidName, name)
		_, err = NewQuorum([]Client{one, client})
		require.ErrorContains(t, err, "redislock: NewQuorum: client 2 is a *redis.ClusterClient", name)
		require.ErrorContains(t, err, "a quorum needs single primaries", name)
	}
}

// A hook that calls t.Fatal ends the caller's goroutine. The Locker must remain
// usable, although the lock may stay in Redis until it expires.
func TestHookGoexitInCallersGoroutineStrandsNobody(t *testing.T) {
	for _, op := range []string{opAcquire, opExtend, opRelease} {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			client, hook := r.ConnectWithFaultHook()
			lk, ctx := r.lockerOn(client), context.Background()
			hook.Next(op, 1, runtime.Goexit, true)
			go func() {
				lock, _ := lk.Acquire(ctx, "a", time.Minute)
				_ = lock.Extend(ctx, time.Minute)
				_ = lock.Release(ctx)
				assert.Fail(t, "the hook did not run", op)
			}()
			synctest.Wait()
			lock, err := lk.Acquire(t.Context(), "a", time.Minute, WithWait(2*time.Minute))
			require.NoError(t, err, op)
			require.NoError(t, lock.Release(ctx), op)
			bounded, cancel := context.WithTimeout(ctx, 5*time.Minute)
			defer cancel()
			require.NoError(t, lk.Drain(bounded), op)
			requireIdle(t, lk)
		})
	}
}
