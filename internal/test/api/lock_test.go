package api

import (
	"context"
	"errors"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

func TestNewRejectsUnusableClients(t *testing.T) {
	ring := redis.NewRing(&redis.RingOptions{Addrs: map[string]string{}})
	defer ring.Close()
	var nilClient *redis.Client
	var nilCluster *redis.ClusterClient
	for name, client := range map[string]redislock.Client{
		"nil": nil, "typed nil client": nilClient, "typed nil cluster": nilCluster, "ring": ring,
	} {
		t.Run(name, func(t *testing.T) {
			defer func() { require.Contains(t, fmt.Sprint(recover()), "redislock: New(") }()
			redislock.New(client)
			require.Fail(t, "New should panic")
		})
	}
}

func TestNewSendsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.RequireNoCommands(func() { r.locker() })
	})
}

// acquirers are the ways to acquire a free lock.
var acquirers = map[string]func(*redislock.Locker, context.Context, string, time.Duration, ...redislock.AcquireOption) (*redislock.Lock, error){
	"Acquire":    (*redislock.Locker).Acquire,
	"TryAcquire": (*redislock.Locker).TryAcquire,
	"WithLock": func(lk *redislock.Locker, ctx context.Context, name string, ttl time.Duration, opts ...redislock.AcquireOption) (held *redislock.Lock, err error) {
		err = lk.WithLock(ctx, name, ttl, func(_ context.Context, lock *redislock.Lock) error {
			held = lock
			return nil
		}, opts...)
		return held, err
	},
}

func TestMetadataIsStoredWithToken(t *testing.T) {
	for _, metadata := range []string{"pod-7", "two words", " ", "\x00\xff\n", "ü", ""} {
		t.Run(fmt.Sprintf("%q", metadata), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", time.Minute, redislock.WithMetadata(metadata))
				want := lock.Token()
				if metadata != "" {
					want += " " + metadata
				}
				require.Equal(t, want, r.Value("lock:a"))
				require.NoError(t, uuid.Validate(lock.Token()), "Token must not include the metadata")
				require.Equal(t, metadata, lock.Metadata())

				info, err := r.locker().Inspect(t.Context(), "a")
				require.NoError(t, err)
				require.Equal(t, infoOf(lock, metadata, time.Minute), info)

				require.NoError(t, lock.Extend(t.Context(), time.Hour))
				require.Equal(t, want, r.Value("lock:a"), "metadata outlives Extend")
				require.NoError(t, lock.Release(t.Context()))
				require.False(t, r.Exists("lock:a"))
			})
		})
	}
}

func TestLockOutlivesAcquireContext(t *testing.T) {
	for _, name := range []string{"Acquire", "TryAcquire"} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
				defer cancel()
				lock, err := acquirers[name](r.locker(), ctx, "a", 3*time.Second, redislock.WithWatchdog())
				require.NoError(t, err)
				time.Sleep(time.Minute)
				require.NoError(t, lock.Err())
				require.Equal(t, lock.Token(), r.Value("lock:a"))
				require.NoError(t, lock.Release(t.Context()))
			})
		})
	}
}

func TestMutualExclusionWithSetNX(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		setNX := func(value string) bool {
			err := r.Admin.SetArgs(t.Context(), "lock:a", value, redis.SetArgs{Mode: "NX", TTL: time.Second}).Err()
			require.True(t, err == nil || errors.Is(err, redis.Nil), err)
			return err == nil
		}
		require.True(t, setNX("theirs"))
		_, err := r.locker().TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		time.Sleep(time.Second)
		r.acquire("a", time.Minute)
		require.False(t, setNX("theirs"))
	})
}

func TestEndedContextSendsNothing(t *testing.T) {
	for name, acquire := range acquirers {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				ctx, cancel := context.WithCancelCause(t.Context())
				cancel(errWork)
				var err error
				r.RequireNoCommands(func() { _, err = acquire(r.locker(), ctx, "a", time.Minute) })
				requireFailure(t, err, opAcquire, "lock:a", context.Canceled, errWork)
				require.False(t, r.Exists("lock:a"))
			})
		})
	}
}

