package fakeredis

import (
	"context"
	"net"
	"runtime"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/redislock/redislock/internal/memnet"
)

// Dialer is the type of redis.Options.Dialer.
type Dialer = func(ctx context.Context, network, addr string) (net.Conn, error)

// PoolSize is large enough that no request waits for a connection. go-redis
// keeps the timers of such waits in a global pool, and the runtime aborts when
// one bubble uses the timer of another.
const PoolSize = 1000

// AllowPoolWaits must be called by a test whose requests may wait for a
// connection. That test must not be parallel.
func AllowPoolWaits(t *testing.T) {
	t.Cleanup(func() { // two collections empty every sync.Pool
		runtime.GC()
		runtime.GC()
	})
}

// ClientOptions returns client options that are safe in a synctest bubble.
func ClientOptions(dial Dialer) *redis.Options {
	return &redis.Options{
		Addr:                     "127.0.0.1:6379", // a host name would need a lookup outside the bubble
		Dialer:                   dial,
		DisableIdentity:          true,
		PoolSize:                 PoolSize,
		ReadBufferSize:           4 << 10,
		WriteBufferSize:          WriteBufferSize,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	}
}

// Connect returns a new client, to simulate another process.
func (r *Redis) Connect(change ...func(*redis.Options)) *redis.Client {
	o := ClientOptions(r.Net.Dial)
	for _, f := range change {
		f(o)
	}
	c := redis.NewClient(o)
	r.T.Cleanup(func() { c.Close() })
	return c
}

// NeverDial returns a Dialer that fails the test if it is called.
func NeverDial(t *testing.T) Dialer {
	return func(context.Context, string, string) (net.Conn, error) {
		t.Error("unexpected connection attempt")
		return nil, memnet.ErrRefused
	}
}

// OfflineCluster returns a cluster client that connects only through dial.
func OfflineCluster(t *testing.T, dial Dialer) *redis.ClusterClient {
	c := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: []string{"127.0.0.1:7000"}, Dialer: dial, PoolSize: PoolSize,
		MaintNotificationsConfig: ClientOptions(nil).MaintNotificationsConfig,
	})
	t.Cleanup(func() { c.Close() })
	return c
}

// IdleClients returns an unconnected client of each kind.
func IdleClients(t *testing.T) (one *redis.Client, cluster *redis.ClusterClient, ring *redis.Ring) {
	const addr = "127.0.0.1:1"
	one = redis.NewClient(ClientOptions(nil))
	cluster = redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{addr}})
	ring = redis.NewRing(&redis.RingOptions{Addrs: map[string]string{"a": addr}})
	t.Cleanup(func() { one.Close(); cluster.Close(); ring.Close() })
	return one, cluster, ring
}
