package integration_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// expiringContexts create contexts that are done after d.
var expiringContexts = map[string]func(d time.Duration) (context.Context, context.CancelFunc){
	"deadline": func(d time.Duration) (context.Context, context.CancelFunc) {
		return context.WithTimeout(context.Background(), d)
	},
	"cancel": func(d time.Duration) (context.Context, context.CancelFunc) {
		ctx, cancel := context.WithCancel(context.Background())
		timer := time.AfterFunc(d, cancel)
		return ctx, func() { timer.Stop(); cancel() }
	},
}

var contextHandling = map[string]func(*redis.Options){
	"default client":        defaultOptions,
	"ContextTimeoutEnabled": contextTimeouts,
}

// methodsOf returns a call to each Locker and Lock method under test. Each call
// uses its own lock name, starting with prefix.
func methodsOf(t *testing.T, lk *redislock.Locker, prefix string) map[string]func(context.Context) error {
	held := func(name string) *redislock.Lock { return hold(t, lk, prefix+name, time.Minute) }
	extended, queried, released, resumed := held("Extend"), held("TTL"), held("Release"), held("Resume")
	return map[string]func(context.Context) error{
		"Acquire": func(ctx context.Context) error {
			_, err := lk.Acquire(ctx, prefix+"Acquire", time.Minute)
			return err
		},
		"TryAcquire": func(ctx context.Context) error {
			_, err := lk.TryAcquire(ctx, prefix+"TryAcquire", time.Minute)
			return err
		},
		"WithLock": func(ctx context.Context) error {
			return lk.WithLock(ctx, prefix+"WithLock", time.Minute, func(context.Context, *redislock.Lock) error {
				t.Error("fn ran without the lock")
				return nil
			})
		},
		"Resume": func(ctx context.Context) error {
			_, err := lk.Resume(ctx, resumed.Name(), resumed.Token(), time.Minute)
			return err
		},
		"Inspect": func(ctx context.Context) error { _, err := lk.Inspect(ctx, prefix); return err },
		"Extend":  func(ctx context.Context) error { return extended.Extend(ctx, time.Minute) },
		"TTL":     func(ctx context.Context) error { _, err := queried.TTL(ctx); return err },
		"Release": released.Release,
	}
}

// This test is not parallel because it checks a 50ms bound.
func TestServerCallsHonorContextWhileUnresponsive(t *testing.T) {
	r := newRig(t)
	for connection, prepare := range map[string]func(){"warm": func() {}, "cold": r.relay.Cut} {
		for ending, end := range expiringContexts {
			for handling, options := range contextHandling {
				t.Run(connection+"/"+ending+"/"+handling, func(t *testing.T) {
					methods := methodsOf(t, r.locker(t, options), t.Name())
					prepare()
					r.relay.BlackHole(true)
					var calls sync.WaitGroup
					for method, call := range methods {
						calls.Go(func() {
							ctx, cancel := end(100 * time.Millisecond)
							defer cancel()
							var err error
							assert.LessOrEqual(t, overshoot(ctx, func() { err = call(ctx) }), jitter, method)
							assert.ErrorIs(t, err, ctx.Err(), method)
							assert.NotErrorIs(t, err, redislock.ErrNotAcquired, method)
							assert.NotErrorIs(t, err, redislock.ErrNotHeld, method)
						})
					}
					calls.Wait()
					r.relay.BlackHole(false)
					r.awaitIdle(t, cleanupTimeout)
					for _, method := range []string{"Acquire", "TryAcquire", "WithLock", "Release"} {
						r.awaitFree(t, t.Name()+method, cleanupTimeout)
					}
				})
			}
		}
	}
}

// The subtests run in parallel with each other, but not with other tests.
func TestServerWaiterHonorsContextWhileUnresponsive(t *testing.T) {
	for ending, end := range expiringContexts {
		for handling, options := range contextHandling {
			t.Run(ending+"/"+handling, func(t *testing.T) {
				t.Parallel()
				r, name := newRig(t), t.Name()
				lk := r.locker(t, options)
				holder := hold(t, r.locker(t, options), name, time.Minute)
				waiting := r.nthRequest(1, r.opOn("acquire", name))
				ctx, cancel := end(200 * time.Millisecond)
				defer cancel()
				wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, name, time.Minute) })
				r.await(t, waiting, "waiting")
				r.relay.BlackHole(true)
				defer r.relay.BlackHole(false)
				var err error
				assert.LessOrEqual(t, overshoot(ctx, func() { _, err = wait(t) }), jitter)
				require.ErrorIs(t, err, ctx.Err())
				r.relay.BlackHole(false)
				require.NoError(t, holder.Release(context.Background()))
				r.awaitIdle(t, cleanupTimeout)
				assert.Empty(t, r.value(t, name))
			})
		}
	}
}

