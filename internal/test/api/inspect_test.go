package api

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func (r *fakeRedis) inspect(name string) redislock.Info {
	r.T.Helper()
	info, err := r.locker().Inspect(r.T.Context(), name)
	require.NoError(r.T, err)
	return info
}

func TestInspectReportsServerState(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		inspect := func() redislock.Info {
			info, err := lk.Inspect(t.Context(), "a")
			require.NoError(t, err)
			return info
		}
		require.Equal(t, redislock.Info{Name: "a"}, inspect())
		require.Empty(t, r.Keys(), "Inspect writes nothing")

		lock := r.acquire("a", time.Minute)
		time.Sleep(time.Second)
		require.Equal(t, infoOf(lock, "", 59*time.Second), inspect())

		require.NoError(t, lock.Release(t.Context()))
		require.Equal(t, redislock.Info{Name: "a", Fence: lock.Fence()}, inspect(), "the fence outlives the lock")

		require.NoError(t, r.Set("lock:a", "foreign"))
		require.Equal(t, redislock.Info{Name: "a", Held: true, Holders: 1, HeldBy: []string{""}, Token: "foreign", TTL: -1, Fence: lock.Fence()}, inspect(), "a foreign lock without an expiry")

		require.NoError(t, r.Set("lock:a", ""))
		require.True(t, inspect().Held)
	})
}

// Since is the server's time of the grant, and survives extensions.
func TestInfoSince(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		granted := time.Now()
		lock := r.acquire("a", time.Minute)
		time.Sleep(30 * time.Second)
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		require.WithinDuration(t, granted, r.inspect("a").Since, 0)
		waiter := waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Minute)
		time.Sleep(10 * time.Second)
		require.NoError(t, lock.Release(t.Context()))
		got := <-waiter
		require.NoError(t, got.err)
		require.WithinDuration(t, got.at, r.inspect("a").Since, 0)
		require.NoError(t, got.lock.Release(t.Context()))
		require.Zero(t, r.inspect("a").Since, "the fence record belongs to the previous holder")

		r.TakeOver("lock:a") // by another library
		require.NotZero(t, r.inspect("a").Fence)
		require.Zero(t, r.inspect("a").Since)
	})
}

// Without a fence record, Since is the zero time rather than 1970.
func TestInfoSinceWithoutARecord(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", time.Minute)
		r.Del("{lock:a}:fence")
		info := r.inspect("a")
		require.True(t, info.Held)
		require.Zero(t, info.Since)
	})
}

// Queue shows processes in the order in which they will be served.
func TestInfoQueue(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Hour, redislock.WithMetadata("holder"))
		want := []string{"one", "", "two words 3 abc", "line\nbreak \x00\xff", "lock 5 5 5 x y"}
		var waiters []<-chan acquired
		for _, metadata := range want {
			waiters = append(waiters, waitFor(t.Context(), r.lockerOn(r.Connect()), "a", time.Hour, redislock.WithMetadata(metadata)))
			time.Sleep(time.Second)
		}
		info := r.inspect("a")
		require.Equal(t, "holder", info.Metadata)
		require.Equal(t, len(want), info.Waiters)
		require.Equal(t, want, info.Queue)
		for i, waiter := range waiters {
			require.NoError(t, lock.Release(t.Context()))
			got := <-waiter
			require.NoError(t, got.err)
			lock = got.lock
			info = r.inspect("a")
			require.Equal(t, want[i], info.Metadata)
			require.Equal(t, append([]string(nil), want[i+1:]...), info.Queue)
		}
	})
}

func TestInfoQueueIsBounded(t *testing.T) {
	for name, test := range map[string]struct {
		metadata string
		tickets  int
		want     int
	}{
		"many waiters":  {"m", 250, 100},
		"long metadata": {strings.Repeat("m", 20<<10), 10, 3},
		"longest":       {strings.Repeat("m", redislock.MaxMetadata), 2, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				for i := range test.tickets {
					_, err := r.ZAdd("{lock:a}:queue", float64(i), "t"+strings.Repeat("x", i)+" 1000 5 1 inbox "+test.metadata)
					require.NoError(t, err)
				}
				info := r.inspect("a")
				require.Equal(t, test.tickets, info.Waiters)
				require.Len(t, info.Queue, test.want)
				require.Equal(t, test.metadata, info.Queue[0])
			})
		})
	}
}