func TestWrongTypeKeyIsReportedAndUnchanged(t *testing.T) {
	put := map[string]func(*fakeRedis){
		"list": func(r *fakeRedis) { _, _ = r.Push("lock:a", "x") },
		"hash": func(r *fakeRedis) { r.HSet("lock:a", "f", "x") },
		"zset": func(r *fakeRedis) { _, _ = r.ZAdd("lock:a", 1, "x") },
	}
	calls := map[string]func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock) (op string, err error){
		"Inspect": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) (string, error) {
			_, err := lk.Inspect(ctx, "a")
			return opInspect, err
		},
		"Resume": func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock) (string, error) {
			_, err := lk.Resume(ctx, "a", lock.Token(), time.Minute)
			return opResume, err
		},
		"Extend": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) (string, error) {
			return opExtend, lock.Extend(ctx, time.Minute)
		},
		"TTL": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) (string, error) {
			_, err := lock.TTL(ctx)
			return opTTL, err
		},
		"Release": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) (string, error) {
			return opRelease, lock.Release(ctx)
		},
	}
	for name, acquire := range acquirers {
		calls[name] = func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) (string, error) {
			_, err := acquire(lk, ctx, "a", time.Minute)
			return opAcquire, err
		}
	}
	for kind, put := range put {
		for name, call := range calls {
			t.Run(kind+"/"+name, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					lock := r.acquire("a", time.Minute)
					r.Del("lock:a")
					put(r)
					before := r.Dump()
					var op string
					var err error
					require.Zero(t, fakeredis.Elapsed(func() { op, err = call(t.Context(), r.locker(), lock) }), "at once")
					requireFailure(t, err, op, "lock:a")
					require.ErrorContains(t, err, "WRONGTYPE")
					require.Equal(t, before, r.Dump())
				})
			})
		}
	}
}

func TestTTLValidation(t *testing.T) {
	ttls := []time.Duration{
		math.MinInt64, -1, 0, 1, 999_999, 9 * time.Millisecond, redislock.MinTTL - 1,
		redislock.MinTTL, 10*time.Millisecond + 500*time.Microsecond, 10*time.Millisecond + 1, 24 * time.Hour, maxLease + time.Hour, math.MaxInt64,
	}
	for _, ttl := range ttls {
		for op, set := range ttlSetters {
			t.Run(fmt.Sprintf("%s/%d", op, ttl), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) { set(t, r, ttl) })
			})
		}
	}
}

var ttlSetters = map[string]func(t *testing.T, r *fakeRedis, ttl time.Duration){
	"Acquire": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		setTTL(t, r, opAcquire, ttl, func() error {
			_, err := r.locker().Acquire(t.Context(), "a", ttl)
			return err
		})
	},
	"TryAcquire": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		setTTL(t, r, opAcquire, ttl, func() error {
			_, err := r.locker().TryAcquire(t.Context(), "a", ttl)
			return err
		})
	},
	"WithLock": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		if ttl < redislock.MinTTL {
			setTTL(t, r, opAcquire, ttl, func() error {
				return r.locker().WithLock(t.Context(), "a", ttl, func(context.Context, *redislock.Lock) error {
					require.Fail(t, "fn must not run")
					return nil
				})
			})
			return
		}
		require.NoError(t, r.locker().WithLock(t.Context(), "a", ttl, func(context.Context, *redislock.Lock) error {
			requireLease(t, r, ttl)
			return nil
		}))
	},
	"Extend": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		lock := r.acquire("a", time.Minute)
		setTTL(t, r, opExtend, ttl, func() error { return lock.Extend(t.Context(), ttl) })
		if ttl < redislock.MinTTL {
			require.Equal(t, time.Minute, r.TTL("lock:a"))
		}
	},
	"Resume": func(t *testing.T, r *fakeRedis, ttl time.Duration) {
		lock := r.acquire("a", time.Minute)
		setTTL(t, r, opResume, ttl, func() error {
			_, err := r.locker().Resume(t.Context(), "a", lock.Token(), ttl)
			return err
		})
	},
}

func setTTL(t *testing.T, r *fakeRedis, op string, ttl time.Duration, set func() error) {
	if ttl < redislock.MinTTL {
		var err error
		r.RequireNoCommands(func() { err = set() })
		requireFailure(t, err, op, "lock:a", redislock.ErrInvalidTTL)
		return
	}
	require.NoError(t, set())
	requireLease(t, r, ttl)
}