func TestServerCleanupOfInFlightAcquire(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for fault, action := range map[string]redisserver.Action{
		"request held": redisserver.Hold,
		"reply held":   redisserver.HoldReply,
	} {
		for ending, end := range expiringContexts {
			for handling, options := range contextHandling {
				for method, acquire := range acquirers {
					t.Run(fault+"/"+ending+"/"+handling+"/"+method, func(t *testing.T) {
						lk := r.locker(t, options)
						var name string
						var held *redisserver.Rule
						for timeout, sent := 100*time.Millisecond, false; !sent; timeout *= 2 { // a busy machine may not send in time
							name = t.Name() + timeout.String()
							held = r.relay.Once(r.opOn("acquire", name), action)
							ctx, cancel := end(timeout)
							defer cancel()
							err := acquire(ctx, lk, name, func(*redislock.Lock) { t.Error("callback ran without the lock") })
							require.ErrorIs(t, err, ctx.Err())
							require.NotErrorIs(t, err, redislock.ErrNotAcquired)
							sent = eventually(timeout, func() bool { return held.Count() > 0 })
							if !sent {
								require.Less(t, timeout, soon)
								held.Release()
							}
						}
						if action == redisserver.HoldReply {
							r.awaitFree(t, name, soon)
						}
						held.Release()
						executed := func() bool { return r.exists(fenceOf(name)) }
						require.Eventually(t, executed, soon, tick)
						r.awaitFree(t, name, soon)
						assert.Zero(t, r.relay.Requests(r.opOn("extend", name)), "a watchdog was started")
					})
				}
			}
		}
	}
	r.awaitIdle(t, cleanupTimeout)
	r.awaitNoLocks(t)
	assert.Empty(t, r.log.matching())
}

// The subtests run in parallel with each other, but not with other tests.
func TestServerCleanupOnSlowNetwork(t *testing.T) {
	for method, acquire := range acquirers {
		t.Run(method, func(t *testing.T) {
			t.Parallel()
			r, name := newRig(t), t.Name()
			lk := r.locker(t)
			_, err := lk.Inspect(t.Context(), "warm up")
			require.NoError(t, err)
			r.relay.Delay(300 * time.Millisecond)
			defer r.relay.Delay(0)
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			assert.LessOrEqual(t, overshoot(ctx, func() {
				err = acquire(ctx, lk, name, func(*redislock.Lock) { t.Error("callback ran without the lock") })
			}), jitter)
			require.ErrorIs(t, err, context.DeadlineExceeded)
			r.awaitFree(t, name, time.Second) // two round trips if it must dial
			r.awaitIdle(t, cleanupTimeout)
			r.awaitNoLocks(t)
		})
	}
}

// A request can sit in a proxy or kernel buffer and execute long after the
// client has given up.
func TestServerCleanupOfDelayedAcquire(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, late := range []time.Duration{130 * time.Millisecond, 400 * time.Millisecond, time.Second} {
		t.Run(fmt.Sprint(late, " late"), func(t *testing.T) {
			name := t.Name()
			lk := r.locker(t, ioTimeout(100*time.Millisecond))
			held := r.relay.Once(r.opOn("acquire", name), redisserver.Hold)
			ctx, cancel := context.WithCancel(t.Context())
			_, err := during(t, held.Hit(), func() (*redislock.Lock, error) {
				return lk.TryAcquire(ctx, name, time.Minute)
			}, cancel)
			require.ErrorIs(t, err, context.Canceled)
			time.Sleep(late) // the injected delay
			held.Release()
			require.Eventually(t, func() bool { return r.exists(fenceOf(name)) }, soon, tick, "the delayed request never executed")
			r.awaitFree(t, name, cleanupTimeout)
		})
	}
	r.awaitIdle(t, cleanupTimeout)
}

