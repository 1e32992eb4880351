package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"regexp"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

func TestWatchdogRenewsEveryThirdOfTheTTL(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
		for tick := range 100 {
			time.Sleep(time.Second - 1)
			synctest.Wait()
			require.Equal(t, tick, r.Requests(opExtend))
			time.Sleep(time.Nanosecond)
			synctest.Wait()
			require.Equal(t, tick+1, r.Requests(opExtend))
			require.Equal(t, 3*time.Second, r.TTL("lock:a"))
			require.Equal(t, time.Now().Add(fakeredis.Validity(3*time.Second)), lock.Until())
		}
		require.NoError(t, lock.Err())
		require.NoError(t, lock.Release(t.Context()))
		require.Empty(t, r.Logged(""))
	})
}

func TestWatchdogIsOffByDefault(t *testing.T) {
	for name, opts := range map[string][]redislock.AcquireOption{
		"default": nil, "without": {redislock.WithoutWatchdog()}, "last option counts": {redislock.WithWatchdog(), redislock.WithoutWatchdog()},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", time.Second, opts...)
				synctest.Wait()
				require.Empty(t, fakeredis.LibraryGoroutines())
				fakeredis.AwaitClosed(t, lock.Done())
				require.Zero(t, r.Requests(opExtend))
			})
		})
	}
}

// The lock ends just as a renewal is due or in flight.
func TestReleaseRacingRenewalLeavesNothing(t *testing.T) {
	const ttl = 30 * time.Millisecond
	rounds := redisserver.Rounds(500, 5000)
	ends := map[string]func(t *testing.T, lk *redislock.Locker, after time.Duration){
		"release": func(t *testing.T, lk *redislock.Locker, after time.Duration) {
			lock, err := lk.Acquire(t.Context(), "a", ttl, redislock.WithWatchdog())
			require.NoError(t, err)
			time.Sleep(after)
			require.NoError(t, lock.Release(t.Context()))
		},
		"cancel": func(t *testing.T, lk *redislock.Locker, after time.Duration) {
			ctx, cancel := sibling.WithTimeout(t.Context(), after)
			defer cancel()
			err := lk.WithLock(ctx, "a", ttl, func(ctx context.Context, lock *redislock.Lock) error {
				fakeredis.AwaitClosed(t, ctx.Done())
				require.NoError(t, lock.Err())
				return nil
			})
			require.NoError(t, err)
		},
	}
	for name, end := range ends {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				var latency atomic.Int64
				r.Net.SetLatency(func() time.Duration { return time.Duration(latency.Load()) * time.Duration(rand.IntN(4)) })
				renewed := 0
				for i := range rounds {
					latency.Store(int64(i%2) * int64(50*time.Microsecond)) // odd rounds reorder requests
					jitter := time.Duration(i%9-4) * 100 * time.Microsecond
					before := r.Requests(opExtend)
					end(t, lk, ttl/3+jitter)
					require.False(t, r.Exists("lock:a"), "round %d", i)
					renewed += r.Requests(opExtend) - before
				}
				require.Greater(t, renewed, rounds/10, "some rounds must renew")
				require.Less(t, renewed, rounds, "some rounds must not renew")
				require.Empty(t, r.Logged(""))
				time.Sleep(time.Second) // for requests in flight
				synctest.Wait()
				require.Empty(t, fakeredis.LibraryGoroutines())
				r.RequireNoCommands(func() { time.Sleep(time.Minute) })
			})
		})
	}
}

