package api

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

func TestWithLockReturnsPromptlyDuringStall(t *testing.T) {
	for name, c := range map[string]struct {
		fn     func(ctx context.Context, cancel func()) error
		within time.Duration
	}{
		"ctx ended in fn": {func(ctx context.Context, cancel func()) error { cancel(); return errWork }, time.Second},
		"fn panics":       {func(context.Context, func()) error { panic(errWork) }, time.Second},
		"fn calls Goexit": {func(context.Context, func()) error { runtime.Goexit(); return nil }, time.Second},
		"fn returns":      {func(context.Context, func()) error { return errWork }, 5 * time.Second},
	} {
		for kind, outage := range outages {
			t.Run(name+"/"+kind, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					ctx, cancel := sibling.WithCancel(t.Context())
					defer cancel()
					var err error
					took := fakeredis.Elapsed(func() {
						var wg sync.WaitGroup
						wg.Go(func() {
							defer func() { _ = recover() }()
							err = r.locker().WithLock(ctx, "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
								outage.begin(r)
								return c.fn(ctx, cancel)
							})
						})
						wg.Wait()
					})
					require.LessOrEqual(t, took, c.within)
					if err != nil {
						require.ErrorIs(t, err, errWork)
						require.NotErrorIs(t, err, redislock.ErrNotHeld)
					}
					outage.end(r)
					fakeredis.RequireNoGoroutines(t)
					require.False(t, r.Exists("lock:a"), "the release should finish in the background")
				})
			})
		}
	}
}

func TestWithLockReportsLossEvenIfFnSucceeds(t *testing.T) {
	lose := map[string]struct {
		how     func(r *fakeRedis)
		notHeld bool
	}{
		"deleted": {func(r *fakeRedis) { r.Del("lock:a") }, true},
		"taken":   {func(r *fakeRedis) { r.TakeOver("lock:a") }, true},
		"silence": {func(r *fakeRedis) { r.Net.Stall() }, false}, // the key is still ours when Redis is back
	}
	for name, c := range lose {
		for _, fnErr := range []error{nil, errWork} {
			t.Run(fmt.Sprintf("%s/%v", name, fnErr), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					err := r.locker().WithLock(t.Context(), "a", 10*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
						c.how(r)
						fakeredis.AwaitClosed(t, ctx.Done())
						require.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)
						if !c.notHeld {
							r.Net.Unstall()
						}
						return fnErr
					})
					require.ErrorIs(t, err, redislock.ErrLost)
					require.Equal(t, c.notHeld, errors.Is(err, redislock.ErrNotHeld), err)
					require.NotErrorIs(t, err, redislock.ErrReleased)
					require.Equal(t, fnErr != nil, errors.Is(err, errWork))
					require.Contains(t, err.Error(), "lock:a")
					require.NotContains(t, err.Error(), "\n")
					require.Equal(t, 1, strings.Count(err.Error(), "redislock: "), "one error: %v", err)
					require.Equal(t, c.notHeld, strings.HasSuffix(err.Error(), ", and nothing was left to release"), err)
					require.Len(t, r.Logged("lock lost"), 1)
					require.Empty(t, r.Logged("nothing to release"))
					require.Equal(t, name == "taken", r.Exists("lock:a"))
				})
			})
		}
	}
}

// The loss may not have been noticed before fn returned.
func TestWithLockReportsALossFoundAtRelease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		err := r.locker().WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
			r.TakeOver("lock:a")
			return nil
		})
		requireFailure(t, err, opRelease, "lock:a", redislock.ErrNotHeld)
		require.Equal(t, "other", r.Value("lock:a"))
	})
}

