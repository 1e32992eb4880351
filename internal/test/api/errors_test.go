package api

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
	"github.com/redislock/redislock/internal/transport"
)

func TestEveryErrorNamesOperationKeyAndOneCause(t *testing.T) {
	type path struct {
		op     string
		causes []error
		do     func(t *testing.T, r *fakeRedis) error
	}
	tryAcquire := func(t *testing.T, r *fakeRedis, opts ...redislock.AcquireOption) error {
		_, err := r.locker().TryAcquire(t.Context(), "a", time.Minute, opts...)
		return err
	}
	ended := func(t *testing.T) context.Context {
		ctx, cancel := sibling.WithCancel(t.Context())
		cancel()
		return ctx
	}
	expired := func(r *fakeRedis) *redislock.Lock {
		lock := r.acquire("a", time.Second)
		time.Sleep(2 * time.Second)
		return lock
	}
	released := func(t *testing.T, r *fakeRedis) *redislock.Lock {
		lock := r.acquire("a", time.Minute)
		require.NoError(t, lock.Release(t.Context()))
		return lock
	}
	detached := func(r *fakeRedis) *redislock.Lock {
		lock := r.acquire("a", time.Minute)
		lock.Detach()
		return lock
	}
	for name, p := range map[string]path{
		"acquire: held": {opAcquire, []error{redislock.ErrNotAcquired}, func(t *testing.T, r *fakeRedis) error {
			r.TakeOver("lock:a")
			return tryAcquire(t, r)
		}},
		"acquire: held until ctx ended": {opAcquire, []error{redislock.ErrNotAcquired, context.DeadlineExceeded}, func(t *testing.T, r *fakeRedis) error {
			r.TakeOver("lock:a")
			ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := r.locker().Acquire(ctx, "a", time.Minute)
			return err
		}},
		"acquire: TTL": {opAcquire, []error{redislock.ErrInvalidTTL}, func(t *testing.T, r *fakeRedis) error {
			_, err := r.locker().Acquire(t.Context(), "a", 0)
			return err
		}},
		"acquire: maximum hold": {opAcquire, []error{redislock.ErrInvalidTTL}, func(t *testing.T, r *fakeRedis) error {
			return tryAcquire(t, r, redislock.WithMaxHold(0))
		}},
		"acquire: minimum hold": {opAcquire, []error{redislock.ErrInvalidTTL}, func(t *testing.T, r *fakeRedis) error {
			return tryAcquire(t, r, redislock.WithMinHold(-1))
		}},
		"acquire: metadata": {opAcquire, []error{redislock.ErrInvalidMetadata}, func(t *testing.T, r *fakeRedis) error {
			return tryAcquire(t, r, redislock.WithMetadata(strings.Repeat("x", redislock.MaxMetadata+1)))
		}},
		"acquire: ctx ended": {opAcquire, []error{context.Canceled}, func(t *testing.T, r *fakeRedis) error {
			_, err := r.locker().Acquire(ended(t), "a", time.Minute)
			return err
		}},
		"acquire: refused": {opAcquire, nil, func(t *testing.T, r *fakeRedis) error {
			r.Net.Down()
			return tryAcquire(t, r)
		}},
		"acquire: server error": {opAcquire, nil, func(t *testing.T, r *fakeRedis) error {
			r.FailOnce(opAcquire, "NOPERM no")
			return tryAcquire(t, r)
		}},
		"acquire: client closed": {opAcquire, []error{redis.ErrClosed}, func(t *testing.T, r *fakeRedis) error {
			r.Client.Close()
			return tryAcquire(t, r)
		}},
		"resume: not ours": {opResume, []error{redislock.ErrNotHeld}, func(t *testing.T, r *fakeRedis) error {
			_, err := r.locker().Resume(t.Context(), "a", "token", time.Minute)
			return err
		}},
		"resume: TTL": {opResume, []error{redislock.ErrInvalidTTL}, func(t *testing.T, r *fakeRedis) error {
			_, err := r.locker().Resume(t.Context(), "a", "token", time.Millisecond)
			return err
		}},
		"resume: ctx ended": {opResume, []error{context.Canceled}, func(t *testing.T, r *fakeRedis) error {
			_, err := r.locker().Resume(ended(t), "a", "token", time.Minute)
			return err
		}},
		"resume: refused": {opResume, nil, func(t *testing.T, r *fakeRedis) error {
			r.Net.Down()
			_, err := r.locker().Resume(t.Context(), "a", "token", time.Minute)
			return err
		}},
		"inspect: refused": {opInspect, nil, func(t *testing.T, r *fakeRedis) error {
			r.Net.Down()
			_, err := r.locker().Inspect(t.Context(), "a")
			return err
		}},
		"inspect: ctx ended": {opInspect, []error{context.Canceled}, func(t *testing.T, r *fakeRedis) error {
			_, err := r.locker().Inspect(ended(t), "a")
			return err
		}},
		"extend: expired": {opExtend, []error{redislock.ErrNotHeld}, func(t *testing.T, r *fakeRedis) error {
			return expired(r).Extend(t.Context(), time.Minute)
		}},
		"extend: released": {opExtend, []error{redislock.ErrReleased}, func(t *testing.T, r *fakeRedis) error {
			return released(t, r).Extend(t.Context(), time.Minute)
		}},
		"extend: TTL": {opExtend, []error{redislock.ErrInvalidTTL}, func(t *testing.T, r *fakeRedis) error {
			return r.acquire("a", time.Minute).Extend(t.Context(), 0)
		}},
		"extend: ctx ended": {opExtend, []error{context.Canceled}, func(t *testing.T, r *fakeRedis) error {
			return r.acquire("a", time.Minute).Extend(ended(t), time.Minute)
		}},
		"extend: refused": {opExtend, nil, func(t *testing.T, r *fakeRedis) error {
			lock := r.acquire("a", time.Minute)
			r.Net.Down()
			return lock.Extend(t.Context(), time.Minute)
		}},
		"ttl: expired": {opTTL, []error{redislock.ErrNotHeld}, func(t *testing.T, r *fakeRedis) error {
			_, err := expired(r).TTL(t.Context())
			return err
		}},
		"ttl: released": {opTTL, []error{redislock.ErrReleased}, func(t *testing.T, r *fakeRedis) error {
			_, err := released(t, r).TTL(t.Context())
			return err
		}},
		"ttl: refused": {opTTL, nil, func(t *testing.T, r *fakeRedis) error {
			lock := r.acquire("a", time.Minute)
			r.Net.Down()
			_, err := lock.TTL(t.Context())
			return err
		}},
		"release: expired": {opRelease, []error{redislock.ErrNotHeld}, func(t *testing.T, r *fakeRedis) error {
			return expired(r).Release(t.Context())
		}},
		"release: released": {opRelease, []error{redislock.ErrReleased}, func(t *testing.T, r *fakeRedis) error {
			return released(t, r).Release(t.Context())
		}},
		"release: refused": {opRelease, nil, func(t *testing.T, r *fakeRedis) error {
			lock := r.acquire("a", time.Minute)
			r.Net.Down()
			return lock.Release(t.Context())
		}},
		"release: server error": {opRelease, nil, func(t *testing.T, r *fakeRedis) error {
			lock := r.acquire("a", time.Minute)
			r.FailOnce(opRelease, "NOPERM no")
			return lock.Release(t.Context())
		}},
		"extend: detached": {opExtend, []error{redislock.ErrDetached}, func(t *testing.T, r *fakeRedis) error {
			return detached(r).Extend(t.Context(), time.Minute)
		}},
		"ttl: detached": {opTTL, []error{redislock.ErrDetached}, func(t *testing.T, r *fakeRedis) error {
			_, err := detached(r).TTL(t.Context())
			return err
		}},
		"release: detached": {opRelease, []error{redislock.ErrDetached}, func(t *testing.T, r *fakeRedis) error {
			return detached(r).Release(t.Context())
		}},
		"hold: detached": {opHold, []error{redislock.ErrDetached}, func(t *testing.T, r *fakeRedis) error { return detached(r).Err() }},
		"hold: expired":  {opHold, []error{redislock.ErrLost}, func(t *testing.T, r *fakeRedis) error { return expired(r).Err() }},
		"hold: released": {opHold, []error{redislock.ErrReleased}, func(t *testing.T, r *fakeRedis) error {
			return released(t, r).Err()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				err := p.do(t, r)
				requireFailure(t, err, p.op, "lock:a", p.causes...)
				if len(p.causes) == 0 {
					fakeredis.RequireNotContextError(t, err)
				}
			})
		})
	}
}

