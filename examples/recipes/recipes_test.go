package recipes

import (
	"context"
	"errors"
	"io"
	"log"
	"log/slog"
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
	_ "github.com/redislock/redislock/internal/test/onethread"
	"github.com/redislock/redislock/redislocktest"
)

func inVirtualTime(t *testing.T, test func(t *testing.T, r *redislocktest.Redis)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, redislocktest.New(t)) })
}

// A slowCache takes 20 ms for each read.
type slowCache struct{ redis.Cmdable }

func (c slowCache) Get(ctx context.Context, key string) *redis.StringCmd {
	time.Sleep(20 * time.Millisecond)
	return c.Cmdable.Get(ctx, key)
}

func TestCacheLoadsOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		var loads atomic.Int64
		var callers sync.WaitGroup
		// Without singleflight, 400 reads under the lock would take 8 s.
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
		defer cancel()
		for range 4 {
			cache := &Cache{Client: slowCache{r.Client()}, Locker: redislock.New(r.Client())}
			cache.Load = func(context.Context, string) (string, error) {
				loads.Add(1)
				time.Sleep(time.Second)
				return "9.90", nil
			}
			for range 100 {
				callers.Go(func() {
					value, err := cache.Get(ctx, "price")
					assert.NoError(t, err)
					assert.Equal(t, "9.90", value)
				})
			}
		}
		callers.Wait()
		assert.EqualValues(t, 1, loads.Load())
	})
}

func TestCacheFillOutlivesItsFirstCaller(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		loads := 0
		cache := &Cache{Client: r.Client(), Locker: r.Locker(), Load: func(ctx context.Context, _ string) (string, error) {
			loads++
			time.Sleep(time.Second)
			return "9.90", ctx.Err()
		}}
		impatient, cancel := context.WithTimeout(t.Context(), time.Millisecond)
		defer cancel()
		_, err := cache.Get(impatient, "price")
		require.ErrorIs(t, err, context.DeadlineExceeded)
		value, err := cache.Get(t.Context(), "price")
		require.NoError(t, err)
		assert.Equal(t, "9.90", value)
		assert.Equal(t, 1, loads)
	})
}

func TestCacheRecoversFromABrokenLoad(t *testing.T) {
	for want, load := range map[string]func(context.Context, string) (string, error){
		"deadline exceeded": func(ctx context.Context, _ string) (string, error) { <-ctx.Done(); return "", ctx.Err() },
		"bad row":           func(context.Context, string) (string, error) { panic("bad row") },
	} {
		inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
			cache := &Cache{Client: r.Client(), Locker: r.Locker(), Load: load}
			_, err := cache.Get(t.Context(), "price")
			require.ErrorContains(t, err, want)

			cache.Load = func(context.Context, string) (string, error) { return "9.90", nil }
			value, err := cache.Get(t.Context(), "price")
			require.NoError(t, err)
			require.Equal(t, "9.90", value)
		})
	}
}

// A cacheWithOutage takes Redis down right after each write.
type cacheWithOutage struct {
	redis.Cmdable
	r *redislocktest.Redis
}

func (c cacheWithOutage) Set(ctx context.Context, key string, value any, ttl time.Duration) *redis.StatusCmd {
	defer c.r.Down()
	return c.Cmdable.Set(ctx, key, value, ttl)
}

func TestCacheFailsOnlyWithoutAValue(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		failure := errors.New("the database is down")
		cache := &Cache{Client: cacheWithOutage{r.Client(), r}, Locker: r.Locker()}
		cache.Load = func(context.Context, string) (string, error) { return "", failure }
		_, err := cache.Get(t.Context(), "price")
		require.ErrorIs(t, err, failure)

		r.Hold("fill:stock")
		_, err = cache.Get(t.Context(), "stock")
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		cache.Load = func(context.Context, string) (string, error) { return "9.90", nil }
		value, err := cache.Get(t.Context(), "price")
		require.NoError(t, err, "only the release failed")
		assert.Equal(t, "9.90", value)
	})
}

func TestUnlockByNameReportsLossAndSparesOthers(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, m := t.Context(), &Mutexes{Locker: r.Locker()}
		require.NoError(t, m.Lock(ctx, "a"))
		time.Sleep(5 * time.Minute)
		require.NoError(t, m.Unlock(ctx, "a"))
		require.ErrorContains(t, m.Unlock(ctx, "a"), "not locked")

		require.NoError(t, m.Lock(ctx, "a"))
		r.Lose("a")
		require.ErrorContains(t, m.Lock(ctx, "a"), "still in use")
		require.ErrorIs(t, m.Unlock(ctx, "a"), redislock.ErrNotHeld)
		require.NoError(t, m.Lock(ctx, "a"))
		require.NoError(t, m.Unlock(ctx, "a"))
	})
}

func TestUnlockByNameOutlastsRestart(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		m := &Mutexes{Locker: r.Locker()}
		ctx, hangUp := context.WithCancel(t.Context())
		require.NoError(t, m.Lock(ctx, "a"))
		hangUp()
		r.Down()
		time.AfterFunc(3*time.Second, r.Up)
		require.NoError(t, m.Unlock(ctx, "a"))
		r.Hold("a") // fails unless the name is free
	})
}

