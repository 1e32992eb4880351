package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// A quietHost has a Locker on a cluster of two shards. The names with the tag {a}
// are on the old primary until a failover, and those with {b} on the new one.
type quietHost struct {
	*twoPrimaries
	client *redis.ClusterClient
	lk     *redislock.Locker

	reloads   atomic.Int32
	emptyMaps atomic.Int32 // how many reloads will ask a node that was removed
	hangUp    atomic.Bool  // the old primary has left a proxy behind
}

// withQuietHost runs a subtest on a host that has loaded its slot map, and takes
// reloadTime for each load.
func withQuietHost(t *testing.T, name string, reloadTime time.Duration, test func(*testing.T, *quietHost)) {
	t.Run(fmt.Sprint(name, ", reloads of ", reloadTime), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			h := &quietHost{twoPrimaries: newTwoPrimaries(t)}
			h.client = redis.NewClusterClient(&redis.ClusterOptions{
				Addrs: []string{oldAddr, newAddr}, Dialer: h.dial, DialerRetries: 1, ConnMaxIdleTime: 12 * time.Second,
				WriteBufferSize: fakeredis.WriteBufferSize, DisableIdentity: true,
				PoolSize: fakeredis.PoolSize, MaintNotificationsConfig: fakeredis.ClientOptions(nil).MaintNotificationsConfig,
				ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
					h.reloads.Add(1)
					time.Sleep(reloadTime)
					return h.slots(), nil
				},
			})
			defer time.Sleep(time.Minute) // let the reloads end
			defer h.client.Close()
			require.NoError(t, h.client.Ping(t.Context()).Err())
			h.use(t, h.client)
			test(t, h)
		})
	})
}

// use makes one call on a new Locker, and lets its connections grow old.
func (h *quietHost) use(t *testing.T, client redislock.Client) {
	h.lk = h.new.lockerOn(client)
	_, err := h.lk.Inspect(t.Context(), "{a}")
	require.NoError(t, err)
	time.Sleep(13 * time.Second)
	h.reloads.Store(0)
}

func (h *quietHost) slots() []redis.ClusterSlot {
	if h.emptyMaps.Add(-1) >= 0 {
		return nil
	}
	return []redis.ClusterSlot{
		{Start: 0, End: 8191, Nodes: []redis.ClusterNode{{Addr: newAddr}}},
		{Start: 8192, End: 16383, Nodes: []redis.ClusterNode{{Addr: h.primary()}}},
	}
}

func (h *quietHost) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if addr == oldAddr && h.hangUp.Load() {
		return nil, io.EOF // in the TLS handshake
	}
	return h.twoPrimaries.dial(ctx, network, addr)
}

func noWork(context.Context, *redislock.Lock) error { return nil }

// firstCalls cover each loop that retries a first request.
var firstCalls = map[string]func(context.Context, *redislock.Locker, string) error{
	"WithLock": func(ctx context.Context, lk *redislock.Locker, name string) error {
		return lk.WithLock(ctx, name, time.Minute, noWork, redislock.WithWait(10*time.Second))
	},
	"TryWithLock": func(ctx context.Context, lk *redislock.Locker, name string) error {
		_, err := lk.TryWithLock(ctx, name, time.Minute, noWork)
		return err
	},
	"WithLocks": func(ctx context.Context, lk *redislock.Locker, name string) error {
		return lk.WithLocks(ctx, []string{name + "1", name + "2"}, time.Minute, func(context.Context, *redislock.Locks) error { return nil })
	},
	"Once": func(ctx context.Context, lk *redislock.Locker, name string) error {
		_, err := lk.Once(ctx, name, time.Now(), time.Minute, noWork)
		return err
	},
	"Inspect": func(ctx context.Context, lk *redislock.Locker, name string) error {
		_, err := lk.Inspect(ctx, name)
		return err
	},
	"LastTick": func(ctx context.Context, lk *redislock.Locker, name string) error {
		_, err := lk.LastTick(ctx, name)
		return err
	},
}