func TestEmptyNameIsRejectedWithoutTraffic(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.RequireNoCommands(func() {
			for _, acquire := range acquirers {
				_, err := acquire(lk, t.Context(), "", time.Minute)
				requireFailure(t, err, opAcquire, "lock:", redislock.ErrInvalidName)
			}
			_, err := lk.Resume(t.Context(), "", "token", time.Minute)
			requireFailure(t, err, opResume, "lock:", redislock.ErrInvalidName)
			_, err = lk.Inspect(t.Context(), "")
			requireFailure(t, err, opInspect, "lock:", redislock.ErrInvalidName)
		})
	})
}

func TestErrorTextIsOneShortLine(t *testing.T) {
	for _, key := range []string{strings.Repeat("x", 1<<20), "line\nbreak", "\x00\xff"} {
		text := (&redislock.Error{Op: opAcquire, Key: key, Err: errWork}).Error()
		require.Less(t, len(text), 300)
		require.NotContains(t, text, "\n")
	}
}

func TestRequestTimeoutIsNotContextError(t *testing.T) {
	for name, limits := range map[string]func(*redis.Options){
		"go-redis waits longer": func(*redis.Options) {},
		"go-redis gives up":     func(o *redis.Options) { o.ReadTimeout = 300 * time.Millisecond },
		"go-redis obeys ctx":    func(o *redis.Options) { o.ContextTimeoutEnabled = true },
	} {
		for call, do := range calls {
			if call == "Acquire" || call == "WithLock" {
				continue // same as TryAcquire until they wait
			}
			t.Run(name+"/"+call, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					lk := r.lockerOn(r.Connect(limits))
					lock, err := lk.TryAcquire(t.Context(), "held", time.Hour)
					require.NoError(t, err)
					r.Net.Stall()
					ctx, cancel := sibling.WithTimeout(t.Context(), time.Hour)
					defer cancel()
					err = do(ctx, lk, lock)
					fakeredis.RequireNotContextError(t, err)
					var timeout net.Error
					var own interface{ Timeout() bool }
					require.True(t, errors.As(err, &timeout) || errors.As(err, &own), err)
					r.Net.Unstall()
					fakeredis.RequireNoGoroutines(t)
				})
			})
		}
	}
}