func TestStallReportsLossBeforeKeyExpires(t *testing.T) {
	for _, ttl := range []time.Duration{300 * time.Millisecond, 3 * time.Second, 30 * time.Second} {
		for _, retries := range []int{-1, 3} {
			for _, outage := range []string{"silent", "refused"} {
				t.Run(fmt.Sprintf("%s/MaxRetries %d/%s", ttl, retries, outage), func(t *testing.T) {
					inBubble(t, func(t *testing.T, r *fakeRedis) {
						lk := r.lockerOn(r.Connect(func(o *redis.Options) { o.MaxRetries = retries }))
						lock, err := lk.TryAcquire(t.Context(), "a", ttl, redislock.WithWatchdog())
						require.NoError(t, err)
						ctx, cancel := lock.Context(t.Context())
						defer cancel()
						time.Sleep(10 * ttl)
						synctest.Wait()
						require.Equal(t, ttl, r.TTL("lock:a"), "a renewal has just been confirmed")
						sent := time.Now()
						outages[outage].begin(r)

						fakeredis.AwaitClosed(t, lock.Done())
						require.Equal(t, fakeredis.Validity(ttl), time.Since(sent))
						require.Equal(t, lock.Token(), r.Value("lock:a"), "the key must outlive the handle")
						requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrLost)
						require.ErrorContains(t, lock.Err(), "renewing it failed", "the error must give the reason")
						fakeredis.AwaitClosed(t, ctx.Done())
						require.Same(t, lock.Err(), context.Cause(ctx))
						require.Len(t, r.Logged("lock lost"), 1)
						outages[outage].end(r)
						fakeredis.RequireNoGoroutines(t)
					})
				})
			}
		}
	}
}

func TestRandomStallReportsLossBeforeKeyExpires(t *testing.T) {
	const ttl = 3 * time.Second
	for range 25 {
		after := rand.N(10 * time.Second)
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			r.Net.SetLatency(func() time.Duration { return rand.N(100 * time.Millisecond) })
			lock := r.acquire("a", ttl, redislock.WithWatchdog())
			time.Sleep(after)
			r.Net.Stall()
			fakeredis.AwaitClosed(t, lock.Done())
			require.Equal(t, lock.Token(), r.Value("lock:a"), "silence after %s", after)
			require.GreaterOrEqual(t, r.TTL("lock:a"), ttl/100)
			r.Net.Unstall()
			_ = lock.Release(t.Context())
		})
	}
}

func TestNextRenewalDetectsTakeover(t *testing.T) {
	const ttl = 3 * time.Second
	for name, value := range map[string]func(lock *redislock.Lock) string{
		"another token":    func(*redislock.Lock) string { return "other" },
		"a longer token":   func(lock *redislock.Lock) string { return lock.Token() + "x" },
		"a shorter token":  func(lock *redislock.Lock) string { return lock.Token()[:35] },
		"ours as metadata": func(lock *redislock.Lock) string { return "other " + lock.Token() },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", ttl, redislock.WithWatchdog())
				time.Sleep(10*time.Second + 1)
				require.NoError(t, r.Set("lock:a", value(lock)))
				r.SetTTL("lock:a", time.Hour)
				requireLost(t, lock, ttl/3)
				sent := r.Requests(opExtend)
				time.Sleep(20 * ttl)
				require.Equal(t, sent, r.Requests(opExtend), "renewal has stopped")
				require.Equal(t, value(lock), r.Value("lock:a"))
				require.Equal(t, time.Hour-20*ttl, r.TTL("lock:a").Round(ttl))
				require.Len(t, r.Logged(""), 1, "the loss must be logged once")
				fakeredis.RequireNoGoroutines(t)
			})
		})
	}
}

func TestRenewalNeverRecreatesKey(t *testing.T) {
	const ttl = 3 * time.Second
	for name, vanish := range map[string]func(r *fakeRedis){
		"deleted": func(r *fakeRedis) { r.Del("lock:a") },
		"expired": func(r *fakeRedis) { r.FastForward(time.Hour) },
		"flushed": func(r *fakeRedis) { r.FlushAll() },
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", ttl, redislock.WithWatchdog())
				time.Sleep(10*time.Second + 1)
				vanish(r)
				requireLost(t, lock, ttl/3)

				requireFailure(t, lock.Extend(t.Context(), ttl), opExtend, "lock:a", redislock.ErrNotHeld)
				_, err := lock.TTL(t.Context())
				require.ErrorIs(t, err, redislock.ErrNotHeld)
				require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
				require.Len(t, r.Logged("lock lost"), 1)
				time.Sleep(time.Minute)
				require.False(t, r.Exists("lock:a"))
				fakeredis.RequireNoGoroutines(t)
			})
		})
	}
}