func TestOutdatedSlotMapIsNoOutage(t *testing.T) {
	for how, leave := range map[string]func(*quietHost){
		"stopped":        func(h *quietHost) { h.old.Net.Down() },
		"behind a proxy": func(h *quietHost) { h.hangUp.Store(true) },
		"removed": func(h *quietHost) {
			h.old.FailWith(func(string) string { return "CLUSTERDOWN Hash slot not served" })
		},
	} {
		for name, call := range firstCalls {
			if how == "behind a proxy" && name == "Inspect" {
				continue // it has no write sensor, so this looks like a dead connection
			}
			for reloadTime, endless := range map[time.Duration]bool{50 * time.Millisecond: true, 400 * time.Millisecond: false} {
				withQuietHost(t, how+", "+name, reloadTime, func(t *testing.T, h *quietHost) {
					h.failOver()
					leave(h)
					ctx := t.Context()
					if endless {
						ctx = context.Background()
					}
					require.NoError(t, call(ctx, h.lk, "{a}"))
				})
			}
		}
	}
}

func TestCallForDeadShardFailsSoon(t *testing.T) {
	for name, call := range firstCalls {
		withQuietHost(t, name, 200*time.Millisecond, func(t *testing.T, h *quietHost) {
			h.old.Net.Down()
			require.ErrorContains(t, call(t.Context(), h.lk, "{a}"), "refused")
			assert.LessOrEqual(t, h.reloads.Load(), int32(1))
		})
		withQuietHost(t, name, 5*time.Second, func(t *testing.T, h *quietHost) {
			h.old.Net.Down()
			start := time.Now()
			var callers sync.WaitGroup
			for range 5 {
				callers.Go(func() { assert.ErrorContains(t, call(t.Context(), h.lk, "{a}"), "refused") })
			}
			callers.Wait()
			assert.Less(t, time.Since(start), 1200*time.Millisecond) // go-redis redials for a batch

			const limit = 200 * time.Millisecond
			ctx, cancel := context.WithTimeout(t.Context(), limit)
			defer cancel()
			start = time.Now()
			err := call(ctx, h.lk, "{a}")
			assert.Less(t, time.Since(start), limit+50*time.Millisecond)
			assert.ErrorIs(t, err, context.DeadlineExceeded)
			assert.ErrorContains(t, err, "refused")
		})
	}
}

func TestWaitThatEndsOnDeadShardReportsOutage(t *testing.T) {
	withQuietHost(t, "a held name", 5*time.Second, func(t *testing.T, h *quietHost) {
		h.old.acquire("{a}", time.Hour)
		time.AfterFunc(time.Millisecond, h.old.Net.Down)
		_, err := h.lk.Acquire(t.Context(), "{a}", time.Minute, redislock.WithWait(200*time.Millisecond))
		assert.ErrorContains(t, err, "refused")
		assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
	})
}

// A client whose map lacks a dead primary's slots asks another node, and is sent back.
func TestRedirectsKeepCallWaitingOnlyWhileTheyLast(t *testing.T) {
	const redirecting = 5 * time.Second
	redirect := func(h *quietHost, then func()) {
		h.old.FailWith(func(string) string { return "MOVED 15495 " + oldAddr })
		time.AfterFunc(redirecting, then)
	}
	for _, name := range []string{"WithLock", "WithLocks", "Once"} {
		call := firstCalls[name]
		withQuietHost(t, name+" on a dead shard", 0, func(t *testing.T, h *quietHost) {
			redirect(h, h.old.Net.Down)
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			start := time.Now()
			err := call(ctx, h.lk, "{a}")
			require.Error(t, err)
			assert.Regexp(t, "refused|closed pipe", err.Error()) // the last attempt may use an old connection
			assert.Less(t, time.Since(start), redirecting+2*time.Second)
		})
		withQuietHost(t, name+" on a moving slot", 0, func(t *testing.T, h *quietHost) {
			redirect(h, func() { h.old.FailWith(nil) })
			var callers sync.WaitGroup
			callers.Go(func() {
				_, err := h.lk.Acquire(t.Context(), "{a}", time.Minute, redislock.WithWait(time.Second))
				assert.ErrorContains(t, err, "MOVED")
				assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
			})
			synctest.Wait() // so that the patient calls queue behind it
			for range 2 {
				callers.Go(func() { assert.NoError(t, call(t.Context(), h.lk, "{a}")) })
			}
			callers.Wait()
		})
	}
}