// A dial timeout from package net matches context.DeadlineExceeded. It must not
// be mistaken for the caller's deadline.
func TestDialTimeoutIsNotContextError(t *testing.T) {
	for name, call := range calls {
		for kind, newContext := range map[string]func() (context.Context, context.CancelFunc){
			"no deadline": func() (context.Context, context.CancelFunc) { return context.Background(), func() {} },
			"long": func() (context.Context, context.CancelFunc) {
				return sibling.WithTimeout(context.Background(), time.Hour)
			},
		} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					silent := false
					lk := r.lockerOn(r.Connect(func(o *redis.Options) {
						dial := o.Dialer
						o.ConnMaxIdleTime = time.Second
						o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
							if !silent {
								return dial(ctx, network, addr)
							}
							<-ctx.Done()
							return nil, &net.OpError{Op: "dial", Net: network, Err: ctx.Err()}
						}
					}))
					lock, err := lk.TryAcquire(t.Context(), "held", time.Hour)
					require.NoError(t, err)
					time.Sleep(2 * time.Second) // let the idle connection expire
					silent = true
					ctx, cancel := newContext()
					defer cancel()
					fakeredis.RequireNotContextError(t, call(ctx, lk, lock))
					time.Sleep(time.Minute) // go-redis dials five times, for five seconds each
					fakeredis.RequireNoGoroutines(t)
				})
			})
		}
	}
}

func TestContextErrorCarriesItsCause(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errWork)
	require.ErrorIs(t, transport.ContextError(ctx), context.Canceled)
	require.ErrorIs(t, transport.ContextError(ctx), errWork)

	ctx, cancel = context.WithCancelCause(t.Context())
	cancel(nil)
	require.Equal(t, context.Canceled, transport.ContextError(ctx))
}