// requireLease checks that the lease in Redis is ttl rounded up to milliseconds
// and capped at maxLease.
func requireLease(t *testing.T, r *fakeRedis, ttl time.Duration) {
	t.Helper()
	left := r.TTL("lock:a")
	require.Positive(t, left)
	require.GreaterOrEqual(t, left, min(ttl, maxLease))
	require.Less(t, left-ttl, time.Millisecond)
	require.GreaterOrEqual(t, r.TTL("{lock:a}:fence"), left, "the fence record should last as long as the lease")
}

// Any command in a script can fail, because of memory limits, ACLs or a
// shutdown.
func TestPartialScriptLeavesNoKeyWithoutTTL(t *testing.T) {
	type call struct {
		do   func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock) error
		done func(r *fakeRedis) bool // reports whether the call took effect
	}
	acquire := func(name string) call {
		return call{
			func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
				_, err := lk.TryAcquire(ctx, name, time.Minute)
				return err
			},
			func(r *fakeRedis) bool { return r.Exists("lock:" + name) },
		}
	}
	calls := map[string]call{
		"acquire":                     acquire("new"),
		"acquire, clock was set back": acquire("ahead"),
		"extend": {
			func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) error {
				return lock.Extend(ctx, time.Hour)
			},
			func(r *fakeRedis) bool { return r.TTL("lock:a") == time.Hour },
		},
		"release": {
			func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) error { return lock.Release(ctx) },
			func(r *fakeRedis) bool { return !r.Exists("lock:a") },
		},
	}
	for name, call := range calls {
		t.Run(name, func(t *testing.T) {
			for failing := 1; ; failing++ {
				failed := false
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					lock := r.acquire("a", time.Minute)
					require.NoError(t, r.Set("{lock:ahead}:fence", "9000000000000000"))
					r.SetTTL("{lock:ahead}:fence", time.Hour)
					n := 0
					r.OnCommand(func(string, ...string) string {
						if n++; n != failing {
							return ""
						}
						failed = true
						return "OOM command not allowed when used memory > 'maxmemory'."
					})
					err := call.do(t.Context(), r.locker(), lock)
					r.OnCommand(nil)
					require.True(t, err == nil || failed, err)
					require.True(t, err != nil || call.done(r), "a successful call must take effect")
					for _, key := range r.Keys() {
						require.Positive(t, r.TTL(key), key)
					}
					require.False(t, err != nil && (r.Exists("lock:new") || r.Exists("lock:ahead")), "a failed call left a lock")
				})
				if !failed {
					require.Greater(t, failing, 2, "too few failures were injected")
					return
				}
			}
		})
	}
}

func TestOneOfSeveralReleasesSucceeds(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute, redislock.WithWatchdog())
		r.Net.SetLatency(func() time.Duration { return time.Millisecond })
		var succeeded atomic.Int32
		var wg sync.WaitGroup
		for range 50 {
			wg.Go(func() {
				if err := lock.Release(t.Context()); err == nil {
					succeeded.Add(1)
				} else {
					requireFailure(t, err, opRelease, "lock:a", redislock.ErrReleased)
				}
			})
		}
		wg.Wait()
		require.EqualValues(t, 1, succeeded.Load())
		require.Equal(t, 1, r.Requests(opRelease))
	})
}

func TestReleaseAfterValidityStillDeletesKey(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 10*time.Second)
		fakeredis.AwaitClosed(t, lock.Done())
		requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrLost)
		require.Equal(t, lock.Token(), r.Value("lock:a"), "Redis keeps the key a little longer")
		require.NoError(t, lock.Release(t.Context()))
		require.False(t, r.Exists("lock:a"))
		requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrLost)
		require.Empty(t, r.Logged("nothing to release"))
	})
}

func TestExtendAfterReleaseSendsNothing(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 10*time.Second)
		require.NoError(t, lock.Release(t.Context()))
		r.RequireNoCommands(func() {
			requireFailure(t, lock.Extend(t.Context(), time.Hour), opExtend, "lock:a", redislock.ErrReleased)
		})
		require.False(t, r.Exists("lock:a"))
	})
}