func TestFailedRenewalIsRetried(t *testing.T) {
	const ttl = 3 * time.Second
	failures := map[string]func(r *fakeRedis){
		"EOF":             func(r *fakeRedis) { r.Net.Fail(opExtend, memnet.CutReply, 1) },
		"EOF on request":  func(r *fakeRedis) { r.Net.Fail(opExtend, memnet.CutRequest, 1) },
		"reply lost":      func(r *fakeRedis) { r.Net.Fail(opExtend, memnet.LoseReply, 1) },
		"all closed":      func(r *fakeRedis) { r.Net.Cut() },
		"short silence":   func(r *fakeRedis) { r.Net.Stall(); time.AfterFunc(1500*time.Millisecond, r.Net.Unstall) },
		"briefly refused": func(r *fakeRedis) { r.Net.Down(); time.AfterFunc(1500*time.Millisecond, r.Net.Up) },
	}
	for _, text := range []string{
		"BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.",
		"LOADING Redis is loading the dataset in memory",
		"READONLY You can't write against a read only replica.",
		"ERR Error running script: @user_script:1: -READONLY You can't write against a read only replica.",
		"TRYAGAIN Multiple keys request during rehashing of slot",
		"CLUSTERDOWN The cluster is down",
		"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
		"NOREPLICAS Not enough good replicas to write.",
		"ERR max number of clients reached",
	} {
		failures[text] = func(r *fakeRedis) { r.FailOnce(opExtend, text) }
	}
	for name, fail := range failures {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				warnings := map[string]int{"reply lost": 1}[name] // the timeout takes a third of the lease
				lock := r.acquire("a", ttl, redislock.WithWatchdog())
				time.Sleep(10 * time.Second)
				synctest.Wait()
				fail(r)
				for range 100 {
					time.Sleep(ttl / 10)
					require.NoError(t, lock.Err())
					require.Equal(t, lock.Token(), r.Value("lock:a"))
				}
				require.NoError(t, lock.Release(t.Context()))
				require.Len(t, r.Logged(""), warnings)
				fakeredis.RequireNoGoroutines(t)
			})
		})
	}
}

// One warning comes while there is still time to act, and one at the loss.
func TestFailingRenewalsAreLoggedBeforeLoss(t *testing.T) {
	const ttl = 30 * time.Second
	for name, c := range map[string]struct {
		fail func(r *fakeRedis, client *redis.Client)
		left time.Duration // lease remaining at the warning
	}{
		"silence": {func(r *fakeRedis, _ *redis.Client) { r.Net.Stall() }, ttl / 3},
		"refused": {func(r *fakeRedis, _ *redis.Client) { r.Net.Down() }, ttl / 3},
		"server error": {func(r *fakeRedis, _ *redis.Client) {
			r.FailWith(func(string) string { return "NOPERM this user has no permissions" })
		}, ttl / 3},
		"client closed": {func(_ *fakeRedis, client *redis.Client) { _ = client.Close() }, ttl * 2 / 3},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				client := r.Connect()
				lock, err := r.lockerOn(client).TryAcquire(t.Context(), "a", ttl, redislock.WithWatchdog())
				require.NoError(t, err)
				time.Sleep(time.Minute)
				c.fail(r, client)
				const warning = "renewing a lock fails"
				for len(r.Logged("")) == 0 {
					time.Sleep(100 * time.Millisecond)
				}
				left := time.Until(lock.Until())
				require.InDelta(t, c.left, left, float64(2*time.Second))
				require.Len(t, r.Logged(warning), 1)
				logged, err := time.ParseDuration(regexp.MustCompile(` left=(\S+)`).FindStringSubmatch(r.Logged(warning)[0])[1])
				require.NoError(t, err)
				require.InDelta(t, left, logged, float64(200*time.Millisecond))
				fakeredis.AwaitClosed(t, lock.Done())
				require.Len(t, r.Logged("lock lost"), 1)
				require.Len(t, r.Logged(""), 2)
				_ = r.Client.Close()
				r.Net.Up()
			})
		})
	}
}

func TestEachSeriesOfFailedRenewalsIsLogged(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 30*time.Second, redislock.WithWatchdog())
		for n := range 3 {
			r.Net.Down()
			for len(r.Logged("")) == n {
				time.Sleep(time.Second)
			}
			r.Net.Up()
			time.Sleep(time.Minute)
			require.NoError(t, lock.Err())
			require.Len(t, r.Logged(""), n+1)
		}
		require.NoError(t, lock.Release(t.Context()))
	})
}

