package api

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

// durationOptions lists the options that require a positive duration.
var durationOptions = map[string]func(time.Duration) redislock.Option{
	"WithFenceRetention": redislock.WithFenceRetention,
	"WithPollInterval":   redislock.WithPollInterval,
	"WithOutageWait":     redislock.WithOutageWait,
	"WithReplicas":       func(d time.Duration) redislock.Option { return redislock.WithReplicas(1, d) },
	"WithNodeTimeout":    redislock.WithNodeTimeout,
}

var extremeDurations = map[string]time.Duration{
	"longest":  math.MaxInt64,
	"shortest": 1,
}

// requireWorking exercises the lock operations, both without a deadline and
// with a distant one.
func requireWorking(t *testing.T, newLocker lockerFunc, ttl time.Duration, opts []redislock.Option, acquire ...redislock.AcquireOption) {
	t.Helper()
	fakeredis.SkipIfExpiryOverflows(t, ttl)
	distant, cancel := context.WithDeadline(context.Background(), time.Now().Add(math.MaxInt64))
	defer cancel()
	for _, ctx := range []context.Context{context.Background(), distant} {
		lk, other := newLocker(opts...), newLocker(opts...)
		lock, err := lk.Acquire(ctx, "a", ttl, acquire...)
		require.NoError(t, err)
		require.True(t, lock.Until().After(time.Now()), "%s", lock.Until())
		require.NoError(t, lock.Err())
		left, err := lock.TTL(ctx)
		require.NoError(t, err)
		require.Positive(t, left)
		require.NoError(t, lock.Extend(ctx, ttl))
		require.NoError(t, lock.Err())
		info, err := lk.Inspect(ctx, "a")
		require.NoError(t, err)
		require.True(t, info.Held)
		require.Positive(t, info.TTL)
		_, err = other.TryAcquire(ctx, "a", ttl, acquire...)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)

		resumed, err := other.Resume(ctx, "a", lock.Token(), ttl, acquire...)
		require.NoError(t, err)
		require.NoError(t, resumed.Err())
		waited := make(chan error, 1)
		go func() {
			waited <- lk.WithLock(ctx, "a", ttl, func(context.Context, *redislock.Lock) error { return nil }, acquire...)
		}()
		time.Sleep(10 * time.Millisecond)
		require.NoError(t, resumed.Release(ctx))
		require.NoError(t, <-waited)
		synctest.Wait()
		_, err = other.TryAcquire(ctx, "a", time.Minute)
		require.NoError(t, err, "nothing is left behind")
		require.ErrorIs(t, lock.Release(ctx), redislock.ErrNotHeld)
		time.Sleep(time.Minute + time.Second)
	}
}

func TestExtremeOptionDurations(t *testing.T) {
	t.Parallel()
	for name, option := range durationOptions {
		for size, d := range extremeDurations {
			onEachBackendFor(t, name, name+"/"+size, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
				if name == "WithFenceRetention" {
					fakeredis.SkipIfExpiryOverflows(t, d)
				}
				nodes[0].AckWait = name == "WithReplicas"
				requireWorking(t, newLocker, time.Minute, []redislock.Option{option(d)})
			})
		}
		for _, d := range []time.Duration{math.MinInt64, -1, 0} {
			require.Panics(t, func() { option(d) }, "%s(%d)", name, d)
		}
	}
}

func TestLongestDurationsTogether(t *testing.T) {
	var longest []redislock.Option
	for name, option := range durationOptions {
		if name != "WithReplicas" {
			longest = append(longest, option(math.MaxInt64))
		}
	}
	for name, acquire := range map[string][]redislock.AcquireOption{
		"no watchdog": {redislock.WithoutWatchdog()},
		"watchdog":    {redislock.WithWatchdog(), redislock.WithMaxHold(math.MaxInt64)},
	} {
		onEachBackend(t, name, func(t *testing.T, _ []*fakeRedis, newLocker lockerFunc) {
			requireWorking(t, newLocker, math.MaxInt64, longest, acquire...)
		})
	}
	t.Run("replicas", func(t *testing.T) {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			longest := append(longest, redislock.WithReplicas(1, math.MaxInt64))
			r.AckWait = true
			requireWorking(t, r.locker, math.MaxInt64, longest)
		})
	})
}