// clients lists the go-redis configurations that affect retries.
var clients = map[string]func(*redis.Options){
	"default":      func(*redis.Options) {},
	"no retries":   func(o *redis.Options) { o.MaxRetries = -1 },
	"ctx deadline": func(o *redis.Options) { o.ContextTimeoutEnabled = true },
}

func TestLostAcquireReplyLeavesNoOrphan(t *testing.T) {
	for client, options := range clients {
		for name, acquire := range acquirers {
			for _, kind := range []memnet.Kind{memnet.LoseReply, memnet.CutReply} {
				for _, times := range []int{1, 2, transport.MaxAttempts} {
					t.Run(fmt.Sprintf("%s/%s/%d/%d", client, name, kind, times), func(t *testing.T) {
						inBubble(t, func(t *testing.T, r *fakeRedis) {
							r.Net.Fail(opAcquire, kind, times)
							start := time.Now()
							lock, err := acquire(r.lockerOn(r.Connect(options)), t.Context(), "a", time.Minute)
							switch {
							case err != nil:
								requireFailure(t, err, opAcquire, "lock:a")
								fakeredis.RequireNotContextError(t, err)
								requireGone(t, r)
							case name == "WithLock":
								require.False(t, r.Exists("lock:a"))
							default:
								require.Equal(t, lock.Token(), r.Value("lock:a"))
								require.EqualValues(t, start.UnixMicro(), lock.Fence(), "retries should keep the first attempt's fence")
								require.Equal(t, fmt.Sprint(lock.Fence()), r.Value("{lock:a}:fence"))
								require.LessOrEqual(t, time.Until(lock.Until()), r.TTL("lock:a"))
							}
							require.Equal(t, times == transport.MaxAttempts, err != nil, "should fail only when every attempt does")
							fakeredis.RequireNoGoroutines(t)
							if err == nil {
								require.Empty(t, r.Logged(""))
							}
						})
					})
				}
			}
		}
	}
}

// An attempt is overtaken by its retry and runs after the release.
func TestLateAcquireAfterReleaseLeavesNoKey(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		arrive := r.Net.Delay(opAcquire)
		lock, err := r.locker().TryAcquire(t.Context(), "a", time.Second)
		require.NoError(t, err)
		require.NoError(t, lock.Release(t.Context()))
		require.False(t, r.Exists("lock:a"))
		arrive()
		requireGone(t, r)
	})
}

func TestLateAcquireDoesNotUndoExtend(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		arrive := r.Net.Delay(opAcquire)
		lock, err := r.locker().TryAcquire(t.Context(), "a", time.Second)
		require.NoError(t, err)
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		arrive()
		synctest.Wait()
		require.Equal(t, 2, r.Requests(opAcquire), "both were executed")
		require.Equal(t, time.Hour, r.TTL("lock:a"))
		require.NoError(t, lock.Release(t.Context()))
		fakeredis.RequireNoGoroutines(t)
		require.False(t, r.Exists("lock:a"))
	})
}

func TestRetriedAcquireSparesNewHolder(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.Net.Fail(opAcquire, memnet.CutReply, 1)
		r.FailWith(func(op string) string { // the lock changes hands before the retry
			if op == opAcquire && r.Requests(opAcquire) == 2 {
				r.TakeOver("lock:a")
			}
			return ""
		})
		_, err := r.locker().TryAcquire(t.Context(), "a", time.Minute)
		requireFailure(t, err, opAcquire, "lock:a", redislock.ErrNotAcquired)
		require.Equal(t, "other", r.Value("lock:a"))
		require.Equal(t, time.Hour, r.TTL("lock:a"))
		fakeredis.RequireNoGoroutines(t)
		require.Equal(t, "other", r.Value("lock:a"))

		// A call that waits gets a new grant, not that of its lost attempt.
		r.Del("lock:a")
		arrive := r.Net.DelayReply(opAcquire)
		defer arrive()
		waiter := waitFor(t.Context(), r.locker(), "a", time.Minute)
		synctest.Wait()
		r.Del("lock:a")
		other := r.acquire("a", time.Minute)
		got := <-waiter
		require.NoError(t, got.err)
		require.True(t, isDone(other))
		require.Greater(t, got.lock.Fence(), other.Fence())
	})
}