func TestDeadShardDelaysNoOther(t *testing.T) {
	withQuietHost(t, "calls and renewals", 5*time.Second, func(t *testing.T, h *quietHost) {
		call := firstCalls["WithLock"]
		renewed := h.new.acquireWith(h.lk, "{b}renewed", 100*time.Millisecond, redislock.WithWatchdog())
		h.old.Net.Down()
		var callers sync.WaitGroup
		for i := range 30 {
			callers.Go(func() { assert.Error(t, call(t.Context(), h.lk, fmt.Sprint("{a}", i))) })
			time.Sleep(20 * time.Millisecond)
			start := time.Now()
			assert.NoError(t, call(t.Context(), h.lk, "{b}"))
			assert.Zero(t, time.Since(start))
		}
		callers.Wait()
		require.NoError(t, renewed.Err())
		require.NoError(t, renewed.Release(t.Context()))
	})
}

// A healthAwareClient finds no primary once it has reloaded its map, as go-redis
// 9.24 does for a failed shard. Each request then costs that version three reloads.
type healthAwareClient struct {
	*redis.ClusterClient
	failed   atomic.Bool
	requests atomic.Int32 // since it failed
}

var errNotOnline = errors.New("the primary is not online")

func (c *healthAwareClient) ForEachMaster(ctx context.Context, fn func(context.Context, *redis.Client) error) error {
	defer c.failed.Store(true)
	return c.ClusterClient.ForEachMaster(ctx, fn)
}

func (c *healthAwareClient) MasterForKey(ctx context.Context, key string) (*redis.Client, error) {
	if c.failed.Load() {
		return nil, errNotOnline
	}
	return c.ClusterClient.MasterForKey(ctx, key)
}

func (c *healthAwareClient) Process(ctx context.Context, cmd redis.Cmder) error {
	if c.failed.Load() {
		c.requests.Add(1)
	}
	return c.ClusterClient.Process(ctx, cmd)
}

func TestRetriesTrustOnlyFreshSlotMap(t *testing.T) {
	withQuietHost(t, "no primary", 50*time.Millisecond, func(t *testing.T, h *quietHost) {
		call, client := firstCalls["WithLock"], &healthAwareClient{ClusterClient: h.client}
		h.use(t, client)
		h.old.Net.Down()
		require.ErrorIs(t, call(t.Context(), h.lk, "{a}"), errNotOnline)
		assert.Zero(t, client.requests.Load())

		h.old.Net.Up()
		time.Sleep(time.Second)
		require.NoError(t, call(t.Context(), h.lk, "{a}"))
	})
}

func TestEmptySlotMapIsNoEmptyList(t *testing.T) {
	withQuietHost(t, "one lock", 0, func(t *testing.T, h *quietHost) {
		h.old.acquire("{a}", time.Hour)
		list := func() (names []string, err error) {
			for info, err := range h.lk.List(t.Context(), "") {
				if err != nil {
					return names, err
				}
				names = append(names, info.Name)
			}
			return names, nil
		}
		h.emptyMaps.Store(1)
		names, err := list()
		require.NoError(t, err)
		assert.Equal(t, []string{"{a}"}, names)

		h.emptyMaps.Store(1000)
		_, err = list()
		assert.ErrorContains(t, err, "no primary")
		_, err = h.lk.Check(t.Context())
		assert.ErrorContains(t, err, "no primary")
	})
}