// A loss is reported once and on one line, whatever fn returns.
func TestWithLockReportsALossOnOneLine(t *testing.T) {
	const lost = `redislock: hold "lock:a": lock was lost: the key does not hold its token any more`
	const empty = `redislock: release "lock:a": lock is not held`
	for name, c := range map[string]struct {
		result func(ctx context.Context) error
		want   string
	}{
		"nothing":   {func(context.Context) error { return nil }, lost + ", and nothing was left to release"},
		"the cause": {context.Cause, lost + ", and nothing was left to release"},
		"ctx.Err()": {context.Context.Err, "context canceled; " + lost + ", and nothing was left to release"},
		"more":      {func(ctx context.Context) error { return fmt.Errorf("packing: %w", context.Cause(ctx)) }, "packing: " + lost + "; " + empty},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				var cause error
				err := r.locker().WithLock(t.Context(), "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
					r.TakeOver("lock:a")
					fakeredis.AwaitClosed(t, ctx.Done())
					cause = context.Cause(ctx)
					return c.result(ctx)
				})
				require.EqualError(t, err, c.want)
				require.ErrorIs(t, err, redislock.ErrLost)
				require.ErrorIs(t, err, redislock.ErrNotHeld)
				require.ErrorIs(t, err, cause)
				var e *redislock.Error
				require.ErrorAs(t, err, &e)
				require.Equal(t, "lock:a", e.Key)
				require.Len(t, r.Logged(""), 1)
			})
		})
	}
}

func TestWithLockDoesNotRepeatFnError(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		var fnErr error
		err := r.locker().WithLock(t.Context(), "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
			r.Net.Stall()
			fakeredis.AwaitClosed(t, ctx.Done())
			r.Net.Unstall()
			fnErr = context.Cause(ctx)
			return fnErr
		})
		require.Same(t, fnErr, err)
	})
}

func TestWithLockAllowsFnToRelease(t *testing.T) {
	for _, fnErr := range []error{nil, errWork} {
		t.Run(fmt.Sprint(fnErr), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				err := r.locker().WithLock(t.Context(), "a", time.Minute, func(ctx context.Context, lock *redislock.Lock) error {
					require.NoError(t, lock.Release(ctx))
					fakeredis.AwaitClosed(t, ctx.Done())
					require.ErrorIs(t, context.Cause(ctx), redislock.ErrReleased)
					return fnErr
				})
				require.Equal(t, fnErr, err)
				require.Empty(t, r.Logged(""))
			})
		})
	}
}

func TestWithLockWithoutWatchdogEndsWithItsLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		start := time.Now()
		err := r.locker().WithLock(t.Context(), "a", time.Second, func(ctx context.Context, _ *redislock.Lock) error {
			fakeredis.AwaitClosed(t, ctx.Done())
			require.Equal(t, fakeredis.Validity(time.Second), time.Since(start))
			time.Sleep(time.Second)
			return nil
		}, redislock.WithoutWatchdog())
		require.ErrorIs(t, err, redislock.ErrLost)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.Zero(t, r.Requests(opExtend))
	})
}

func TestWithLockPanicsOnNilFunction(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.RequireNoCommands(func() {
			require.Panics(t, func() { _ = lk.WithLock(t.Context(), "a", time.Minute, nil) })
		})
	})
}