func TestAcquireFailsIfReplyOutlastsLease(t *testing.T) {
	for name, acquire := range acquirers {
		if name == "Acquire" || name == "TryAcquire" {
			t.Run(name, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					r.Net.SetLatency(func() time.Duration { return 60 * time.Millisecond })
					_, err := acquire(r.locker(), t.Context(), "a", 100*time.Millisecond)
					requireFailure(t, err, opAcquire, "lock:a")
					fakeredis.RequireNotContextError(t, err)
					requireGone(t, r)
				})
			})
		}
	}
}

func TestReleaseSucceedsDespiteLostReply(t *testing.T) {
	for client, options := range clients {
		for _, kind := range []memnet.Kind{memnet.LoseReply, memnet.CutReply, memnet.CutRequest} {
			t.Run(fmt.Sprintf("%s/%d", client, kind), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					lk := r.lockerOn(r.Connect(options))
					lock, err := lk.TryAcquire(t.Context(), "a", time.Minute, redislock.WithWatchdog())
					require.NoError(t, err)
					r.Net.Fail(opRelease, kind, 1)
					require.NoError(t, lock.Release(t.Context()))
					require.False(t, r.Exists("lock:a"))
					requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrReleased)
					require.Empty(t, r.Logged(""))
					fakeredis.RequireNoGoroutines(t)
				})
			})
		}
	}
}

// The loss was known before Release, so a lost reply must not hide it.
func TestLostReleaseReplyDoesNotHideKnownLoss(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute, redislock.WithWatchdog())
		r.TakeOver("lock:a")
		fakeredis.AwaitClosed(t, lock.Done())
		require.True(t, time.Now().Before(lock.Until()), "the lease should not have expired")
		r.Net.Fail(opRelease, memnet.CutReply, 1)
		requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redislock.ErrNotHeld)
	})
}

func TestFailedReleaseCanBeRetried(t *testing.T) {
	for name, fail := range map[string]struct {
		begin, end func(r *fakeRedis)
		held       bool // the handle stays valid, since no request was sent
	}{
		"refused":      {func(r *fakeRedis) { r.Net.Down(); time.Sleep(2 * time.Second) }, func(r *fakeRedis) { r.Net.Up() }, true},
		"breaks":       {outages["refused"].begin, outages["refused"].end, true}, // before anything is written
		"silent":       {outages["silent"].begin, outages["silent"].end, false},
		"server error": {func(r *fakeRedis) { r.FailWith(func(string) string { return "MISCONF no" }) }, func(r *fakeRedis) { r.FailWith(nil) }, false},
		"replies lost": {func(r *fakeRedis) { r.Net.Fail(opRelease, memnet.CutReply, transport.MaxAttempts) }, func(*fakeRedis) {}, false},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				idle := func(o *redis.Options) { o.ConnMaxIdleTime = time.Second }
				lock, err := r.lockerOn(r.Connect(idle)).TryAcquire(t.Context(), "a", time.Hour, redislock.WithWatchdog())
				require.NoError(t, err)
				fail.begin(r)
				err = lock.Release(t.Context())
				requireFailure(t, err, opRelease, "lock:a")
				if fail.held {
					require.NoError(t, lock.Err(), "not released, not lost")
				} else {
					requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrReleased)
				}
				fail.end(r)
				require.NoError(t, lock.Release(t.Context()))
				require.False(t, r.Exists("lock:a"))
				requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redislock.ErrReleased)
				require.Empty(t, r.Logged(""))
				fakeredis.RequireNoGoroutines(t)
			})
		})
	}
}

func TestExtendRetriesAfterLostReply(t *testing.T) {
	for _, kind := range []memnet.Kind{memnet.LoseReply, memnet.CutReply, memnet.CutRequest} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", time.Minute)
				r.Net.Fail(opExtend, kind, 1)
				require.NoError(t, lock.Extend(t.Context(), time.Hour))
				require.Equal(t, time.Hour, r.TTL("lock:a"))
				require.NoError(t, lock.Release(t.Context()))
			})
		})
	}
}

