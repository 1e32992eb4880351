package api

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/transport"
)

// cluster returns a client that treats r as a one-node cluster.
func (r *fakeRedis) cluster() *redis.ClusterClient {
	const addr = "127.0.0.1:6379"
	c := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: []string{addr}, Dialer: r.Net.Dial, WriteBufferSize: fakeredis.WriteBufferSize, DisableIdentity: true,
		PoolSize: fakeredis.PoolSize, MaintNotificationsConfig: fakeredis.ClientOptions(nil).MaintNotificationsConfig,
		ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
			return []redis.ClusterSlot{{Start: 0, End: 16383, Nodes: []redis.ClusterNode{{Addr: addr}}}}, nil
		},
	})
	r.T.Cleanup(func() { c.Close() })
	return c
}

func TestRedirectedBatchSurvivesLostReply(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.lockerOn(r.cluster())
		_, err := lk.TryAcquire(t.Context(), "first", time.Minute)
		require.NoError(t, err)
		r.WarmUpWithLatency()
		var mu sync.Mutex
		moved := 0
		const n = 4
		for i := range transport.Trips {
			go func() { _, _ = lk.Inspect(t.Context(), fmt.Sprint("occupied", i)) }()
		}
		synctest.Wait()
		r.FailWith(func(op string) string {
			mu.Lock()
			defer mu.Unlock()
			if op != opAcquire || moved == n {
				return ""
			}
			if moved++; moved == n {
				r.Net.Fail(opAcquire, memnet.CutReply, 1)
			}
			return "MOVED 1 127.0.0.1:6379"
		})
		fakeredis.Concurrently(n, func(i int) {
			lock, err := lk.TryAcquire(t.Context(), fmt.Sprint(i), time.Minute)
			if assert.NoError(t, err) {
				assert.NoError(t, lock.Release(t.Context()))
			}
		})
		time.Sleep(20 * time.Second)
		for i := range n {
			require.Empty(t, r.Value(fmt.Sprint("lock:", i)))
		}
	})
}

// The client's topology is stale, so its requests reach the closed connections
// only after a redirect. The pool of the node that it asks first says nothing
// about their number.
func TestRedirectedCallOutlastsClosedConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const idle = 10
		p := newTwoPrimaries(t)
		client := redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: []string{oldAddr}, Dialer: p.dial, WriteBufferSize: fakeredis.WriteBufferSize, DisableIdentity: true,
			PoolSize: fakeredis.PoolSize, MaintNotificationsConfig: fakeredis.ClientOptions(nil).MaintNotificationsConfig,
			ClusterSlots: func(context.Context) ([]redis.ClusterSlot, error) {
				return []redis.ClusterSlot{
					{Start: 0, End: 0, Nodes: []redis.ClusterNode{{Addr: newAddr}}},
					{Start: 1, End: 16383, Nodes: []redis.ClusterNode{{Addr: oldAddr}}},
				}, nil
			},
		})
		defer client.Close()
		p.old.FailWith(func(op string) string {
			if op == opAcquire || op == opRelease {
				return "MOVED 1 " + newAddr
			}
			return ""
		})

		target, err := client.MasterForKey(t.Context(), "{06S}") // in slot 0
		require.NoError(t, err)
		require.Equal(t, newAddr, target.Options().Addr)
		var conns []*redis.Conn
		for range idle {
			conns = append(conns, target.Conn())
			require.NoError(t, conns[len(conns)-1].Ping(t.Context()).Err())
		}
		for _, conn := range conns {
			require.NoError(t, conn.Close())
		}
		p.new.Net.Forget()

		lock, err := p.new.lockerOn(client).TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.Equal(t, lock.Token(), p.new.Value("lock:a"))
		require.NoError(t, lock.Release(t.Context()))
	})
}

func TestAbandonedExtendMayFollowRedirect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTwoPrimaries(t)
		lk := p.new.lockerOn(p.cluster())
		lock, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, p.new.Set("lock:a", lock.Token())) // simulate replication
		p.new.SetTTL("lock:a", time.Minute)
		arrive := p.old.Net.Delay(opShorten)
		time.AfterFunc(100*time.Millisecond, p.failOver)
		require.NoError(t, lock.Extend(context.Background(), 3*time.Second))
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		p.old.FailWith(func(string) string { return "MOVED 1 " + newAddr })
		before := p.new.Requests(opExtend)
		arrive() // the first primary is back, as a replica
		time.Sleep(time.Second)
		require.Greater(t, p.new.Requests(opExtend), before, "the first attempt should have run last")
		require.Greater(t, time.Until(lock.Until()), 59*time.Minute)
		require.Less(t, time.Until(lock.Until()), p.new.TTL("lock:a"))
	})
}
