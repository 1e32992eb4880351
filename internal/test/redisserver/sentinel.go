package redisserver

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	// PrimaryName is the name under which sentinels watch their primary.
	PrimaryName = "primary"

	sentinels = 3
	quorum    = 2
)

// A Sentinel is a primary and its replicas, monitored by three sentinels. Each
// is a Server that can be paused, killed and restarted. If two sentinels are
// running, a primary that is silent for a second is replaced within 2 to 3 s.
//
// Its methods query the running sentinels and wait for them to agree. On
// timeout they fail the test and print the tail of each log, so they must be
// called from the test's goroutine.
type Sentinel struct {
	servers   []*Server
	sentinels []*Server
}

// StartSentinel starts a primary, its replicas and three sentinels; see
// StartReplicated. It waits until the sentinels have discovered all servers and
// each other, so that a failover can succeed.
func StartSentinel(t testing.TB, replicas int, opts ...Option) *Sentinel {
	t.Helper()
	primary, others := StartReplicated(t, replicas, opts...)
	d := &Sentinel{servers: append([]*Server{primary}, others...)}
	d.sentinels = StartMany(t, sentinels, sentinelOf(primary))
	for _, s := range d.sentinels {
		// Speed up discovery from the default periods of 2 s and 10 s. Redis 6
		// does not support this.
		_, _ = s.try(queryTimeout, "sentinel", "debug", "publish-period", "200", "info-period", "500")
	}
	d.WaitReady(t, readyTimeout)
	return d
}

// sentinelOf configures a server as a sentinel for primary. A sentinel stores
// its state in its configuration file.
func sentinelOf(primary *Server) Option {
	var file strings.Builder
	directive := func(format string, args ...any) { fmt.Fprintf(&file, "sentinel "+format+"\n", args...) }
	directive("monitor %s %s %d %d", PrimaryName, primary.ip(), primary.port, quorum)
	downAfter := time.Second
	if primary.host != nil { // a busy test process stalls its relays
		downAfter *= 2
	}
	directive("down-after-milliseconds %s %d", PrimaryName, downAfter.Milliseconds())
	directive("failover-timeout %s 3000", PrimaryName)
	if primary.password != "" {
		directive("auth-pass %s %s", PrimaryName, primary.password)
	}
	return func(s *Server) {
		s.file, s.tls = file.String(), primary.tls
		if primary.host != nil {
			OnNetwork(primary.host.network)(s)
			s.file += "sentinel announce-ip " + s.ip() + "\n"
		}
		s.config = append(s.config, "--loglevel", "notice", "--sentinel")
	}
}

// Servers returns the initial primary followed by its replicas.
func (d *Sentinel) Servers() []*Server { return slices.Clone(d.servers) }

// Sentinels returns the sentinels.
func (d *Sentinel) Sentinels() []*Server { return slices.Clone(d.sentinels) }

// Client returns a failover client with opts applied to the go-redis defaults.
// It is closed when t ends.
func (d *Sentinel) Client(t testing.TB, opts ...func(*redis.FailoverOptions)) *redis.Client {
	// A dial that races with Close would make go-redis subscribe to a sentinel
	// again, and nothing would end that goroutine.
	open, cut := context.WithCancel(context.Background())
	o := d.options(opts)
	o.OnConnect = func(context.Context, *redis.Conn) error { return open.Err() }
	client := redis.NewFailoverClient(o)
	t.Cleanup(func() {
		cut()
		_ = client.Close()
	})
	if AllTLS() {
		_ = FillPool(t.Context(), client)
	}
	return client
}

// ClusterClient is like Client, but uses redis.NewFailoverClusterClient.
func (d *Sentinel) ClusterClient(t testing.TB, opts ...func(*redis.FailoverOptions)) *redis.ClusterClient {
	o := d.options(opts)
	open, cut := context.WithCancel(context.Background())
	var conns sync.Map
	o.Dialer = func(_ context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(open, network, addr)
		if err == nil {
			conns.Store(conn, nil)
			if o.TLSConfig != nil {
				conn = tls.Client(conn, o.TLSConfig)
			}
		}
		return conn, err
	}
	o.DialerRetries = 1
	client := redis.NewFailoverClusterClient(o)
	t.Cleanup(func() {
		_ = client.Close()
		// In go-redis 9.22, that leaves the sentinel's subscription and its
		// goroutines. A failed question to the sentinel closes them.
		cut()
		for conn := range conns.Range {
			_ = conn.(net.Conn).Close()
		}
		_, _ = client.Options().ClusterSlots(context.Background())
	})
	return client
}

func (d *Sentinel) options(opts []func(*redis.FailoverOptions)) *redis.FailoverOptions {
	o := &redis.FailoverOptions{MasterName: PrimaryName, Password: d.servers[0].password, TLSConfig: configIf(d.servers[0].tls)}
	for _, s := range d.sentinels {
		o.SentinelAddrs = append(o.SentinelAddrs, s.Addr())
	}
	for _, opt := range opts {
		opt(o)
	}
	return o
}