// An old, unconfirmed attempt with a shorter TTL must not cap the validity of a
// later Extend forever.
func TestExtendRecoversFromEarlierLostReply(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		r.Net.Fail(opExtend, memnet.CutReply, 1)
		require.NoError(t, lock.Extend(t.Context(), 30*time.Second))
		time.Sleep(20 * time.Second)
		require.NoError(t, lock.Extend(t.Context(), 2*time.Minute))
		require.Equal(t, 2*time.Minute, r.TTL("lock:a"))
		time.Sleep(time.Minute)
		require.NoError(t, lock.Err(), "Redis keeps the key for a minute more")
	})
}

// A Resume attempt that was overtaken by its retry can run after an Extend and
// shorten the lease.
func TestValidityAllowsForLateResume(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		first := r.acquire("a", time.Hour)
		arrive := r.Net.Delay(opExtend)
		lock, err := r.locker().Resume(t.Context(), "a", first.Token(), 2*time.Second)
		require.NoError(t, err)
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		arrive()
		synctest.Wait()
		require.False(t, lock.Until().After(time.Now().Add(r.TTL("lock:a"))))
	})
}

// calls lists methods that contact Redis. Each uses lock or the free name "a".
var calls = map[string]func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock) error{
	"Acquire": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
		_, err := lk.Acquire(ctx, "a", time.Minute)
		return err
	},
	"TryAcquire": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
		_, err := lk.TryAcquire(ctx, "a", time.Minute)
		return err
	},
	"WithLock": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
		return lk.WithLock(ctx, "a", time.Minute, func(context.Context, *redislock.Lock) error { panic("fn must not run") })
	},
	"Resume": func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock) error {
		_, err := lk.Resume(ctx, lock.Name(), lock.Token(), time.Minute)
		return err
	},
	"Inspect": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
		_, err := lk.Inspect(ctx, "a")
		return err
	},
	"Extend": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) error {
		return lock.Extend(ctx, time.Minute)
	},
	"TTL": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) error {
		_, err := lock.TTL(ctx)
		return err
	},
	"Release": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) error { return lock.Release(ctx) },
}

// contexts lists the ways a context can end. By default, neither interrupts a
// go-redis read.
var contexts = map[string]func(parent context.Context, after time.Duration) (context.Context, context.CancelFunc){
	"deadline": context.WithTimeout,
	"cancel": func(parent context.Context, after time.Duration) (context.Context, context.CancelFunc) {
		ctx, cancel := sibling.WithCancel(parent)
		time.AfterFunc(after, cancel)
		return ctx, cancel
	},
}

// callBound is how long a call may take to return after its context is done.
const callBound = 50 * time.Millisecond

func TestEveryCallReturnsSoonAfterItsContextEnds(t *testing.T) {
	const after = 100 * time.Millisecond
	states := map[string]func(r *fakeRedis){
		"silent":            func(r *fakeRedis) { r.Net.Stall() },
		"silent, cold":      func(r *fakeRedis) { r.Net.Cut(); r.Net.Stall() },
		"refused":           func(r *fakeRedis) { r.Net.Down() },
		"busy":              func(r *fakeRedis) { r.FailWith(func(string) string { return "BUSY" }) },
		"connections break": (*fakeRedis).cutEveryRequest,
	}
	for state, begin := range states {
		for kind, newContext := range contexts {
			for name, call := range calls {
				t.Run(state+"/"+kind+"/"+name, func(t *testing.T) {
					inBubble(t, func(t *testing.T, r *fakeRedis) {
						lk := r.locker()
						lock, err := lk.TryAcquire(t.Context(), "held", time.Hour)
						require.NoError(t, err)
						begin(r)
						ctx, cancel := newContext(t.Context(), after)
						defer cancel()
						took := fakeredis.Elapsed(func() { err = call(ctx, lk, lock) })
						require.LessOrEqual(t, took, after+callBound)
						if state == "silent" || state == "silent, cold" {
							require.GreaterOrEqual(t, took, after)
						}
						if took >= after {
							require.ErrorIs(t, err, ctx.Err())
						}
						require.NotErrorIs(t, err, redislock.ErrNotAcquired)
						require.NotErrorIs(t, err, redislock.ErrNotHeld)
						if state == "silent" {
							time.Sleep(time.Minute) // cleanup cannot send, so it retries until the lease ends
						}
						fakeredis.RequireNoGoroutines(t)
					})
				})
			}
		}
	}
}