func TestExtendDuringReleaseFails(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 10*time.Second)
		arrive := r.Net.Delay(opRelease)
		released := make(chan error, 1)
		go func() { released <- lock.Release(t.Context()) }()
		synctest.Wait()
		requireFailure(t, lock.Extend(t.Context(), time.Hour), opExtend, "lock:a", redislock.ErrReleased)
		require.Zero(t, r.Requests(opExtend))
		arrive()
		require.NoError(t, <-released)
	})
}

// A lock stays lost even if Redis still has the key and could extend it.
func TestDoneIsFinal(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 10*time.Second)
		fakeredis.AwaitClosed(t, lock.Done())
		lost := lock.Err()
		require.Equal(t, lock.Token(), r.Value("lock:a"))
		r.RequireNoCommands(func() {
			requireFailure(t, lock.Extend(t.Context(), time.Hour), opExtend, "lock:a", redislock.ErrNotHeld)
		})
		require.Less(t, r.TTL("lock:a"), time.Second)
		require.Same(t, lost, lock.Err())
	})
}

func TestLateExtendReplyDoesNotReviveLock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 10*time.Second)
		time.Sleep(9 * time.Second)
		arrive := r.Net.Delay(opExtend)
		extended := make(chan error, 1)
		go func() { extended <- lock.Extend(t.Context(), time.Hour) }()
		fakeredis.AwaitClosed(t, lock.Done())
		arrive()
		requireFailure(t, <-extended, opExtend, "lock:a", redislock.ErrNotHeld)
		requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrLost)
		require.True(t, lock.Until().Before(time.Now().Add(time.Minute)))
	})
}

func TestExtendsAreSerialized(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		r.Net.Stall()
		first := make(chan error, 1)
		go func() { first <- lock.Extend(t.Context(), time.Hour) }()
		synctest.Wait()

		ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
		defer cancel()
		var err error
		require.Equal(t, time.Second, fakeredis.Elapsed(func() { err = lock.Extend(ctx, time.Minute) }))
		requireFailure(t, err, opExtend, "lock:a", context.DeadlineExceeded)
		r.Net.Unstall()
		require.NoError(t, <-first)
		require.Equal(t, time.Hour, r.TTL("lock:a"))
	})
}

func TestValidityStartsWhenRequestIsSent(t *testing.T) {
	t.Parallel()
	for _, ttl := range []time.Duration{redislock.MinTTL, time.Second, 30 * time.Second, 24 * time.Hour} {
		t.Run(ttl.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.acquire("warm", time.Minute)
				r.Net.SetLatency(func() time.Duration { return time.Millisecond })
				sent := time.Now()
				lock := r.acquire("a", ttl)
				require.Equal(t, 2*time.Millisecond, time.Since(sent), "one round trip")
				require.Equal(t, sent.Add(fakeredis.Validity(ttl)), lock.Until())
				<-lock.Done()
				require.Equal(t, sent.Add(fakeredis.Validity(ttl)), time.Now())
			})
		})
	}
}

func TestTTLReturnsRemainingLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		time.Sleep(20 * time.Second)
		ttl, err := lock.TTL(t.Context())
		require.NoError(t, err)
		require.Equal(t, 40*time.Second, ttl)

		require.NoError(t, lock.Release(t.Context()))
		r.RequireNoCommands(func() { _, err = lock.TTL(t.Context()) })
		requireFailure(t, err, opTTL, "lock:a", redislock.ErrReleased)
	})
}

