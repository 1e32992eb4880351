package api

import (
	"context"
	"io"
	"net"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

const (
	unfamiliarReply = "ERR some words that no server has used before"
	loadingReply    = "LOADING Redis is loading the dataset in memory"
	movingReply     = "TRYAGAIN Multiple keys request during rehashing of slot"
)

// failFor answers the script op, or every script if op is empty, with reply for
// the time d.
func failFor(nodes []*fakeRedis, op, reply string, d time.Duration) {
	end := time.Now().Add(d)
	for _, r := range nodes {
		r.FailWith(func(script string) string {
			if time.Now().Before(end) && (op == "" || op == script) {
				return reply
			}
			return ""
		})
	}
}

// waitingCalls take the name "a" and release it.
var waitingCalls = map[string]func(ctx context.Context, lk *redislock.Locker, opts ...redislock.AcquireOption) error{
	"WithLock": func(ctx context.Context, lk *redislock.Locker, opts ...redislock.AcquireOption) error {
		return lk.WithLock(ctx, "a", time.Minute, doNothing, opts...)
	},
	"WithLocks": func(ctx context.Context, lk *redislock.Locker, opts ...redislock.AcquireOption) error {
		return lk.WithLocks(ctx, []string{"a", "b"}, time.Minute, func(context.Context, *redislock.Locks) error { return nil }, opts...)
	},
}

func TestCleanupOutlastsErrorReplies(t *testing.T) {
	const outage = 3 * cleanupWindow
	for _, reply := range []string{loadingReply, unfamiliarReply} {
		onEachBackend(t, reply, func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
			lk, began := newLocker(), time.Now()
			require.Error(t, lk.WithLock(t.Context(), "a", time.Hour, func(context.Context, *redislock.Lock) error {
				failFor(nodes, "", reply, outage)
				return nil
			}))
			require.NoError(t, lk.Drain(t.Context()))
			require.Less(t, time.Since(began), outage+3*time.Second)
			for _, r := range nodes {
				r.RequireFree("a")
			}
			time.Sleep(time.Minute)
		})
	}
}

func TestWaitersOutlastUnfamiliarErrors(t *testing.T) {
	for name, call := range waitingCalls {
		onEachBackend(t, name, func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
			_, err := newLocker().TryAcquire(t.Context(), "a", 2*time.Second)
			require.NoError(t, err)
			time.AfterFunc(time.Second, func() { failFor(nodes, "", unfamiliarReply, 10*time.Second) })
			require.NoError(t, call(t.Context(), newLocker()))
			time.Sleep(time.Minute)
		})
	}
}

func TestFirstRequestReportsUnfamiliarError(t *testing.T) {
	for name, call := range waitingCalls {
		onEachBackend(t, name, func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
			lk, began := newLocker(), time.Now()
			failFor(nodes, "", unfamiliarReply, 10*time.Second)
			require.ErrorContains(t, call(t.Context(), lk), unfamiliarReply)
			require.Less(t, time.Since(began), time.Second)
			time.Sleep(time.Minute)
		})
	}
}

// The renewals succeed, so the lock outlasts its TTL.
func TestFinishedTickIsRecordedWhileTheLockLasts(t *testing.T) {
	for _, reply := range []string{movingReply, unfamiliarReply} {
		onEachBackend(t, reply, func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
			ran, err := runTick(t.Context(), newLocker(), 1, func() { failFor(nodes, "tick", reply, 90*time.Second) })
			require.True(t, ran)
			require.NoError(t, err)
			require.Len(t, nodes[0].Logged("waiting for the record of a tick"), 1)
			ran, err = runTick(t.Context(), newLocker(), 1, t.Fail)
			require.False(t, ran)
			require.NoError(t, err)
		})
	}
}

func TestCallsThatMayWaitOutlastAMovingSlot(t *testing.T) {
	for name, call := range waitingCalls {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				failFor([]*fakeRedis{r}, opAcquire, movingReply, 10*time.Second)
				for _, limit := range []time.Duration{0, time.Second} {
					err := call(t.Context(), lk, redislock.WithWait(limit))
					require.ErrorContains(t, err, movingReply)
					require.NotErrorIs(t, err, redislock.ErrNotAcquired)
				}
				require.NoError(t, call(t.Context(), lk, redislock.WithWait(30*time.Second)))
			})
		})
	}
}