// cutEveryRequest cuts the connection of every request.
func (r *fakeRedis) cutEveryRequest() {
	for _, op := range []string{opAcquire, opExtend, opRelease, opInspect, opRevoke, opBreak} {
		r.Net.Fail(op, memnet.CutRequest, 100)
	}
}

func TestAbandonedAcquisitionLeavesNoKey(t *testing.T) {
	for kind, newContext := range contexts {
		for name, acquire := range acquirers {
			t.Run(kind+"/"+name, func(t *testing.T) {
				for fault, c := range map[string]struct {
					begin func(r *fakeRedis) (end func())
					after time.Duration
					gone  time.Duration // time allowed for cleanup after the fault ends
				}{
					"reply lost":                  {func(r *fakeRedis) func() { r.Net.Fail(opAcquire, memnet.LoseReply, 1); return func() {} }, 0, 250 * time.Millisecond},
					"slow network":                {func(r *fakeRedis) func() { r.SetRTT(300 * time.Millisecond); return func() {} }, 0, time.Second},
					"silent":                      {func(r *fakeRedis) func() { r.Net.Stall(); return r.Net.Unstall }, 3 * time.Second, 250 * time.Millisecond},
					"late":                        {func(r *fakeRedis) func() { return r.Net.Delay(opAcquire) }, 3 * time.Second, 250 * time.Millisecond},
					"later than the read timeout": {func(r *fakeRedis) func() { return r.Net.Delay(opAcquire) }, 5*time.Second + 50*time.Millisecond, 10 * time.Second},
				} {
					t.Run(fault, func(t *testing.T) {
						inBubble(t, func(t *testing.T, r *fakeRedis) {
							lk := r.locker()
							_, err := lk.Inspect(t.Context(), "a") // makes a connection
							require.NoError(t, err)
							start := time.Now()
							end := c.begin(r)
							ctx, cancel := newContext(t.Context(), 100*time.Millisecond)
							defer cancel()
							require.Equal(t, 130*time.Millisecond, fakeredis.Elapsed(func() { _, err = acquire(lk, ctx, "a", time.Hour, redislock.WithWatchdog()) }), "the context, then 30 ms for the withdrawal")
							requireFailure(t, err, opAcquire, "lock:a", ctx.Err())
							time.Sleep(time.Until(start.Add(c.after)))
							end()
							time.Sleep(c.gone)
							synctest.Wait()
							require.False(t, r.Exists("lock:a"))
							require.Zero(t, r.Requests(opExtend), "no watchdog")
							fakeredis.RequireNoGoroutines(t)
							require.False(t, r.Exists("lock:a"))
						})
					})
				}
			})
		}
	}
}

func TestReleaseIsSentWithCanceledContext(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		ctx, cancel := sibling.WithCancel(t.Context())
		cancel()
		lock := r.acquire("a", time.Hour)
		r.Net.SetLatency(func() time.Duration { return 5 * time.Millisecond })
		require.NoError(t, lock.Release(ctx), "Redis answered in time")
		require.False(t, r.Exists("lock:a"))
	})
}

func TestReleaseContinuesInBackground(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Hour)
		r.Net.Stall()
		ctx, cancel := sibling.WithCancel(t.Context())
		cancel()
		var err error
		require.LessOrEqual(t, fakeredis.Elapsed(func() { err = lock.Release(ctx) }), 50*time.Millisecond)
		requireFailure(t, err, opRelease, "lock:a", context.Canceled)
		time.Sleep(4 * time.Second)
		r.Net.Unstall()
		synctest.Wait()
		require.False(t, r.Exists("lock:a"))
		require.NoError(t, lock.Release(t.Context()), "the next call should report the success")
		requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redislock.ErrReleased)
		fakeredis.RequireNoGoroutines(t)
	})
}