func TestWatchdogSurvivesConnectionErrors(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		for range 3 {
			lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
			for range 20 {
				r.Net.Cut()
				r.Net.Fail(opExtend, memnet.CutReply, rand.N(3))
				// Leave time to recover before the next failures.
				time.Sleep(time.Second + rand.N(2*time.Second))
				require.NoError(t, lock.Err())
			}
			require.NoError(t, lock.Release(t.Context()))
		}
		require.Empty(t, r.Logged(""))
	})
}

func TestLossIncludesRenewalError(t *testing.T) {
	for _, reply := range []string{"NOPERM no permissions", "READONLY replica", "MISCONF unable to persist"} {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
			r.FailWith(func(op string) string {
				if op == opExtend {
					return reply
				}
				return ""
			})
			requireLost(t, lock, 3*time.Second)
			require.ErrorContains(t, lock.Err(), reply)
			require.NoError(t, lock.Release(t.Context()))
			require.False(t, r.Exists("lock:a"))
		})
	}
}

func TestMaxHoldEndsStuckHolder(t *testing.T) {
	const ttl, maxHold = 3 * time.Second, time.Second
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		start := time.Now()
		ended := make(chan error, 1)
		go func() {
			ended <- r.locker().WithLock(t.Context(), "a", ttl, func(ctx context.Context, _ *redislock.Lock) error {
				fakeredis.AwaitClosed(t, ctx.Done())
				time.Sleep(time.Minute) // far beyond the lease
				return nil
			}, redislock.WithMaxHold(maxHold))
		}()
		synctest.Wait()
		other, err := r.lockerOn(r.Connect()).Acquire(t.Context(), "a", ttl, redislock.WithWatchdog())
		require.NoError(t, err)
		require.LessOrEqual(t, time.Since(start), maxHold+ttl+10*time.Millisecond, "the waiter must not be delayed")
		err = <-ended
		require.ErrorIs(t, err, redislock.ErrLost)
		require.ErrorIs(t, err, redislock.ErrNotHeld)
		require.NoError(t, other.Err())
		require.NoError(t, other.Release(t.Context()))
	})
}

func TestWatchdogRenewsUntilMaxHold(t *testing.T) {
	const ttl, maxHold = 3 * time.Second, 20 * time.Second
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		start := time.Now()
		lock := r.acquire("a", ttl, redislock.WithWatchdog(), redislock.WithMaxHold(maxHold))
		fakeredis.AwaitClosed(t, lock.Done())
		require.Greater(t, time.Since(start), maxHold)
		require.LessOrEqual(t, time.Since(start), maxHold+ttl)
		require.ErrorContains(t, lock.Err(), "WithMaxHold")
		require.Len(t, r.Logged("WithMaxHold"), 1)
		require.Len(t, r.Logged(""), 1)
		fakeredis.RequireNoGoroutines(t)
	})
}

func TestMaxHoldCancelsRenewalInFlight(t *testing.T) {
	const ttl, maxHold = 3 * time.Second, 1500 * time.Millisecond
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		start := time.Now()
		lock := r.acquire("a", ttl, redislock.WithWatchdog(), redislock.WithMaxHold(maxHold))
		arrive := r.Net.DelayReply(opExtend)
		time.Sleep(maxHold + time.Millisecond)
		require.Equal(t, 1, r.Requests(opExtend))
		arrive()
		fakeredis.AwaitClosed(t, lock.Done())
		require.LessOrEqual(t, time.Since(start), ttl)
		require.ErrorContains(t, lock.Err(), "WithMaxHold")
	})
}

func TestEarlierLossDoesNotBlameMaxHold(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog(), redislock.WithMaxHold(time.Hour))
		r.Net.Down()
		requireLost(t, lock, 3*time.Second)
		require.ErrorContains(t, lock.Err(), "renewing it failed")
		require.NotContains(t, lock.Err().Error(), "WithMaxHold")
	})
}