func TestExtremeTTLs(t *testing.T) {
	onEachBackend(t, "TTL", func(t *testing.T, _ []*fakeRedis, newLocker lockerFunc) {
		lk := newLocker()
		lock, err := lk.TryAcquire(t.Context(), "held", time.Minute)
		require.NoError(t, err)
		for _, ttl := range []time.Duration{math.MinInt64, -1, 0, 1} {
			for name, acquire := range acquirers {
				_, err := acquire(lk, t.Context(), "a", ttl)
				require.ErrorIs(t, err, redislock.ErrInvalidTTL, "%s(%d)", name, ttl)
			}
			_, err = lk.Resume(t.Context(), "held", lock.Token(), ttl)
			require.ErrorIs(t, err, redislock.ErrInvalidTTL)
			require.ErrorIs(t, lock.Extend(t.Context(), ttl), redislock.ErrInvalidTTL)
		}
		requireWorking(t, newLocker, math.MaxInt64, nil)
		requireWorking(t, newLocker, math.MaxInt64, nil, redislock.WithWatchdog())
	})
}

func TestExtremeMaxHolds(t *testing.T) {
	onEachBackend(t, "WithMaxHold", func(t *testing.T, _ []*fakeRedis, newLocker lockerFunc) {
		requireWorking(t, newLocker, time.Minute, nil, redislock.WithWatchdog(), redislock.WithMaxHold(math.MaxInt64))
		lock, err := newLocker().TryAcquire(t.Context(), "long", time.Minute, redislock.WithWatchdog(), redislock.WithMaxHold(math.MaxInt64))
		require.NoError(t, err)
		time.Sleep(time.Hour)
		require.NoError(t, lock.Err(), "the lock should be renewed")
		require.NoError(t, lock.Release(t.Context()))
		lock, err = newLocker().TryAcquire(t.Context(), "short", time.Minute, redislock.WithWatchdog(), redislock.WithMaxHold(1))
		require.NoError(t, err)
		requireLost(t, lock, time.Minute)
	})
}

// A custom context can report any deadline.
func TestExtremeDeadlines(t *testing.T) {
	onEachBackend(t, "deadline", func(t *testing.T, _ []*fakeRedis, newLocker lockerFunc) {
		for _, deadline := range []time.Time{{}, time.Unix(math.MinInt64, 0), time.Unix(1<<40, 0), time.Unix(1<<60, 0)} {
			ctx := unenforcedDeadline{t.Context(), deadline}
			lock, err := newLocker().TryAcquire(ctx, "a", time.Minute)
			require.NoError(t, err, "%s", deadline)
			require.NoError(t, lock.Extend(ctx, time.Minute), "%s", deadline)
			require.NoError(t, lock.Release(ctx), "%s", deadline)
			synctest.Wait()
		}
	})
}

// unenforcedDeadline is a context that reports a deadline but does not enforce
// it.
type unenforcedDeadline struct {
	context.Context
	deadline time.Time
}

func (c unenforcedDeadline) Deadline() (time.Time, bool) { return c.deadline, true }

// A poll interval of a nanosecond must not cause a busy loop.
func TestShortestPollIntervalIsBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", time.Hour)
		ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
		defer cancel()
		_, err := r.locker(redislock.WithPollInterval(1)).Acquire(ctx, "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.LessOrEqual(t, r.Requests(opAcquire), 130, "at most one attempt per 8.75 ms")
	})
}

func TestTimeoutInErrorDoesNotOverflow(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.Net.Stall()
		client := r.Connect(func(o *redis.Options) { o.ReadTimeout = time.Second })
		_, err := r.lockerOn(client, redislock.WithReplicas(1, math.MaxInt64)).TryAcquire(t.Context(), "a", time.Minute)
		require.Error(t, err)
		require.NotContains(t, err.Error(), "within -")
		r.Net.Unstall()
		time.Sleep(cleanupWindow + time.Second) // let cleanup finish
	})
}
