package recipes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/http/httptest"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// Each request takes two locks in an errgroup. Its database may refuse the
// connection or its client may hang up, at about the time of a request to Redis.
// Redis keeps closing the connections, while one lock is held throughout.
func TestServiceOverTLSLosesAndLeavesNoLock(t *testing.T) {
	const ttl, clients = 6 * time.Second, 4
	server := redisserver.Start(t, redisserver.WithTLS())
	client := server.Client(t, func(o *redis.Options) { o.PoolSize = 40 })
	locker := redislock.New(client)
	refused := &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}

	var inside, finished, cutShort atomic.Int64
	service := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		g, ctx := errgroup.WithContext(r.Context())
		for name, weight := range map[string]int64{"stock": 1, r.URL.Path: 0} {
			g.Go(func() error {
				err := locker.WithLock(ctx, name, time.Hour, func(context.Context, *redislock.Lock) error {
					defer inside.Add(-weight)
					assert.LessOrEqual(t, inside.Add(weight), int64(1))
					time.Sleep(time.Millisecond)
					return nil
				})
				assert.False(t, errors.Is(err, redislock.ErrLost) || errors.Is(err, redislock.ErrNotHeld), err)
				if err == nil {
					finished.Add(weight)
				} else if errors.Is(err, refused) {
					cutShort.Add(1)
				}
				return err
			})
		}
		if rand.N(2) == 0 {
			g.Go(func() error {
				time.Sleep(rand.N(300 * time.Microsecond))
				return refused
			})
		}
		_ = g.Wait()
	}))
	defer service.Close()

	load := func() {
		for range 30 {
			ctx, hangUp := context.WithTimeout(t.Context(), time.Millisecond<<rand.N(10))
			request, _ := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprint(service.URL, "/", rand.Int()), nil)
			if response, err := service.Client().Do(request); err == nil {
				_ = response.Body.Close()
			}
			hangUp()
		}
	}
	closeConnections := func() {
		require.NoError(t, redisserver.FillPool(t.Context(), client))
		server.Do(t, "CLIENT", "KILL", "TYPE", "normal")
	}
	require.NoError(t, locker.WithLock(t.Context(), "leader", ttl, func(_ context.Context, lock *redislock.Lock) error {
		for range 3 {
			closeConnections() // with no other request to use them up
			until := lock.Until()
			require.Eventually(t, func() bool { return lock.Until().After(until) }, ttl, 10*time.Millisecond, "not renewed")

			closeConnections()
			var wg sync.WaitGroup
			for range clients {
				wg.Go(load)
			}
			server.Do(t, "CLIENT", "KILL", "TYPE", "normal")
			server.Do(t, "CLIENT", "KILL", "TYPE", "pubsub")
			wg.Wait()
		}
		return nil
	}))
	service.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, locker.Drain(ctx))
	require.Empty(t, server.Do(t, "KEYS", "lock:*"))
	require.Empty(t, server.Do(t, "KEYS", "*:queue"))
	require.Positive(t, finished.Load())
	require.Positive(t, cutShort.Load())
}