// While the server is paused, requests pile up on several connections and later
// execute in arbitrary order.
func TestServerCleanupAfterPause(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for name, options := range map[string]func(*redis.Options){"default": defaultOptions, "short timeouts": ioTimeout(100 * time.Millisecond)} {
		t.Run(name, func(t *testing.T) {
			lk := r.locker(t, options)
			_, err := lk.Inspect(t.Context(), "warm up")
			require.NoError(t, err)
			r.server.Pause()
			var calls sync.WaitGroup
			for i := range 20 {
				calls.Go(func() {
					ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
					defer cancel()
					_, err := lk.TryAcquire(ctx, fmt.Sprint(name, i), time.Minute)
					assert.ErrorIs(t, err, context.DeadlineExceeded)
				})
			}
			calls.Wait()
			time.Sleep(300 * time.Millisecond) // longer than the short client timeout
			r.server.Resume()
			r.awaitIdle(t, cleanupTimeout)
			for i := range 20 {
				r.awaitFree(t, fmt.Sprint(name, i), cleanupTimeout)
			}
		})
	}
}

var errCallback = errors.New("fn failed")

// A withLockFunc is WithLock with its name and TTL already bound.
type withLockFunc = func(context.Context, func(context.Context, *redislock.Lock) error) error

// earlyExits are the ways in which a WithLock callback can exit early.
var earlyExits = map[string]func(ctx context.Context, cancel context.CancelFunc, with withLockFunc) error{
	"fn fails": func(ctx context.Context, _ context.CancelFunc, with withLockFunc) error {
		return with(ctx, func(context.Context, *redislock.Lock) error { return errCallback })
	},
	"ctx is canceled": func(ctx context.Context, cancel context.CancelFunc, with withLockFunc) error {
		return with(ctx, func(held context.Context, _ *redislock.Lock) error {
			cancel()
			<-held.Done()
			return held.Err()
		})
	},
	"fn panics": func(ctx context.Context, _ context.CancelFunc, with withLockFunc) (err error) {
		defer func() { err, _ = recover().(error) }()
		return with(ctx, func(context.Context, *redislock.Lock) error { panic(errCallback) })
	},
	"fn calls Goexit": func(ctx context.Context, _ context.CancelFunc, with withLockFunc) error {
		done := make(chan struct{})
		go func() {
			defer close(done)
			_ = with(ctx, func(context.Context, *redislock.Lock) error { runtime.Goexit(); return nil })
		}()
		<-done
		return errCallback
	},
}

func TestServerWithLockReleasesOnEveryExit(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for exit, run := range earlyExits {
		for handling, options := range contextHandling {
			t.Run(exit+"/"+handling, func(t *testing.T) {
				name := t.Name()
				lk := r.locker(t, options)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				err := run(ctx, cancel, func(ctx context.Context, fn func(context.Context, *redislock.Lock) error) error {
					return lk.WithLock(ctx, name, time.Minute, fn)
				})
				require.Error(t, err)
				assert.NotErrorIs(t, err, redislock.ErrLost)
				assert.NotErrorIs(t, err, redislock.ErrNotHeld)
				assert.Empty(t, r.value(t, name), "still held after WithLock returned")
			})
		}
	}
	r.awaitIdle(t, soon)
}

func TestServerWithLockReleasesInBackground(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	r := newRig(t)
	for exit, run := range earlyExits {
		if exit == "fn fails" {
			continue // WithLock waits for this release
		}
		for handling, options := range contextHandling {
			t.Run(exit+"/"+handling, func(t *testing.T) {
				name := t.Name()
				lk := r.locker(t, options)
				ctx, cancel := context.WithCancel(t.Context())
				defer cancel()
				var left time.Time
				err := run(ctx, cancel, func(ctx context.Context, fn func(context.Context, *redislock.Lock) error) error {
					return lk.WithLock(ctx, name, time.Minute, func(ctx context.Context, lock *redislock.Lock) error {
						r.relay.BlackHole(true)
						left = time.Now()
						return fn(ctx, lock)
					})
				})
				assert.LessOrEqual(t, redisserver.Since(left), time.Second)
				require.Error(t, err)
				r.relay.BlackHole(false)
				r.awaitFree(t, name, soon)
				r.awaitIdle(t, 2*soon)
			})
		}
	}
}

// The caller cannot retry the release after WithLock returns, so it must
// continue in the background.
func TestServerWithLockReleasesAfterOutage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for exit, run := range earlyExits {
		t.Run(exit, func(t *testing.T) {
			name, lk := t.Name(), r.locker(t)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			err := run(ctx, cancel, func(ctx context.Context, fn func(context.Context, *redislock.Lock) error) error {
				return lk.WithLock(ctx, name, time.Minute, func(ctx context.Context, lock *redislock.Lock) error {
					r.disconnect()
					return fn(ctx, lock)
				})
			})
			require.Error(t, err)
			time.Sleep(300 * time.Millisecond) // the outage
			r.reconnect()
			r.awaitFree(t, name, 2*time.Second)
		})
	}
	r.awaitIdle(t, cleanupTimeout)
}

