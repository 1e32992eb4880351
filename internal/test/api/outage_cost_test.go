package api

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// holdMany acquires n renewed locks whose names begin with prefix.
func holdMany(t *testing.T, lk *redislock.Locker, prefix string, n int, ttl time.Duration) []*redislock.Lock {
	locks := make([]*redislock.Lock, n)
	fakeredis.Concurrently(n, func(i int) {
		var err error
		locks[i], err = lk.TryAcquire(t.Context(), fmt.Sprint(prefix, i), ttl, redislock.WithWatchdog())
		assert.NoError(t, err)
	})
	return locks
}

func TestOutageCostsNoGoroutinePerLock(t *testing.T) {
	redisserver.SkipIfShort(t)
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const n, ttl = 4000, 30 * time.Second
		var lost atomic.Int32
		lk := r.locker(redislock.WithObserver(func(_ context.Context, e redislock.Event) {
			if e.Kind == redislock.EventLost {
				lost.Add(1)
			}
		}))
		holdMany(t, lk, "", n, ttl)
		outage := func(seconds int) {
			before := runtime.NumGoroutine()
			r.Net.Stall()
			defer r.Net.Unstall()
			for range seconds {
				time.Sleep(time.Second)
				synctest.Wait()
				require.Less(t, runtime.NumGoroutine()-before, n/2)
			}
		}
		outage(15)
		time.Sleep(ttl)
		require.Zero(t, lost.Load())
		outage(31)
		require.EqualValues(t, n, lost.Load())
	})
}

func TestSilentNodeCostsNoLocksOnOthers(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const silentAddr, healthyAddr = "127.0.0.1:7001", "127.0.0.1:7002"
		silent, healthy := newFakeRedis(t), newFakeRedis(t)
		nodeAt := func(addr string) *fakeRedis {
			if strings.HasSuffix(addr, ":7001") { // go-redis rewrites a loopback host
				return silent
			}
			return healthy
		}
		client := redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: []string{healthyAddr}, WriteBufferSize: fakeredis.WriteBufferSize, DisableIdentity: true,
			PoolSize: fakeredis.PoolSize, MaintNotificationsConfig: fakeredis.ClientOptions(nil).MaintNotificationsConfig,
			Dialer: func(ctx context.Context, network, addr string) (net.Conn, error) {
				return nodeAt(addr).Net.Dial(ctx, network, addr)
			},
			ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
				return []redis.ClusterSlot{
					{Start: 0, End: 8191, Nodes: []redis.ClusterNode{{Addr: silentAddr}}},      // has {b}
					{Start: 8192, End: 16383, Nodes: []redis.ClusterNode{{Addr: healthyAddr}}}, // has {a}
				}, nil
			},
		})
		defer client.Close()
		lk := healthy.lockerOn(client)
		lock := healthy.acquireWith(lk, "{a}", time.Second, redislock.WithWatchdog())
		doomed := holdMany(t, lk, "{b}", 2000, 15*time.Second)
		silent.Net.Stall()
		time.Sleep(20 * time.Second)
		require.ErrorIs(t, doomed[0].Err(), redislock.ErrLost)
		require.NoError(t, lock.Err())
		require.NoError(t, lock.Release(t.Context()))
		silent.Net.Unstall()
		time.Sleep(time.Minute)
	})
}
