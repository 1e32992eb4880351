package api

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// defaultRetention is the lifetime of a fence record that the manual states.
const defaultRetention = 5 * time.Minute

func TestNamesThatAreUsedOnceLeaveNothingAfterRetention(t *testing.T) {
	onEachBackend(t, "default", func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
		lk := newLocker()
		for i := range 10 {
			require.NoError(t, nodes[0].acquireWith(lk, strconv.Itoa(i), 30*time.Second).Release(t.Context()))
		}
		time.Sleep(defaultRetention + time.Second)
		for _, r := range nodes {
			require.Empty(t, r.Client.Keys(t.Context(), "*").Val())
		}
	})
}

// The clock goes back to before the last fence, just before its record expires.
func TestFencesGrowIfClockGoesBackWithinRetention(t *testing.T) {
	for retention, opts := range map[time.Duration][]redislock.Option{
		defaultRetention: nil,
		time.Hour:        {redislock.WithFenceRetention(time.Hour)},
	} {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			lk := r.locker(opts...)
			first := r.acquireWith(lk, "a", time.Second)
			require.NoError(t, first.Release(t.Context()))
			time.Sleep(retention - 2*time.Second)
			r.SetTime(time.Now().Add(time.Second - retention))
			require.Greater(t, r.acquireWith(lk, "a", time.Second).Fence(), first.Fence(), retention)
		})
	}
}

func TestLockHeldForHoursKeepsFenceAndAge(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const hours = 2 * time.Hour
	for name, c := range map[string]struct {
		ttl  time.Duration
		opts []redislock.AcquireOption
	}{
		"renewed":           {2 * time.Minute, []redislock.AcquireOption{redislock.WithWatchdog()}},
		"rarely renewed":    {time.Hour, []redislock.AcquireOption{redislock.WithWatchdog()}},
		"one lease":         {hours + 10*time.Minute, nil},
		"shared, renewed":   {2 * time.Minute, []redislock.AcquireOption{redislock.WithShared(), redislock.WithWatchdog()}},
		"shared, one lease": {hours + 10*time.Minute, []redislock.AcquireOption{redislock.WithShared()}},
	} {
		for _, grant := range []string{"free", "handed over"} {
			onEachBackend(t, name+"/"+grant, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
				if grant == "handed over" {
					previous := nodes[0].acquireWith(newLocker(), "a", time.Minute)
					time.AfterFunc(time.Second, func() { _ = previous.Release(t.Context()) })
				}
				lk := newLocker()
				lock, err := lk.Acquire(t.Context(), "a", c.ttl, c.opts...)
				require.NoError(t, err)
				fence, granted := lock.Fence(), time.Now()
				var slack float64
				if len(nodes) > 1 { // a server that votes late records a later fence
					slack = float64(time.Second.Microseconds())
				}

				for range 2 {
					time.Sleep(hours)
					info, err := lk.Inspect(t.Context(), "a")
					require.NoError(t, err)
					require.InDelta(t, fence, info.Fence, slack)
					require.WithinDuration(t, granted, info.Since, time.Second)
					lock, err = newLocker().Resume(t.Context(), "a", lock.Detach(), c.ttl, c.opts...)
					require.NoError(t, err)
					require.InDelta(t, fence, lock.Fence(), slack)
				}
				require.NoError(t, lock.Release(t.Context()))
			})
		}
	}
}

// The server that is ahead mints one fence and goes away.
func TestQuorumFencesGrowWithClocksADayApart(t *testing.T) {
	const day = 24 * time.Hour
	for _, pause := range []time.Duration{2 * defaultRetention, day - time.Minute, day + time.Minute, 2 * day} {
		for _, mode := range []redislock.AcquireOption{nil, redislock.WithShared()} {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				q.setClocks(day)
				q.nodes[2].SetRTT(time.Millisecond) // so that the first node's vote counts
				first := q.acquire("a", time.Minute, mode)
				require.Greater(t, first.Fence(), time.Now().Add(day-time.Second).UnixMicro())
				require.NoError(t, first.Release(t.Context()))
				q.nodes[0].Net.Down()
				time.Sleep(pause)
				next := q.acquire("a", time.Minute, mode)
				require.Greater(t, next.Fence(), first.Fence(), pause)
				require.NoError(t, next.Release(t.Context()))
				time.Sleep(cleanupWindow)
			})
		}
	}
}

func TestFenceRetention(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		_, err := r.locker(redislock.WithFenceRetention(10*time.Minute)).TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.Equal(t, 10*time.Minute, r.TTL("{lock:a}:fence"))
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

func TestRateOfNewNamesIsLoggedOnce(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.StubReply("acquire", "1 1")
		lk := r.locker(redislock.WithFenceRetention(time.Hour)) // so that few names suffice
		for i := range 21_000 {
			r.acquireWith(lk, strconv.Itoa(i), time.Minute).Detach()
			time.Sleep(4 * time.Millisecond)
		}
		synctest.Wait()
		require.Len(t, r.Logged("WithFenceRetention"), 1)
	})
}