func TestUnlockByNameGivesUp(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, m := t.Context(), &Mutexes{Locker: r.Locker()}
		unlockWithin := func(limit time.Duration) error {
			start := time.Now()
			err := m.Unlock(ctx, "a")
			require.Less(t, time.Since(start), limit)
			return err
		}
		require.NoError(t, m.Lock(ctx, "a"))
		r.Down()
		require.ErrorContains(t, unlockWithin(31*time.Second), "refused")
		r.Up()

		require.NoError(t, m.Lock(ctx, "a"))
		r.Lose("a")
		require.ErrorIs(t, unlockWithin(time.Second), redislock.ErrNotHeld)

		require.NoError(t, m.Lock(ctx, "a"))
		require.NoError(t, r.Client().Close())
		require.ErrorIs(t, unlockWithin(time.Second), redis.ErrClosed)
	})
}

func TestReleaseByToken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, here, there := t.Context(), r.Locker(), redislock.New(r.Client())
		first, err := checkOut(ctx, here, "7")
		require.NoError(t, err)
		time.Sleep(10 * time.Minute)
		_, err = checkOut(ctx, there, "7")
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, checkIn(ctx, there, "7", first))

		second, err := checkOut(ctx, here, "7")
		require.NoError(t, err)
		require.ErrorIs(t, checkIn(ctx, there, "7", first), redislock.ErrNotHeld)
		require.NoError(t, checkIn(ctx, here, "7", second))
	})
}

// A slowClient takes 10 ms to deliver each reply, or err if that is set.
type slowClient struct {
	*redis.Client
	err error
}

func (c slowClient) Process(ctx context.Context, cmd redis.Cmder) error {
	err := c.Client.Process(ctx, cmd)
	time.Sleep(10 * time.Millisecond)
	if err == nil && c.err != nil {
		cmd.SetErr(c.err)
	}
	return cmd.Err()
}

func TestDoubleClickChecksInOnce(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		client := slowClient{Client: r.Client()}
		ctx, here, there := t.Context(), redislock.New(client), redislock.New(client)
		for _, other := range []*redislock.Locker{there, here} {
			token, err := checkOut(ctx, here, "7")
			require.NoError(t, err)
			done := make(chan error)
			go func() { done <- checkIn(ctx, other, "7", token) }()
			winner, loser := checkIn(ctx, here, "7", token), <-done
			if winner != nil {
				winner, loser = loser, winner
			}
			require.NoError(t, winner)
			require.ErrorContains(t, loser, "redislock: resume", "one call should fail before it saves")
			require.ErrorIs(t, loser, redislock.ErrNotHeld)
		}
	})
}

func TestCheckInWithoutRepliesUsesUpItsToken(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, deaf := t.Context(), redislock.New(slowClient{r.Client(), io.EOF})
		token, err := checkOut(ctx, r.Locker(), "7")
		require.NoError(t, err)
		require.ErrorIs(t, checkIn(ctx, deaf, "7", token), io.EOF)
		require.ErrorIs(t, checkIn(ctx, r.Locker(), "7", token), redislock.ErrNotHeld)

		require.NoError(t, deaf.Drain(ctx))
		_, err = checkOut(ctx, r.Locker(), "7")
		require.NoError(t, err)
	})
}

func TestCheckInThatNeverArrivedCanBeRetried(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		token, err := checkOut(t.Context(), r.Locker(), "7")
		require.NoError(t, err)
		r.Down()
		require.Error(t, checkIn(t.Context(), r.Locker(), "7", token))
		r.Up()
		time.Sleep(time.Minute) // cleanup must not free the document
		require.NoError(t, checkIn(t.Context(), r.Locker(), "7", token))
	})
}

func TestCheckInOutlivesItsCaller(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, hangUp := context.WithCancel(t.Context())
		token, err := checkOut(ctx, r.Locker(), "7")
		hangUp()
		require.NoError(t, err)
		require.NoError(t, checkIn(ctx, r.Locker(), "7", token))
		_, err = checkOut(t.Context(), r.Locker(), "7")
		require.NoError(t, err)
	})
}

// The caller holds a lock of its own, and loses it while resize waits.
func TestOptionalLockReportsWorkThatNeverRan(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		r.Hold("resize:cat")
		ctx, cancel := context.WithTimeoutCause(t.Context(), time.Second, redislock.ErrLost)
		defer cancel()
		require.ErrorIs(t, resize(ctx, r.Locker(), "cat", nil), redislock.ErrNotRun)
	})
}

func TestOptionalLock(t *testing.T) {
	failed := errors.New("the work failed")
	for name, c := range map[string]struct {
		before, during func(*redislocktest.Redis)
		runs           int
		want           error
		twice          bool // the log says that the work may have run twice
	}{
		"free":               {runs: 1, want: failed},
		"taken":              {before: func(r *redislocktest.Redis) { r.Hold("resize:cat") }, want: redislock.ErrNotAcquired},
		"down":               {before: (*redislocktest.Redis).Down, runs: 1, want: failed},
		"lost while working": {during: func(r *redislocktest.Redis) { r.Lose("resize:cat") }, runs: 1, want: failed, twice: true},
		"not released":       {during: (*redislocktest.Redis).Down, runs: 1, want: failed},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
				if c.before != nil {
					c.before(r)
				}
				var logged strings.Builder
				defer log.SetOutput(log.Writer())
				log.SetOutput(&logged) // where slog's default handler writes
				// Package fakeredis has turned that handler off.
				defer slog.SetLogLoggerLevel(slog.SetLogLoggerLevel(slog.LevelWarn))
				runs := 0
				err := resize(t.Context(), r.Locker(), "cat", func(ctx context.Context) error {
					runs++
					if c.during != nil {
						c.during(r)
					}
					time.Sleep(time.Second)
					assert.NoError(t, ctx.Err())
					return failed
				})
				assert.ErrorIs(t, err, c.want)
				assert.Equal(t, c.runs, runs)
				assert.Equal(t, c.twice, strings.Contains(logged.String(), "twice"))
			})
		})
	}
}