func TestReleaseDoesNotWaitForRenewal(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
		arrive := r.Net.Delay(opExtend)
		time.Sleep(time.Second)
		synctest.Wait()
		require.Zero(t, fakeredis.Elapsed(func() { require.NoError(t, lock.Release(t.Context())) }))
		require.False(t, r.Exists("lock:a"))
		arrive()
		fakeredis.RequireNoGoroutines(t)
		require.Equal(t, 1, r.Requests(opExtend), "the late renewal has arrived")
		require.False(t, r.Exists("lock:a"))
		requireFailure(t, lock.Err(), opHold, "lock:a", redislock.ErrReleased)
		require.Empty(t, r.Logged(""))
	})
}

func TestSlowReleaseStopsRenewalAtOnce(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
		arrive := r.Net.Delay(opRelease)
		released := make(chan error, 1)
		go func() { released <- lock.Release(t.Context()) }()
		time.Sleep(2 * time.Second)
		arrive()
		require.NoError(t, <-released)
		require.Zero(t, r.Requests(opExtend))
	})
}

func TestWatchdogAdoptsTTLOfExtend(t *testing.T) {
	for _, ttl := range []time.Duration{time.Second, 90 * time.Second} {
		t.Run(ttl.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", 9*time.Second, redislock.WithWatchdog())
				time.Sleep(4 * time.Second)
				require.NoError(t, lock.Extend(t.Context(), ttl))
				before := r.Requests(opExtend)
				early := ttl / 3 / 32 // renewals are aligned to slots of this length
				for range 10 {
					time.Sleep(ttl / 3)
					synctest.Wait()
					require.GreaterOrEqual(t, r.TTL("lock:a"), ttl-2*early)
					require.LessOrEqual(t, r.TTL("lock:a"), ttl)
					require.WithinRange(t, lock.Until(), time.Now().Add(fakeredis.Validity(ttl)-2*early), time.Now().Add(fakeredis.Validity(ttl)))
				}
				require.Contains(t, []int{10, 11}, r.Requests(opExtend)-before)
				require.NoError(t, lock.Err())
				require.NoError(t, lock.Release(t.Context()))
			})
		})
	}
}

// An Extend without a reply may shorten the lease at any time.
func TestShorterExtendAppliesBeforeReply(t *testing.T) {
	const long, short = 30 * time.Second, time.Second
	for name, watchdog := range map[string]redislock.AcquireOption{"watchdog": redislock.WithWatchdog(), "none": redislock.WithoutWatchdog()} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", long, watchdog)
				arrive := r.Net.Delay(opShorten)
				ctx, cancel := sibling.WithTimeout(t.Context(), 10*time.Millisecond)
				defer cancel()
				requireFailure(t, lock.Extend(ctx, short), opExtend, "lock:a", context.DeadlineExceeded)
				for range 50 {
					require.LessOrEqual(t, time.Until(lock.Until()), short)
					time.Sleep(15 * time.Millisecond)
				}
				require.NoError(t, lock.Err())
				arrive()
				synctest.Wait()
				require.False(t, lock.Until().After(time.Now().Add(r.TTL("lock:a"))))
				require.NoError(t, lock.Release(t.Context()))
			})
		})
	}
}

// Redis may have executed the two in either order.
func TestRenewalOverlappingExtendIsIgnored(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 9*time.Second, redislock.WithWatchdog())
		arrive := r.Net.DelayReply(opExtend)
		time.Sleep(3 * time.Second)
		synctest.Wait()
		require.Equal(t, 9*time.Second, r.TTL("lock:a"), "the renewal has run, but its reply is delayed")
		require.NoError(t, lock.Extend(t.Context(), time.Second))
		arrive()
		synctest.Wait()
		require.Equal(t, time.Second, r.TTL("lock:a"))
		require.LessOrEqual(t, time.Until(lock.Until()), time.Second)
		require.NoError(t, lock.Release(t.Context()))
	})
}

// However requests are delayed, lost or reordered, Redis keeps the key of a
// held lock at least until Lock.Until.
func TestValidityNeverExceedsTheLease(t *testing.T) {
	t.Parallel()
	for seed := range uint64(40) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) { checkValidity(t, r, rand.New(rand.NewPCG(seed, 1))) })
		})
	}
}

