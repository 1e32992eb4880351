package api

import (
	"context"
	"fmt"
	"net"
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

// twoPrimaries is a two-node cluster in which failOver moves all slots from old
// to new.
type twoPrimaries struct {
	old, new *fakeRedis
	client   *redis.ClusterClient
	mu       sync.Mutex
	moved    bool
}

func newTwoPrimaries(t *testing.T) *twoPrimaries {
	p := &twoPrimaries{old: newFakeRedis(t), new: newFakeRedis(t)}
	addrs := []string{"10.0.0.1:6379", "10.0.0.2:6379"}
	o := &redis.ClusterOptions{Addrs: addrs, WriteBufferSize: fakeredis.WriteBufferSize, DisableIdentity: true, ReadTimeout: 5 * time.Second}
	o.MaintNotificationsConfig = fakeredis.ClientOptions(nil).MaintNotificationsConfig
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if addr == addrs[0] {
			return p.old.Net.Dial(ctx, network, addr)
		}
		return p.new.Net.Dial(ctx, network, addr)
	}
	o.ClusterSlots = func(context.Context) ([]redis.ClusterSlot, error) {
		p.mu.Lock()
		defer p.mu.Unlock()
		addr := addrs[0]
		if p.moved {
			addr = addrs[1]
		}
		return []redis.ClusterSlot{{Start: 0, End: 16383, Nodes: []redis.ClusterNode{{Addr: addr}}}}, nil
	}
	o.PoolSize = fakeredis.PoolSize
	p.client = redis.NewClusterClient(o)
	t.Cleanup(func() { p.client.Close() })
	return p
}

func (p *twoPrimaries) failOver() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moved = true
}

func TestAbandonedExtendMayFollowRedirect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := newTwoPrimaries(t)
		lk := p.new.lockerOn(p.client)
		lock, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, p.new.Set("lock:a", lock.Token())) // simulate replication
		p.new.SetTTL("lock:a", time.Minute)
		p.old.Net.Stall()
		time.AfterFunc(100*time.Millisecond, p.failOver)
		require.NoError(t, lock.Extend(context.Background(), 3*time.Second))
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		p.old.FailWith(func(string) string { return "MOVED 1 10.0.0.2:6379" })
		p.old.Net.Unstall() // the first primary is back, as a replica
		time.Sleep(time.Second)
		require.LessOrEqual(t, p.new.TTL("lock:a"), 3*time.Second, "the first attempt should have run last")
		require.Less(t, time.Until(lock.Until()), p.new.TTL("lock:a"))
	})
}