func TestContextEndsWithTheLock(t *testing.T) {
	type key struct{}
	for name, c := range map[string]struct {
		end  func(r *fakeRedis, lock *redislock.Lock)
		want error
	}{
		"released": {func(r *fakeRedis, lock *redislock.Lock) { require.NoError(r.T, lock.Release(r.T.Context())) }, redislock.ErrReleased},
		"expired":  {func(r *fakeRedis, lock *redislock.Lock) { fakeredis.AwaitClosed(r.T, lock.Done()) }, redislock.ErrLost},
		"taken": {func(r *fakeRedis, lock *redislock.Lock) {
			r.TakeOver("lock:a")
			_ = lock.Extend(r.T.Context(), time.Minute)
		}, redislock.ErrLost},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", time.Minute)
				ctx, cancel := lock.Context(context.WithValue(t.Context(), key{}, "kept"))
				defer cancel()
				require.NoError(t, ctx.Err())
				require.Equal(t, "kept", ctx.Value(key{}))

				c.end(r, lock)
				synctest.Wait()
				require.ErrorIs(t, ctx.Err(), context.Canceled)
				require.Same(t, lock.Err(), context.Cause(ctx))
				requireFailure(t, context.Cause(ctx), opHold, "lock:a", c.want)

				late, cancel := lock.Context(t.Context())
				defer cancel()
				require.Error(t, late.Err(), "the context should start out canceled")
				require.Same(t, lock.Err(), context.Cause(late))
			})
		})
	}
}

func TestContextEndsWithItsParentAndKeepsTheCause(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		parent, end := context.WithCancelCause(t.Context())
		ctx, cancel := lock.Context(parent)
		defer cancel()
		end(errWork)
		require.Same(t, errWork, context.Cause(ctx))
		require.NoError(t, lock.Err(), "the lock is still held")

		late, cancel := lock.Context(parent)
		defer cancel()
		require.Same(t, errWork, context.Cause(late))
	})
}

func TestContextsAreIndependentAndCostNoGoroutine(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		before := runtime.NumGoroutine()
		_, _ = lock.Context(t.Context())
		first, cancelFirst := lock.Context(t.Context())
		second, cancelSecond := lock.Context(t.Context())
		defer cancelSecond()
		require.Equal(t, before, runtime.NumGoroutine())
		cancelFirst()
		require.Equal(t, context.Canceled, context.Cause(first))
		require.NoError(t, second.Err())
		require.NoError(t, lock.Err())
		require.Equal(t, lock.Token(), r.Value("lock:a"))
	})
}

func TestLockStringOmitsToken(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		require.Equal(t, fmt.Sprintf("a (fence %d)", lock.Fence()), fmt.Sprintf("%+v", lock))
	})
}

func TestNilAndZeroLockReturnErrors(t *testing.T) {
	for name, lock := range map[string]*redislock.Lock{"nil": nil, "zero": {}} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, "no lock", lock.String())
			require.Empty(t, lock.Name())
			require.Empty(t, lock.Key())
			require.Empty(t, lock.Token())
			require.Empty(t, lock.Metadata())
			require.Zero(t, lock.Fence())
			require.True(t, lock.Until().IsZero())
			require.True(t, isDone(lock))
			requireFailure(t, lock.Err(), opHold, "", redislock.ErrNotHeld)
			requireFailure(t, lock.Release(t.Context()), opRelease, "", redislock.ErrNotHeld)
			requireFailure(t, lock.Extend(t.Context(), time.Minute), opExtend, "", redislock.ErrNotHeld)
			_, err := lock.TTL(t.Context())
			requireFailure(t, err, opTTL, "", redislock.ErrNotHeld)

			ctx, cancel := lock.Context(t.Context())
			defer cancel()
			require.Error(t, ctx.Err())
			requireFailure(t, context.Cause(ctx), opHold, "", redislock.ErrNotHeld)
		})
	}
}

// Minting a fence normally uses SET with GET, which Redis 6.0 lacks.
func TestFencesGrowAcrossHandoffs(t *testing.T) {
	for _, supported := range []bool{true, false} {
		t.Run(fmt.Sprintf("SET with GET %t", supported), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				r.OnCommand(func(cmd string, args ...string) string {
					if !supported && strings.EqualFold(cmd, "SET") && slices.Contains(args, "GET") {
						return "ERR syntax error"
					}
					return ""
				})
				last := r.acquire("a", time.Minute)
				for i, back := range []time.Duration{0, 0, time.Minute, time.Minute} {
					next := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Minute)
					time.Sleep(time.Second) // let the waiter queue
					r.SetTime(time.Now().Add(-back))
					require.NoError(t, last.Release(t.Context()))
					synctest.Wait()
					require.Contains(t, r.Value("lock:a"), "-", "handed over at once")
					got := <-next
					require.NoError(t, got.err)
					require.Greater(t, got.lock.Fence(), last.Fence(), i)
					record, err := r.Get("{lock:a}:fence")
					require.NoError(t, err)
					require.Equal(t, strconv.FormatInt(got.lock.Fence(), 10), record)
					last = got.lock
				}
			})
		})
	}
}

