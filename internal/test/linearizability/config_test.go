package linearizability

import (
	"context"
	"net"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A clientConfig tells a client process how to reach the servers.
type clientConfig struct {
	Kind     string            // deployment kind
	Addrs    []string          // servers or sentinels
	Routes   map[string]string // relay address by server address
	Register string
	Number   int    // client index; varies the client's options
	Bug      string // deliberate bug to enable, if any
}

const (
	// maxLease is the longest TTL that a worker requests.
	maxLease = time.Second
	// ioTimeout is a client's dial, read and write timeout.
	ioTimeout = time.Second
	// maxIdleConns limits a client's idle connections to each server.
	maxIdleConns = 2
	// retention is short so that fence keys expire during the test.
	retention = 2 * time.Second
)

func (cfg clientConfig) locker() (*redislock.Locker, redislock.Client, error) {
	retained := redislock.WithFenceRetention(retention)
	switch cfg.Kind {
	case "quorum":
		var clients []redislock.Client
		for _, addr := range cfg.Addrs {
			clients = append(clients, cfg.client(addr))
		}
		opts := []redislock.Option{retained}
		if cfg.Number%2 == 1 {
			opts = append(opts, redislock.WithNodeTimeout(100*time.Millisecond))
		}
		lk, err := redislock.NewQuorum(clients, opts...)
		return lk, clients[0], err
	case "sentinel":
		if cfg.Number%2 == 1 {
			client := cfg.client(cfg.Addrs...)
			return redislock.New(client, retained, redislock.WithReplicas(1, 100*time.Millisecond)), client, nil
		}
	}
	client := cfg.client(cfg.Addrs...)
	return redislock.New(client, retained), client, nil
}

func (cfg clientConfig) client(addrs ...string) redis.UniversalClient {
	o := &redis.UniversalOptions{
		Addrs: addrs, Dialer: cfg.dial, IsClusterMode: cfg.Kind == "cluster",
		ReadTimeout: ioTimeout, WriteTimeout: ioTimeout, DialerRetries: 1, MaxIdleConns: maxIdleConns,
		Protocol: 2 + cfg.Number%2, ContextTimeoutEnabled: cfg.Number%4 > 1,
	}
	if cfg.Kind == "sentinel" {
		o.MasterName = redisserver.PrimaryName
	}
	client := redis.NewUniversalClient(o)
	if bug, ok := scriptBugs[cfg.Bug]; ok {
		client.AddHook(bug)
	}
	return client
}

// dial connects to addr, through its relay if it has one.
func (cfg clientConfig) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	if relay, ok := cfg.Routes[addr]; ok {
		addr = relay
	}
	dialer := net.Dialer{Timeout: ioTimeout}
	return dialer.DialContext(ctx, network, addr)
}