// The error matches ctx.Err() even if ctx ends during a backoff. Release is
// exempt because it outlives its context.
func TestCancelDuringBackoffReturnsContextError(t *testing.T) {
	for name, call := range calls {
		if name == "Release" {
			continue
		}
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				lock := r.acquire("held", time.Hour)
				ctx, cancel := sibling.WithCancel(t.Context())
				r.cutEveryRequest()
				time.AfterFunc(time.Millisecond, cancel)
				err := call(ctx, lk, lock)
				require.ErrorIs(t, err, context.Canceled)
				fakeredis.RequireNoGoroutines(t)
			})
		})
	}
}

// A proxy can return an error even though the server ran the request. The texts
// are those of Envoy and twemproxy.
func TestProxyErrorIsAmbiguous(t *testing.T) {
	for _, reply := range []string{"upstream failure", "ERR Connection timed out", "ERR Connection reset by peer"} {
		t.Run(reply, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				lock, err := lk.TryAcquire(t.Context(), "a", time.Minute, redislock.WithWatchdog())
				require.NoError(t, err)
				r.FailWith(func(op string) string {
					if op != opRelease {
						return ""
					}
					r.Del("lock:a") // the release has run
					return reply
				})
				require.Error(t, lock.Release(t.Context()))
				r.FailWith(nil)
				next := r.acquire("a", time.Minute)
				require.NoError(t, next.Err())
				require.ErrorIs(t, lock.Err(), redislock.ErrReleased)
				require.NoError(t, lock.Release(t.Context()), "an earlier attempt released the lock")
				r.requireOnlyDoubtLogged()

				r.FailWith(func(op string) string {
					if op != opAcquire {
						return ""
					}
					require.NoError(t, r.Set("lock:b", "somebody"))
					return reply
				})
				releases := r.Requests(opRelease)
				_, err = lk.TryAcquire(t.Context(), "b", time.Minute)
				require.Error(t, err)
				time.Sleep(time.Second)
				require.Greater(t, r.Requests(opRelease), releases, "the possible acquisition should be cleaned up")
			})
		})
	}
}

// detachedContext keeps the deadline of its parent, and never ends.
type detachedContext struct{ context.Context }

func (detachedContext) Done() <-chan struct{} { return nil }

func (detachedContext) Err() error { return nil }

func TestUnenforcedDeadlineDoesNotHang(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.lockerOn(r.Connect(func(o *redis.Options) { o.ContextTimeoutEnabled = true; o.MaxRetries = -1 }))
		_, err := lk.TryAcquire(t.Context(), "warm", time.Minute)
		require.NoError(t, err)
		ctx, cancel := sibling.WithTimeout(t.Context(), 100*time.Millisecond)
		defer cancel()
		r.Net.Stall()
		defer r.Net.Unstall()
		began := time.Now()
		_, err = lk.TryAcquire(detachedContext{ctx}, "a", time.Minute)
		require.Error(t, err)
		require.Less(t, time.Since(began), time.Minute)
	})
}

func TestWaiterSurvivesOverloadedServer(t *testing.T) {
	for _, text := range []string{
		"ERR max number of clients reached", "ERR max number of clients + cluster connections reached", "CLUSTERDOWN Hash slot not served",
	} {
		t.Run(text, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				holder := r.acquire("a", time.Hour)
				ctx, cancel := sibling.WithTimeout(t.Context(), time.Hour)
				defer cancel()
				waiter := waitFor(ctx, r.locker(redislock.WithPollInterval(time.Second)), "a", time.Minute)
				time.Sleep(10 * time.Second)
				renewed := r.acquire("b", 3*time.Second, redislock.WithWatchdog())
				r.FailWith(func(string) string { return text })
				time.Sleep(2 * time.Second)
				r.FailWith(nil)
				require.NoError(t, holder.Release(t.Context()))
				got := <-waiter
				require.NoError(t, got.err)
				require.NoError(t, renewed.Err())
			})
		})
	}
}

// An error that quotes the lock's name must not be classified by that name.
func TestNameInErrorIsNotServerState(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const name = "BUSY: LOADING x"
		r.FailWith(func(string) string {
			return "ERR unknown command 'evalsha', with args beginning with: 'lock:" + name + "' "
		})
		_, err := r.locker().TryAcquire(t.Context(), name, time.Minute)
		require.ErrorContains(t, err, "unknown command")
		require.Equal(t, 1, r.Requests(opAcquire), "the request must not be retried")
	})
}