func checkValidity(t *testing.T, r *fakeRedis, random *rand.Rand) {
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) + 1 }
	renewal := []redislock.AcquireOption{redislock.WithWatchdog(), redislock.WithoutWatchdog()}[random.IntN(2)]
	lock := r.acquire("a", 2*time.Second, redislock.WithMaxHold(30*time.Second), renewal)
	// A minimum latency keeps requests from executing between the two readings
	// below.
	latency := upTo(100 * time.Millisecond)
	r.Net.SetLatency(func() time.Duration { return time.Millisecond + rand.N(latency) })
	end := time.Now().Add(20 * time.Second)

	for range 1 + random.IntN(3) {
		ttls := [...]time.Duration{upTo(5 * time.Second), upTo(5 * time.Second), upTo(5 * time.Second)}
		pause := upTo(300 * time.Millisecond)
		go func() {
			for time.Now().Before(end) && lock.Err() == nil {
				ctx, cancel := sibling.WithTimeout(t.Context(), 10*time.Millisecond+rand.N(2*time.Second))
				_ = lock.Extend(ctx, redislock.MinTTL+ttls[rand.IntN(3)])
				cancel()
				time.Sleep(rand.N(pause))
			}
		}()
	}
	for time.Now().Before(end) {
		switch random.IntN(40) {
		case 0:
			r.Net.Fail(opExtend, memnet.LoseReply, 1)
		case 1:
			r.Net.Fail(opExtend, memnet.CutReply, 1)
		case 2:
			time.AfterFunc(upTo(4*time.Second), r.Net.Delay(opExtend))
		}
		time.Sleep(upTo(20 * time.Millisecond))
		left, until := r.TTL("lock:a"), lock.Until()
		if lock.Err() != nil {
			break
		}
		require.False(t, until.After(time.Now().Add(left)), "valid until %s, but the lease ends at %s", until, time.Now().Add(left))
	}
	time.Sleep(time.Minute)
	require.Error(t, lock.Err(), "renewal has stopped")
}

func TestNoPathLeaksGoroutines(t *testing.T) {
	paths := map[string]func(t *testing.T, r *fakeRedis){
		"released": func(t *testing.T, r *fakeRedis) {
			require.NoError(t, r.acquire("a", 3*time.Second, redislock.WithWatchdog()).Release(t.Context()))
		},
		"not held": func(t *testing.T, r *fakeRedis) {
			lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
			r.TakeOver("lock:a")
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		},
		"release failed": func(t *testing.T, r *fakeRedis) {
			lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
			r.Net.Down()
			require.Error(t, lock.Release(t.Context()))
		},
		"lost and never released": func(t *testing.T, r *fakeRedis) {
			lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
			r.TakeOver("lock:a")
			fakeredis.AwaitClosed(t, lock.Done())
		},
		"abandoned without watchdog": func(t *testing.T, r *fakeRedis) { r.acquire("a", time.Hour) },
		"not acquired": func(t *testing.T, r *fakeRedis) {
			r.TakeOver("lock:a")
			_, err := r.locker().TryAcquire(t.Context(), "a", time.Second, redislock.WithWatchdog())
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
		},
		"gave up waiting": func(t *testing.T, r *fakeRedis) {
			r.TakeOver("lock:a")
			ctx, cancel := sibling.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			_, err := r.locker().Acquire(ctx, "a", time.Second, redislock.WithWatchdog())
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
		},
		"error": func(t *testing.T, r *fakeRedis) {
			r.Net.Down()
			_, err := r.locker().TryAcquire(t.Context(), "a", time.Second, redislock.WithWatchdog())
			require.Error(t, err)
		},
		"canceled in flight": func(t *testing.T, r *fakeRedis) {
			r.Net.Stall()
			ctx, cancel := sibling.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			_, err := r.locker().Acquire(ctx, "a", time.Second, redislock.WithWatchdog())
			require.ErrorIs(t, err, context.DeadlineExceeded)
		},
		"calls canceled in flight": func(t *testing.T, r *fakeRedis) {
			lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
			r.Net.Stall()
			ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.Error(t, lock.Extend(ctx, time.Second))
			_, err := lock.TTL(ctx)
			require.Error(t, err)
			require.Error(t, lock.Release(ctx))
		},
		"client closed while held": func(t *testing.T, r *fakeRedis) {
			client := r.Connect()
			lock, err := r.lockerOn(client).TryAcquire(t.Context(), "a", 3*time.Second, redislock.WithWatchdog())
			require.NoError(t, err)
			require.NoError(t, client.Close())
			time.Sleep(time.Second + time.Millisecond)
			synctest.Wait()
			require.Empty(t, fakeredis.LibraryGoroutines(), "the next renewal was the last")
			requireLost(t, lock, 3*time.Second)
			requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redis.ErrClosed)
		},
		"client closed while waited for": func(t *testing.T, r *fakeRedis) {
			client := r.Connect()
			r.TakeOver("lock:a")
			time.AfterFunc(time.Second, func() { client.Close() })
			_, err := r.lockerOn(client).Acquire(t.Context(), "a", 3*time.Second)
			requireFailure(t, err, opAcquire, "lock:a", redis.ErrClosed)
		},
		"maximum hold": func(t *testing.T, r *fakeRedis) {
			fakeredis.AwaitClosed(t, r.acquire("a", 3*time.Second, redislock.WithWatchdog(), redislock.WithMaxHold(time.Second)).Done())
		},
	}
	for name, path := range paths {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				path(t, r)
				fakeredis.RequireNoGoroutines(t)
			})
		})
	}
}

