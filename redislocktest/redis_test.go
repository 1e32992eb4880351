package redislocktest_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

func TestHoldAndFree(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t)
		r.Hold("a")
		_, err := r.Locker().TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		info, err := r.Locker().Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.Equal(t, "somebody else", info.Metadata)

		first, second := redislock.New(r.Client()), redislock.New(r.Client())
		one, two := wait(t, first, "a", time.Minute), wait(t, second, "a", time.Minute)
		r.Free("a")
		lock := granted(t, one)
		require.Empty(t, two, "the second waiter was served early")
		require.NoError(t, lock.Release(t.Context()))
		require.NoError(t, granted(t, two).Release(t.Context()))
		r.Hold("a")
	})
}

func TestHoldIsRenewed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := redislocktest.New(t)
		r.Hold("a")
		time.Sleep(24 * time.Hour)
		_, err := r.Locker().TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		r.Free("a")
	})
}

func TestLose(t *testing.T) {
	for name, opts := range map[string][]redislock.AcquireOption{
		"with a watchdog":    {redislock.WithWatchdog(), redislock.WithMetadata("me")},
		"without a watchdog": nil,
	} {
		t.Run(name, func(t *testing.T) {
			onEachBackend(t, func(t *testing.T, r *redislocktest.Redis) {
				lock := acquire(t, r.Locker(), "a", time.Hour, opts...)
				other := acquire(t, r.Locker(), "b", time.Hour, opts...)
				r.Lose("a")
				requireLost(t, lock)
				require.NoError(t, other.Release(t.Context()))
				require.NoError(t, acquire(t, r.Locker(), "a", time.Hour).Release(t.Context()))
			})
		})
	}
}

// Parallel tests use the same names and share the registry of Lockers.
func TestServersAreIsolated(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r, another := redislocktest.New(t), redislocktest.New(t)
		lock, stays := acquire(t, r.Locker(), "a", time.Hour), acquire(t, another.Locker(), "a", time.Hour)
		r.Lose("a")
		r.Advance(24 * time.Hour)
		requireLost(t, lock)
		require.NoError(t, stays.Release(t.Context()))
	})
}

func TestOwnLockerOnWrappedClient(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t, redislock.WithPrefix("shop:"))
		lk := redislock.New(struct{ *redis.Client }{r.Client()}, redislock.WithPrefix("shop:"))
		lock := acquire(t, lk, "a", time.Hour)
		require.Equal(t, "shop:a", lock.Key())
		r.Lose("a")
		requireLost(t, lock)
		r.Hold("a")
		got := wait(t, lk, "a", time.Hour)
		r.Free("a")
		lock = granted(t, got)
		r.Advance(time.Hour)
		requireLost(t, lock)
	})
}

func TestLoseEndsHolderBeforeNextGrant(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t)
		lock := acquire(t, r.Locker(), "a", time.Hour)
		for range 20 {
			released := make(chan error)
			go func() {
				<-lock.Done()
				released <- lock.Release(context.Background())
			}()
			got := wait(t, redislock.New(r.Client()), "a", time.Hour)
			next := make(chan result)
			go func() {
				won := <-got
				won.err = errors.Join(won.err, errUnlessLost(lock))
				next <- won
			}()
			r.Lose("a")
			require.ErrorIs(t, <-released, redislock.ErrNotHeld)
			lock = granted(t, next)
		}
	})
}

func errUnlessLost(lock *redislock.Lock) error {
	if errors.Is(lock.Err(), redislock.ErrLost) {
		return nil
	}
	return fmt.Errorf("the previous holder is still live: %w", lock.Err())
}

func TestLoseInsideWithLock(t *testing.T) {
	onEachBackend(t, func(t *testing.T, r *redislocktest.Redis) {
		err := r.Locker().WithLock(t.Context(), "a", time.Hour, func(ctx context.Context, _ *redislock.Lock) error {
			r.Lose("a")
			<-ctx.Done()
			require.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)
			return nil
		})
		require.ErrorIs(t, err, redislock.ErrLost)
	})
}