func TestFencesOfConcurrentAcquirersGrow(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lockers := []*redislock.Locker{r.locker(), r.lockerOn(r.Connect()), r.lockerOn(r.Connect())}
		var mu sync.Mutex
		var fences []int64
		var wg sync.WaitGroup
		for i := range 100 {
			wg.Go(func() {
				err := lockers[i%3].WithLock(t.Context(), "a", time.Second, func(_ context.Context, lock *redislock.Lock) error {
					mu.Lock()
					defer mu.Unlock()
					fences = append(fences, lock.Fence())
					return nil
				})
				require.NoError(t, err)
			})
		}
		wg.Wait()
		require.Len(t, fences, 100)
		require.IsIncreasing(t, fences)
	})
}

func TestFenceGrowsAfterRecordIsLost(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute)
		time.Sleep(time.Second)
		r.Del("{lock:a}:fence")
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		require.NoError(t, lock.Release(t.Context()))
		require.Greater(t, r.acquire("a", time.Minute).Fence(), lock.Fence())
	})
}

func TestFenceRetentionIsNeverShorterThanTheLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker(redislock.WithFenceRetention(time.Second))
		lock, err := lk.TryAcquire(t.Context(), "a", time.Minute, redislock.WithWatchdog())
		require.NoError(t, err)
		for range 100 {
			time.Sleep(7 * time.Second)
			synctest.Wait() // a renewal must not run between the two readings
			require.GreaterOrEqual(t, r.TTL("{lock:a}:fence"), r.TTL("lock:a"))
		}
		require.NoError(t, lock.Release(t.Context()))
	})
}

// A handle with a longer lease, or a Locker with a longer retention, may rely
// on the record.
func TestRenewalNeverShortensFenceRecord(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock, err := r.locker(redislock.WithFenceRetention(time.Minute)).TryAcquire(t.Context(), "a", 30*time.Second, redislock.WithWatchdog())
		require.NoError(t, err)
		_, err = r.locker().Resume(t.Context(), "a", lock.Token(), 2*time.Hour)
		require.NoError(t, err)
		time.Sleep(time.Hour)
		require.GreaterOrEqual(t, r.TTL("{lock:a}:fence"), r.TTL("lock:a"))
		require.NoError(t, lock.Release(t.Context()))
	})
}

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

// This test relies on the race detector.
func TestLockIsSafeForConcurrentUse(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.Net.SetLatency(func() time.Duration { return rand.N(2 * time.Millisecond) })
		owner := r.locker()
		lock := r.acquireWith(owner, "a", time.Second, redislock.WithWatchdog())
		uses := []func(){
			func() { _ = lock.Extend(t.Context(), time.Second+rand.N(time.Second)) },
			func() { _, _ = lock.TTL(t.Context()) },
			func() { _ = lock.Err() },
			func() { _, _, _, _ = lock.Name(), lock.Key(), lock.Token(), lock.Fence() },
			func() { _ = lock.Until(); _ = isDone(lock) },
			func() { ctx, cancel := lock.Context(t.Context()); _ = ctx.Err(); cancel() },
			func() { _, _ = owner.Inspect(t.Context(), "a") },
		}
		var wg sync.WaitGroup
		for i := range 4 * len(uses) {
			wg.Go(func() {
				for range 20 {
					uses[i%len(uses)]()
					time.Sleep(rand.N(20 * time.Millisecond))
				}
			})
		}
		for range 3 {
			wg.Go(func() {
				time.Sleep(300 * time.Millisecond)
				if err := lock.Release(t.Context()); err != nil {
					requireFailure(t, err, opRelease, "lock:a", redislock.ErrReleased)
				}
			})
		}
		wg.Wait()
		requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrReleased)
		require.False(t, r.Exists("lock:a"))
		fakeredis.RequireNoGoroutines(t)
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