func TestWatchdogRenewsAfterFailedShorterExtend(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 30*time.Second, redislock.WithWatchdog())
		r.Net.Fail(opExtend, memnet.CutRequest, retry.MaxAttempts)
		require.Error(t, lock.Extend(t.Context(), time.Second))
		time.Sleep(time.Minute)
		require.NoError(t, lock.Err())
		require.NoError(t, lock.Release(t.Context()))
	})
}

// The reply to Extend may take longer than the lease that it requests.
func TestWatchdogRenewsDuringShorterExtend(t *testing.T) {
	for name, ctx := range map[string]func(context.Context) (context.Context, context.CancelFunc){
		"ctx can end": context.WithCancel,
		"ctx cannot end": func(context.Context) (context.Context, context.CancelFunc) {
			return context.Background(), func() {}
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", 30*time.Second, redislock.WithWatchdog())
				ctx, cancel := ctx(t.Context())
				defer cancel()
				r.Net.Fail(opExtend, memnet.LoseReply, 1)
				require.NoError(t, lock.Extend(ctx, time.Second))
				time.Sleep(time.Minute)
				require.NoError(t, lock.Err())
				require.NoError(t, lock.Release(ctx))
			})
		})
	}
}

func TestLateExtendReplyKeepsLaterRenewals(t *testing.T) {
	for _, before := range []time.Duration{3 * time.Second, 30 * time.Second} {
		t.Run(before.String(), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", before, redislock.WithWatchdog())
				time.AfterFunc(4*time.Second, r.Net.DelayReply(opExtend))
				require.NoError(t, lock.Extend(context.Background(), 3*time.Second))
				time.Sleep(time.Minute)
				require.NoError(t, lock.Err())
				require.NoError(t, lock.Release(t.Context()))
			})
		})
	}
}

func TestRenewalsAreBatched(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const n, ttl = 200, 30 * time.Second
		lk := r.locker()
		var locks []*redislock.Lock
		for i := range n {
			lock, err := lk.Acquire(t.Context(), fmt.Sprint(i), ttl, redislock.WithWatchdog())
			require.NoError(t, err)
			locks = append(locks, lock)
			time.Sleep(ttl / 3 / n)
		}
		h := r.RecordTrips()
		r.Net.SetLatency(func() time.Duration { return time.Millisecond })
		time.Sleep(ttl)
		renewals := 0
		for _, size := range h.Sizes() {
			renewals += size
		}
		require.GreaterOrEqual(t, renewals, 3*n-n/10) // some may be in flight
		require.LessOrEqual(t, len(h.Sizes()), renewals/2)
		for _, lock := range locks {
			require.NoError(t, lock.Err())
			require.NoError(t, lock.Release(context.Background()))
		}
	})
}