// Primary returns the current primary. It returns a failed primary until that
// is replaced.
func (d *Sentinel) Primary(t testing.TB) *Server {
	t.Helper()
	return d.waitForPrimary(t, readyTimeout, func(*Server) error { return nil })
}

// WaitForPrimary waits until a server other than old is the primary and accepts
// writes, and returns it.
func (d *Sentinel) WaitForPrimary(t testing.TB, old *Server, within time.Duration) *Server {
	t.Helper()
	return d.waitForPrimary(t, within, func(primary *Server) error {
		if primary == old {
			return fmt.Errorf("%s is still the primary", old.Addr())
		}
		return primary.checkPrimary()
	})
}

// Failover promotes a replica using SENTINEL FAILOVER and returns it once all
// sentinels agree. Both servers must be healthy. The old primary becomes a
// replica.
func (d *Sentinel) Failover(t testing.TB) *Server {
	t.Helper()
	old := d.Primary(t)
	requested := false
	return d.waitForPrimary(t, readyTimeout, func(primary *Server) error {
		if primary != old {
			return primary.checkPrimary()
		}
		if !requested { // fails during another failover or without an eligible replica
			_, err := running(d.sentinels)[0].try(queryTimeout, "sentinel", "failover", PrimaryName)
			if err != nil {
				return err
			}
			requested = true
		}
		return fmt.Errorf("%s is still the primary", old.Addr())
	})
}

// WaitReady waits until all servers and sentinels are running and discovered,
// and all replicas are in sync. Use it after restarting a server.
func (d *Sentinel) WaitReady(t testing.TB, within time.Duration) {
	t.Helper()
	replicas := len(d.servers) - 1
	eventually(t, within, "sentinels ready", d.all(), func() error {
		if len(running(d.all())) < len(d.all()) {
			return fmt.Errorf("some servers are not running")
		}
		err := inParallel(d.sentinels, func(s *Server) error { return s.checkMonitoring(replicas) })
		if err != nil {
			return err
		}
		primary, err := d.primary()
		if err != nil {
			return err
		}
		return primary.checkReplicas(replicas)
	})
}

func (d *Sentinel) waitForPrimary(t testing.TB, within time.Duration, accept func(*Server) error) *Server {
	t.Helper()
	var primary *Server
	eventually(t, within, "primary of the sentinels", d.all(), func() (err error) {
		if primary, err = d.primary(); err != nil {
			return err
		}
		return accept(primary)
	})
	return primary
}

// primary returns the primary if all running sentinels agree on it.
func (d *Sentinel) primary() (*Server, error) {
	addr, err := agreed(d.sentinels, func(s *Server) (string, error) {
		reply, err := s.try(queryTimeout, "sentinel", "get-master-addr-by-name", PrimaryName)
		if err != nil || reply == nil {
			return "", err
		}
		values := reply.([]any)
		return net.JoinHostPort(values[0].(string), values[1].(string)), nil
	})
	if err != nil {
		return nil, err
	}
	for _, s := range d.servers {
		if s.Addr() == addr {
			return s, nil
		}
	}
	return nil, fmt.Errorf("sentinels report unknown primary %q", addr)
}

func (d *Sentinel) all() []*Server { return append(d.Servers(), d.sentinels...) }

// checkMonitoring returns an error unless the sentinel sees a healthy primary,
// the given number of healthy replicas and the other sentinels.
func (s *Server) checkMonitoring(replicas int) error {
	reply, err := s.try(queryTimeout, "sentinel", "master", PrimaryName)
	if err != nil {
		return err
	}
	primary := fields(reply)
	if primary["flags"] != "master" || primary["num-other-sentinels"] != fmt.Sprint(sentinels-1) {
		return fmt.Errorf("sentinel %s: %v", s.Addr(), primary)
	}
	if reply, err = s.try(queryTimeout, "sentinel", "replicas", PrimaryName); err != nil {
		return err
	}
	healthy := 0
	for _, one := range reply.([]any) {
		if replica := fields(one); replica["flags"] == "slave" && replica["master-link-status"] == "ok" {
			healthy++
		}
	}
	if healthy != replicas {
		return fmt.Errorf("sentinel %s: %d of %d replicas are healthy: %v", s.Addr(), healthy, replicas, reply)
	}
	return nil
}

// fields converts alternating names and values to a map.
func fields(reply any) map[string]string {
	values := reply.([]any)
	m := make(map[string]string, len(values)/2)
	for i := 0; i+1 < len(values); i += 2 {
		name, _ := values[i].(string)
		m[name], _ = values[i+1].(string)
	}
	return m
}