func TestServerReleaseWithCanceledContext(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for handling, options := range contextHandling {
		t.Run(handling, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			lk := r.locker(t, options)

			lock := hold(t, lk, "healthy", time.Minute, redislock.WithWatchdog())
			_ = lock.Release(ctx)
			r.awaitFree(t, "healthy", soon)

			lock = hold(t, lk, "silent", time.Minute, redislock.WithWatchdog())
			r.relay.BlackHole(true)
			var err error
			took := activeTime(func() { err = lock.Release(ctx) })
			r.relay.BlackHole(false)
			assert.LessOrEqual(t, took, time.Second)
			require.ErrorIs(t, err, context.Canceled)
			r.awaitFree(t, "silent", soon)
			r.awaitIdle(t, 2*soon)
		})
	}
}

// However cancellation races with the grant, the error is nil if and only if
// the caller holds the lock.
func TestServerCancelRacingGrantLeavesNoOrphan(t *testing.T) {
	t.Parallel()
	const workers, rounds = 4, 500
	r := newRig(t)
	for handling, options := range contextHandling {
		t.Run(handling, func(t *testing.T) {
			lk := r.lockerWith(r.server.Client(t, options))
			var granted atomic.Int64
			var wg sync.WaitGroup
			for w := range workers {
				wg.Go(func() {
					window := 500 * time.Microsecond // adapts so that each side wins half the races
					for round := range rounds {
						name := fmt.Sprintf("%s-%d-%d", handling, w, round)
						ctx, cancel := context.WithCancel(context.Background())
						timer := time.AfterFunc(rand.N(window), cancel)
						err := raceAcquire(ctx, t, r, lk, name, round)
						timer.Stop()
						cancel()
						if err == nil {
							granted.Add(1)
							window = max(window*19/20, 20*time.Microsecond)
							continue
						}
						window = window * 20 / 19
						assert.ErrorIs(t, err, context.Canceled)
						assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
					}
				})
			}
			wg.Wait()
			t.Logf("%d of %d granted", granted.Load(), workers*rounds)
			assert.Greater(t, granted.Load(), int64(workers*rounds/5), "one side won too many races")
			assert.Less(t, granted.Load(), int64(workers*rounds*4/5), "one side won too many races")
			r.awaitIdle(t, cleanupTimeout)
			r.awaitNoLocks(t)
		})
	}
}

// Many calls are canceled at once, as in a server shutdown, while Redis is
// healthy and the pool is small.
func TestServerCleanupAfterMassCancellation(t *testing.T) {
	t.Parallel()
	const calls = 2000
	r := newRig(t)
	for handling, options := range contextHandling {
		t.Run(handling, func(t *testing.T) {
			lk := r.lockerWith(r.server.Client(t, options))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var wg sync.WaitGroup
			for i := range calls {
				wg.Go(func() {
					lock, err := lk.TryAcquire(ctx, fmt.Sprint(handling, i), time.Minute)
					cancel() // as soon as any call returns
					if err != nil {
						assert.ErrorIs(t, err, context.Canceled)
						return
					}
					assert.NoError(t, lock.Release(context.Background()))
				})
			}
			wg.Wait()
			r.awaitIdle(t, cleanupTimeout)
			r.awaitNoLocks(t)
		})
	}
}

// raceAcquire acquires and releases a lock while ctx may be canceled. The round
// selects WithLock, Acquire or TryAcquire.
func raceAcquire(ctx context.Context, t *testing.T, r *rig, lk *redislock.Locker, name string, round int) error {
	use := func(lock *redislock.Lock) {
		assert.Equal(t, lock.Token(), r.value(t, name), "used without the lock")
	}
	if round%3 == 0 {
		ran := false
		err := lk.WithLock(ctx, name, time.Minute, func(_ context.Context, lock *redislock.Lock) error {
			ran = true
			use(lock)
			return nil
		})
		if ran {
			return nil // the release may have reported the cancellation
		}
		return err
	}
	acquire := lk.TryAcquire
	if round%3 == 1 {
		acquire = lk.Acquire
	}
	lock, err := acquire(ctx, name, time.Minute)
	if err != nil {
		return err
	}
	use(lock)
	assert.NoError(t, lock.Release(context.Background()))
	return nil
}