// Locks that were acquired together must not all be renewed together.
func TestRenewalsAreSpread(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const n, ttl = 8000, 30 * time.Second // spread over two seconds
		lk := r.locker()
		locks := make([]*redislock.Lock, n)
		fakeredis.Concurrently(n, func(i int) {
			var err error
			locks[i], err = lk.TryAcquire(t.Context(), fmt.Sprint(i), ttl, redislock.WithWatchdog())
			require.NoError(t, err)
		})
		const window = 500 * time.Millisecond
		renewed, peak := r.Requests(opExtend), 0
		for range int(ttl / window) {
			time.Sleep(window)
			now := r.Requests(opExtend)
			peak = max(peak, now-renewed)
			renewed = now
		}
		require.GreaterOrEqual(t, renewed, 2*n) // the third round may be incomplete
		require.Less(t, peak, n/2, "renewals within %s", window)
		fakeredis.Concurrently(n, func(i int) { require.NoError(t, locks[i].Release(t.Context())) })
	})
}

// Without batching, ten connections would manage half of the renewals needed.
func TestThousandLocksRenewOverTenConnections(t *testing.T) {
	fakeredis.AllowPoolWaits(t)
	const n, ttl, held = 1000, 3 * time.Second, 4 * time.Second
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.Net.SetLatency(func() time.Duration { return 10 * time.Millisecond })
		lk := r.lockerOn(r.Connect(func(o *redis.Options) { o.PoolSize = 10 }))
		locks := make([]*redislock.Lock, n)
		fakeredis.Concurrently(n, func(i int) {
			var err error
			locks[i], err = lk.TryAcquire(t.Context(), fmt.Sprint(i), ttl, redislock.WithWatchdog())
			require.NoError(t, err)
		})
		time.Sleep(held)
		for _, lock := range locks {
			require.NoError(t, lock.Err())
		}
		require.GreaterOrEqual(t, r.Requests(opExtend), n*int(held/ttl))
		fakeredis.Concurrently(n, func(i int) { require.NoError(t, locks[i].Release(t.Context())) })
		require.Empty(t, r.Logged(""))
	})
}

func TestWatchdogSurvivesOutageUntilLateInLease(t *testing.T) {
	outages := map[string]func(r *fakeRedis) (end func()){
		"BUSY": func(r *fakeRedis) func() {
			r.FailWith(func(string) string { return "BUSY Redis is busy running a script" })
			return func() { r.FailWith(nil) }
		},
		"cut connections": func(r *fakeRedis) func() {
			r.Net.Fail(opExtend, memnet.CutRequest, 1000)
			return r.Net.ClearFaults
		},
		"lost replies": func(r *fakeRedis) func() {
			r.Net.Fail(opExtend, memnet.LoseReply, 1000)
			return r.Net.ClearFaults
		},
		"stall":   func(r *fakeRedis) func() { r.Net.Stall(); return r.Net.Unstall },
		"refused": func(r *fakeRedis) func() { r.Net.Down(); return r.Net.Up },
	}
	for name, begin := range outages {
		for _, ttl := range []time.Duration{time.Second, 3 * time.Second, 30 * time.Second} {
			for _, percent := range []time.Duration{80, 90, 95} {
				outage := ttl * percent / 100
				onEachBackend(t, fmt.Sprintf("%s/%s of %s", name, outage, ttl), func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
					lock, err := newLocker().TryAcquire(t.Context(), "a", ttl, redislock.WithWatchdog())
					require.NoError(t, err)
					synctest.Wait()
					for _, r := range nodes {
						r.SetRTT(time.Millisecond)
						time.AfterFunc(outage, begin(r))
					}
					time.Sleep(2 * ttl)
					require.NoError(t, lock.Err())
					require.Less(t, nodes[0].Requests(opExtend), 100, "retries must back off")
					require.NoError(t, lock.Release(t.Context()))
					fakeredis.RequireNoGoroutines(t)
				})
			}
		}
	}
}

// The extra attempts at the end of a lease must not displace a slow reply.
func TestWatchdogAcceptsSlowReplyLateInLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
		r.Net.Fail(opExtend, memnet.LoseReply, 1)
		arrive := r.Net.DelayReply(opExtend)
		r.Net.Fail(opExtend, memnet.LoseReply, 100)
		time.Sleep(2900 * time.Millisecond)
		arrive()
		time.Sleep(200 * time.Millisecond)
		require.NoError(t, lock.Err())
		require.NoError(t, lock.Release(t.Context()))
		fakeredis.RequireNoGoroutines(t)
	})
}