func TestDownAndUp(t *testing.T) {
	onEachBackend(t, func(t *testing.T, r *redislocktest.Redis) {
		kept := acquire(t, r.Locker(), "kept", time.Hour, redislock.WithWatchdog())
		lost := acquire(t, r.Locker(), "lost", time.Hour)
		r.Hold("awaited")
		got := wait(t, r.Locker(), "awaited", time.Hour)
		r.Down()
		_, err := r.Locker().TryAcquire(t.Context(), "a", time.Hour)
		require.ErrorContains(t, err, "connection refused")
		require.NotErrorIs(t, err, redislock.ErrNotAcquired)
		require.Error(t, r.Client().Ping(t.Context()).Err())
		r.Lose("lost")
		require.ErrorIs(t, lost.Err(), redislock.ErrLost)
		r.Hold("taken meanwhile")
		r.Free("awaited")
		r.Up()
		granted(t, got)
		_, err = r.Locker().TryAcquire(t.Context(), "taken meanwhile", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, kept.Release(t.Context()))
	})
}

func TestUpDiscardsClosedIdleConnections(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t)
		fillPool(t, r.Client())
		r.Down()
		r.Up()
		acquire(t, r.Locker(), "a", time.Hour)
	})
}

// fillPool leaves more idle connections than any call has attempts.
func fillPool(t *testing.T, client *redis.Client) {
	t.Helper()
	var conns []*redis.Conn
	for range 20 {
		conn := client.Conn()
		require.NoError(t, conn.Ping(t.Context()).Err())
		conns = append(conns, conn)
	}
	for _, conn := range conns {
		require.NoError(t, conn.Close())
	}
	require.EqualValues(t, 20, client.PoolStats().IdleConns)
}

// On Windows, go-redis uses an idle connection without checking it.
func TestDownAndUpWithoutCheckOfIdleConnections(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		ctx, r := t.Context(), redislocktest.New(t)
		client, dial := r.Client(), r.Client().Options().Dialer
		client.Options().Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dial(ctx, network, addr)
			return struct{ net.Conn }{conn}, err // hides SyscallConn
		}
		lock := acquire(t, r.Locker(), "a", time.Hour)
		fillPool(t, client)
		r.Down()
		require.ErrorContains(t, client.Ping(ctx).Err(), "connection refused")
		require.ErrorContains(t, lock.Release(ctx), "connection refused")
		require.NoError(t, lock.Err(), "nothing was sent")
		r.Up()
		require.NoError(t, lock.Release(ctx))

		// These calls make only one attempt.
		client.Options().MaxRetries = 0
		for range 2 {
			require.NoError(t, client.Ping(ctx).Err())
			_, err := client.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Ping(ctx).Err() })
			require.NoError(t, err)
			r.Down()
			r.Up()
		}
	})
}

// noCommands is a hook that fails the test on any command.
type noCommands struct{ t *testing.T }

func (noCommands) DialHook(next redis.DialHook) redis.DialHook { return next }

func (h noCommands) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(_ context.Context, cmd redis.Cmder) error { h.t.Errorf("the hook saw %v", cmd); return nil }
}

func (h noCommands) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(_ context.Context, cmds []redis.Cmder) error { h.t.Errorf("the hook saw %v", cmds); return nil }
}

func TestUpTakesNoTimeAndShowsHooksNoCommand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, began := redislocktest.New(t), time.Now()
		fillPool(t, r.Client())
		r.Client().AddHook(noCommands{t})
		r.Down()
		r.Up()
		require.Zero(t, time.Since(began))
		require.Positive(t, r.Client().Options().MaxRetries)
	})
}

