package api

import (
	"context"
	"net"
	"os"
	"regexp"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// advisedTTL is the TTL that the manual's clients are set up for.
const advisedTTL = 30 * time.Second

// advisedIdleTime returns the ConnMaxIdleTime of the manual's clients.
func advisedIdleTime(t *testing.T) time.Duration {
	page, err := os.ReadFile("../../../docs/deployments.md")
	require.NoError(t, err)
	found := regexp.MustCompile(`ConnMaxIdleTime: (\d+) \* time.Second`).FindAllStringSubmatch(string(page), -1)
	require.NotEmpty(t, found)
	for _, other := range found {
		require.Equal(t, found[0], other)
	}
	idle, err := time.ParseDuration(found[0][1] + "s")
	require.NoError(t, err)
	return idle
}

// A route can fail for new connections only, or for old ones only.
type route struct {
	dnsDown atomic.Bool
	epoch   atomic.Int32 // connections of earlier epochs are silent
}

type routeConn struct {
	net.Conn
	route *route
	epoch int32
}

func (c routeConn) Write(b []byte) (int, error) {
	if c.epoch < c.route.epoch.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

// connect returns a client for each node.
func (rt *route) connect(nodes []*fakeRedis, dialTimeout, maxIdle time.Duration) (clients []redislock.Client) {
	for _, r := range nodes {
		r.SetRTT(time.Millisecond)
		clients = append(clients, r.Connect(func(o *redis.Options) {
			o.DialTimeout, o.DialerRetries, o.ConnMaxIdleTime = dialTimeout, 1, maxIdle
			o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
				if rt.dnsDown.Load() {
					<-ctx.Done()
					lookup := &net.DNSError{Name: "redis.test", Err: "i/o timeout", UnwrapErr: ctx.Err(), IsTimeout: true}
					return nil, &net.OpError{Op: "dial", Net: network, Err: lookup}
				}
				conn, err := r.Net.Dial(ctx, network, addr)
				return routeConn{conn, rt, rt.epoch.Load()}, err
			}
		}))
	}
	return clients
}

func TestAdvisedClientKeepsLockWithoutNewConnections(t *testing.T) {
	onEachBackend(t, "DNS", func(t *testing.T, nodes []*fakeRedis, _ func() *redislock.Locker) {
		var rt route
		lk := lockerOfClients(t, rt.connect(nodes, time.Second, advisedIdleTime(t)))
		require.NoError(t, lk.WithLock(t.Context(), "a", advisedTTL, func(context.Context, *redislock.Lock) error {
			rt.dnsDown.Store(true)
			time.Sleep(3 * advisedTTL)
			return nil
		}))
	})
}

// The worst time for the silence is just before a renewal, since the connections
// then stay in the pool for most of the remaining lease.
func TestAdvisedClientKeepsLockBehindSilentPool(t *testing.T) {
	for _, after := range []time.Duration{0, advisedTTL / 6, advisedTTL/3 - advisedTTL/60} {
		onEachBackend(t, after.String(), func(t *testing.T, nodes []*fakeRedis, _ func() *redislock.Locker) {
			var rt route
			clients := rt.connect(nodes, time.Second, advisedIdleTime(t))
			lk := lockerOfClients(t, clients)
			require.NoError(t, lk.WithLock(t.Context(), "a", advisedTTL, func(context.Context, *redislock.Lock) error {
				time.Sleep(after)
				for _, c := range clients {
					fakeredis.Concurrently(40, func(int) { c.(*redis.Client).Ping(t.Context()) })
				}
				rt.epoch.Add(1)
				time.Sleep(2 * advisedTTL)
				return nil
			}))
		})
	}
}
