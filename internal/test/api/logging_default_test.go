package api

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

func TestHealthyProgramLogsNothingByDefault(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.Log.Level = slog.LevelDebug
		r.CaptureDefaultLog()
		ctx, lk := t.Context(), redislock.New(r.Client)

		r.acquireWith(lk, "throttle", time.Minute)
		hungUp, cancel := sibling.WithTimeout(ctx, time.Second)
		defer cancel()
		require.Error(t, lk.WithLock(hungUp, "throttle", time.Minute, doNothing))
		require.NoError(t, lk.WithLock(ctx, "throttle", time.Minute, doNothing), "after a long wait")

		_, err := lk.AcquireAll(ctx, []string{"a", "b"}, time.Second)
		require.NoError(t, err)
		_, err = lk.Resume(ctx, "c", r.acquireWith(lk, "c", time.Second).Token(), time.Second, redislock.WithNewToken())
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.Empty(t, r.Logged(""))
	})
}

func TestIncidentsReachTheDefaultLogger(t *testing.T) {
	expired := func(r *fakeRedis, lk *redislock.Locker, opts ...redislock.AcquireOption) *redislock.Lock {
		defer time.Sleep(time.Minute)
		return r.acquireWith(lk, "a", time.Second, opts...)
	}
	for name, c := range map[string]struct {
		message string
		happen  func(*fakeRedis, *redislock.Locker)
	}{
		"late Release": {"nothing to release", func(r *fakeRedis, lk *redislock.Locker) {
			require.ErrorIs(r.T, expired(r, lk).Release(r.T.Context()), redislock.ErrNotHeld)
		}},
		"late Extend": {"lock lost", func(r *fakeRedis, lk *redislock.Locker) {
			lock := expired(r, lk)
			require.ErrorIs(r.T, lock.Extend(r.T.Context(), time.Second), redislock.ErrNotHeld)
			require.ErrorIs(r.T, lock.Release(r.T.Context()), redislock.ErrNotHeld)
		}},
		"renewed lock": {"lock lost", func(r *fakeRedis, lk *redislock.Locker) {
			expired(r, lk, redislock.WithWatchdog(), redislock.WithMaxHold(time.Second))
		}},
		"bare number": {"may lack a unit", func(r *fakeRedis, lk *redislock.Locker) { expired(r, lk, redislock.WithWait(5)) }},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := redislock.New(r.Client) // before the program sets its logger
				r.CaptureDefaultLog()
				c.happen(r, redislock.New(r.Client, redislock.WithLogger(nil)))
				require.Empty(t, r.Logged(""))
				c.happen(r, lk)
				require.Equal(t, 1, r.Log.Count(), "the program may exit now")
				require.Len(t, r.Logged(c.message), 1)
			})
		})
	}
}

func TestOutageLogsLittleBesideItsLossesByDefault(t *testing.T) {
	redisserver.SkipIfShort(t)
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const names = 50
		r.CaptureDefaultLog()
		lk := redislock.New(r.Client)
		ctx, cancel := sibling.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		time.AfterFunc(time.Second, func() { failFor([]*fakeRedis{r}, "", loadingReply, time.Minute) })
		fakeredis.Concurrently(3*names, func(i int) {
			for ctx.Err() == nil {
				_ = lk.WithLock(ctx, fmt.Sprint(i%names), 30*time.Second, func(ctx context.Context, _ *redislock.Lock) error {
					<-ctx.Done()
					return nil
				})
			}
		})
		require.NoError(t, lk.Drain(t.Context()))
		t.Log(len(r.Logged("")), "lines")
		require.Len(t, r.Logged("lock lost"), names)
		require.NotEmpty(t, r.Logged("renewing a lock fails"))
		require.NotEmpty(t, r.Logged("while Redis does not serve"))
		require.Less(t, len(r.Logged("")), names+names/2)
	})
}