func TestMisuseFailsTest(t *testing.T) {
	for want, test := range map[string]func(r *redislocktest.Redis){
		`redislocktest: Free("a"): Hold has not taken it`: func(r *redislocktest.Redis) {
			_, _ = r.Locker().TryAcquire(context.Background(), "a", time.Hour)
			r.Free("a")
		},
		`redislocktest: Free("b"): Hold has not taken it`: func(r *redislocktest.Redis) {
			r.Hold("b")
			r.Free("b")
			r.Free("b")
		},
		`redislocktest: Free("c"): Hold has taken it, and Lose or Advance has ended that: `: func(r *redislocktest.Redis) {
			r.Hold("c")
			r.Lose("c")
			r.Free("c")
		},
		`redislocktest: Free("d"): Hold has taken it, and Lose or Advance has ended that: `: func(r *redislocktest.Redis) {
			r.Hold("d")
			r.Advance(time.Second)
			r.Free("d")
		},
		`redislocktest: Lose("e"): nobody holds "shop:e"`: func(r *redislocktest.Redis) { r.Lose("e") },
		`redislocktest: Hold("f"): redislock: acquire "shop:f": `: func(r *redislocktest.Redis) {
			r.Hold("f")
			r.Hold("f")
		},
		`redislocktest: Hold(""): redislock: acquire "shop:": invalid lock name`: func(r *redislocktest.Redis) { r.Hold("") },
		`redislocktest: Lose(""): redislock: inspect "shop:": invalid lock name`: func(r *redislocktest.Redis) { r.Lose("") },
		`redislocktest: Advance(-1s): `:                                          func(r *redislocktest.Redis) { r.Advance(-time.Second) },
		`redislocktest: Advance(876000h0m0s): `: func(r *redislocktest.Redis) {
			r.Advance(time.Hour)
			r.Advance(100 * 365 * 24 * time.Hour)
		},
	} {
		t.Run(want, func(t *testing.T) {
			t.Parallel()
			failure := failureOf(t, test, redislock.WithPrefix("shop:"))
			require.True(t, strings.HasPrefix(failure, want), "%s", failure)
		})
	}
}

// A test can check logs and metrics without waiting. Hold appears in neither.
func TestLossesAreReportedAtOnce(t *testing.T) {
	for name, end := range map[string]func(r *redislocktest.Redis){
		"Lose":    func(r *redislocktest.Redis) { r.Lose("a") },
		"Advance": func(r *redislocktest.Redis) { r.Advance(time.Hour) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { // a busy machine could exceed the wait for the logger
				log, events := lines{pause: 10 * time.Millisecond}, lines{pause: 10 * time.Millisecond}
				r := redislocktest.New(t, redislock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))),
					redislock.WithObserver(func(_ context.Context, e redislock.Event) { fmt.Fprintln(&events, e.Kind, e.Name) }))
				r.Hold("b")
				acquire(t, r.Locker(), "a", time.Hour)
				end(r)
				require.Equal(t, "acquired a\nlost a\n", events.String())
				require.Equal(t, 1, strings.Count(log.String(), "\n"), "%s", &log)
				require.Contains(t, log.String(), "lock lost")
			})
		})
	}
}

// A logger that writes to a finished test would panic.
func TestNothingIsLoggedAfterTheTest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log lines
		failureOf(t, func(r *redislocktest.Redis) {
			for _, opt := range []redislock.AcquireOption{redislock.WithWatchdog(), redislock.WithoutWatchdog()} {
				_, err := r.Locker().TryAcquire(context.Background(), fmt.Sprintf("%p", opt), time.Hour, opt)
				require.NoError(t, err)
			}
			require.NoError(t, r.Client().FlushAll(context.Background()).Err())
			_, err := r.Locker().TryAcquire(context.Background(), "a", time.Hour)
			require.NoError(t, err)
		}, redislock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		time.Sleep(2 * time.Hour)
		require.Empty(t, log.String())
	})
}

type lines struct {
	pause time.Duration
	mu    sync.Mutex
	text  strings.Builder
}

func (l *lines) Write(p []byte) (int, error) {
	time.Sleep(l.pause)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(p)
}

func (l *lines) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.String()
}

func TestReplicasAcknowledge(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t, redislock.WithReplicas(2, time.Second))
		require.NoError(t, acquire(t, r.Locker(), "a", time.Hour).Release(t.Context()))
	})
}

// The batch exceeds what the server reads before it replies.
func TestLongBatches(t *testing.T) {
	inBoth(t, func(t *testing.T) {
		r := redislocktest.New(t)
		batch := r.Client().Pipeline()
		for i := range 5000 {
			batch.Set(t.Context(), fmt.Sprint("key", i), strings.Repeat("x", 100), 0)
		}
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		defer cancel()
		_, err := batch.Exec(ctx)
		require.NoError(t, err)
	})
}