func TestWithLockBoundsWaitForRelease(t *testing.T) {
	for name, c := range map[string]struct {
		ttl  time.Duration
		fn   func(ctx context.Context, cancel func()) error
		want time.Duration
	}{
		"long lease":      {time.Minute, func(context.Context, func()) error { return errWork }, finishLimit},
		"endless lease":   {1<<63 - 1, func(context.Context, func()) error { return errWork }, finishLimit},
		"short lease":     {3 * time.Second, func(context.Context, func()) error { return errWork }, fakeredis.Validity(3 * time.Second)},
		"fn was slow":     {9 * time.Second, func(context.Context, func()) error { time.Sleep(7 * time.Second); return errWork }, fakeredis.Validity(9*time.Second) - 7*time.Second},
		"shortest lease":  {100 * time.Millisecond, func(context.Context, func()) error { return errWork }, finishGrace},
		"lost":            {time.Second, func(ctx context.Context, _ func()) error { <-ctx.Done(); return errWork }, finishGrace},
		"fn panics":       {time.Minute, func(context.Context, func()) error { panic(errWork) }, finishGrace},
		"fn calls Goexit": {time.Minute, func(context.Context, func()) error { runtime.Goexit(); return nil }, finishGrace},
		"ctx has ended":   {time.Minute, func(_ context.Context, cancel func()) error { cancel(); return errWork }, finishGrace},
		"ctx ends later": {time.Minute, func(_ context.Context, cancel func()) error {
			time.AfterFunc(time.Second, cancel)
			return errWork
		}, time.Second + finishGrace},
		"ctx ends at the limit": {time.Minute, func(_ context.Context, cancel func()) error {
			time.AfterFunc(finishLimit-finishGrace/2, cancel)
			return errWork
		}, finishLimit},
	} {
		for _, endless := range []bool{true, false} {
			if endless && strings.HasPrefix(name, "ctx") {
				continue
			}
			t.Run(fmt.Sprintf("%s/endless ctx %t", name, endless), func(t *testing.T) {
				fakeredis.SkipIfExpiryOverflows(t, c.ttl)
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					ctx, cancel := sibling.WithCancel(t.Context())
					defer cancel()
					if endless {
						ctx = context.Background()
					}
					lk := r.locker()
					lock, err := lk.TryAcquire(t.Context(), "warm", time.Minute)
					require.NoError(t, err)
					require.NoError(t, lock.Release(t.Context()))
					var began time.Time
					var wg sync.WaitGroup
					wg.Go(func() {
						defer func() { _ = recover() }()
						err = lk.WithLock(ctx, "a", c.ttl, func(ctx context.Context, l *redislock.Lock) error {
							lock = l
							r.Net.Stall()
							defer func() { began = time.Now() }()
							return c.fn(ctx, cancel)
						}, redislock.WithoutWatchdog())
					})
					wg.Wait()
					require.Equal(t, c.want, time.Since(began))
					require.True(t, isDone(lock))
					if err != nil {
						require.ErrorIs(t, err, errWork)
						require.NotErrorIs(t, err, redislock.ErrNotHeld)
					}
					r.Net.Unstall()
					fakeredis.RequireNoGoroutines(t)
					require.False(t, r.Exists("lock:a"), "the release must finish in the background")
				})
			})
		}
	}
}

// The client notices the lost request only after the lease has expired.
func TestWithLockReleaseRetriedAfterExpirySucceeds(t *testing.T) {
	for _, lose := range []func(*fakeredis.Network, string) func(){(*fakeredis.Network).Delay, (*fakeredis.Network).DelayReply} {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			defer lose(r.Net, opRelease)()
			lk := r.lockerOn(r.Connect(shortTimeouts))
			require.NoError(t, lk.WithLock(t.Context(), "a", 100*time.Millisecond, func(context.Context, *redislock.Lock) error { return nil }))
			require.False(t, r.Exists("lock:a"))
		})
	}
}

func TestOnlyWithLockReturnsErrNotRun(t *testing.T) {
	for cause, c := range map[string]struct {
		is  error
		ttl time.Duration
		do  func(r *fakeRedis) (ctx context.Context)
	}{
		"held": {redislock.ErrNotAcquired, time.Minute, func(r *fakeRedis) context.Context { r.TakeOver("lock:a"); return r.T.Context() }},
		"TTL":  {redislock.ErrInvalidTTL, 0, func(r *fakeRedis) context.Context { return r.T.Context() }},
		"ctx": {context.Canceled, time.Minute, func(r *fakeRedis) context.Context {
			ctx, cancel := sibling.WithCancel(r.T.Context())
			cancel()
			return ctx
		}},
		"outage": {redis.ErrClosed, time.Minute, func(r *fakeRedis) context.Context { r.Client.Close(); return r.T.Context() }},
	} {
		for method, acquire := range acquirers {
			t.Run(cause+"/"+method, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					ctx := c.do(r)
					_, err := acquire(r.locker(), ctx, "a", c.ttl, redislock.WithWait(time.Second))
					require.ErrorIs(t, err, c.is)
					require.Equal(t, method == "WithLock", errors.Is(err, redislock.ErrNotRun))
					require.NotContains(t, err.Error(), redislock.ErrNotRun.Error())
				})
			})
		}
	}
}

// The function's error is returned unchanged. Its key identifies the call that
// did not run.
func TestNestedErrNotRunPropagates(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		r.TakeOver("lock:inner")
		var nested error
		err := lk.WithLock(t.Context(), "outer", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
			nested = lk.WithLock(ctx, "inner", time.Minute, doNothing, redislock.WithWait(0))
			return nested
		})
		require.Same(t, nested, err)
		requireFailure(t, err, opAcquire, "lock:inner", redislock.ErrNotAcquired)
		require.ErrorIs(t, err, redislock.ErrNotRun)
	})
}