// A gateway closes each connection that it has forgotten at its next bytes.
type gateway struct{ epoch atomic.Int32 }

type gatewayConn struct {
	net.Conn
	gateway *gateway
	epoch   int32
}

func (c gatewayConn) Write(b []byte) (int, error) {
	if c.epoch == c.gateway.epoch.Load() {
		return c.Conn.Write(b)
	}
	return len(b), nil
}

func (c gatewayConn) Read(b []byte) (int, error) {
	if c.epoch == c.gateway.epoch.Load() {
		return c.Conn.Read(b)
	}
	time.Sleep(time.Millisecond)
	return 0, io.EOF
}

func (g *gateway) connect(r *fakeRedis) *redis.Client {
	r.SetRTT(time.Millisecond)
	return r.Connect(func(o *redis.Options) {
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := r.Net.Dial(ctx, network, addr)
			return gatewayConn{conn, g, g.epoch.Load()}, err
		}
	})
}

func TestClosedPooledConnectionsAreNoOutage(t *testing.T) {
	onEachBackend(t, "pool", func(t *testing.T, nodes []*fakeRedis, _ func() *redislock.Locker) {
		var g gateway
		var clients []redislock.Client
		for _, r := range nodes {
			clients = append(clients, g.connect(r))
		}
		lk := nodes[0].lockerOn(clients[0])
		if len(nodes) > 1 {
			var err error
			lk, err = redislock.NewQuorum(clients)
			require.NoError(t, err)
		}
		forget := func() {
			time.Sleep(time.Second)
			for _, c := range clients {
				fakeredis.Concurrently(10, func(int) { c.(*redis.Client).Ping(t.Context()) })
			}
			g.epoch.Add(1)
		}
		for _, wait := range []time.Duration{0, time.Second} {
			forget()
			lock, err := lk.Acquire(t.Context(), "a", time.Minute, redislock.WithWait(wait))
			require.NoError(t, err)
			forget()
			require.NoError(t, lock.Extend(t.Context(), time.Minute))
			forget()
			_, err = lk.Inspect(t.Context(), "a")
			require.NoError(t, err)
			forget()
			for _, err := range lk.List(t.Context(), "") {
				require.NoError(t, err)
			}
			forget()
			require.NoError(t, lock.Release(t.Context()))
			time.Sleep(time.Minute)
		}
		require.Empty(t, nodes[0].Logged(""))
	})
}

// Other callers keep the pool full, while a proxy hangs up on every lock request.
func TestEndlessHangUpsAreAnOutage(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		client := r.Connect(func(o *redis.Options) { o.MinIdleConns = 5 })
		r.SetRTT(time.Millisecond)
		r.Net.Fail(opAcquire, memnet.CutRequest, 1000)
		began := time.Now()
		for _, wait := range []time.Duration{0, time.Minute} {
			require.ErrorContains(t, waitingCalls["WithLock"](t.Context(), r.lockerOn(client), redislock.WithWait(wait)), "EOF")
		}
		require.Less(t, time.Since(began), time.Second)
		time.Sleep(time.Minute)
	})
}

// A cluster that is down may still serve reads, and refuse a script's writes.
func TestWithdrawalOutlastsRefusedWrites(t *testing.T) {
	onEachBackend(t, "writes", func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
		holder, err := newLocker().TryAcquire(t.Context(), "a", time.Hour)
		require.NoError(t, err)
		ctx, cancel := context.WithCancel(t.Context())
		lk := newLocker()
		waiter := lineUp(ctx, lk)
		for _, r := range nodes {
			r.OnCommand(func(cmd string, _ ...string) string {
				if slices.Contains([]string{"SET", "DEL", "PEXPIRE", "ZADD", "ZREM", "ZPOPMIN"}, cmd) {
					return unfamiliarReply
				}
				return ""
			})
			time.AfterFunc(3*time.Second, func() { r.OnCommand(nil) })
		}
		cancel()
		require.Error(t, (<-waiter).err)
		require.NoError(t, lk.Drain(t.Context()))
		info, err := lk.Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.Zero(t, info.Waiters)
		require.NoError(t, holder.Release(t.Context()))
		time.Sleep(time.Minute)
	})
}
