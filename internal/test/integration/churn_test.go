package integration_test

import (
	"context"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// countingDials returns a client option that counts new connections.
func countingDials(dials *atomic.Int32) func(*redis.Options) {
	return func(o *redis.Options) {
		dial := redis.NewDialer(o)
		o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
			dials.Add(1)
			return dial(ctx, network, addr)
		}
	}
}

// Short stalls under load cause neither errors nor reconnects.
func TestServerShortStallsCauseNoChurn(t *testing.T) {
	const goroutines, stalls = 16, 5
	for _, stall := range []time.Duration{30 * time.Millisecond, 60 * time.Millisecond, 200 * time.Millisecond} {
		t.Run(stall.String(), func(t *testing.T) {
			r := newRig(t)
			var dials, cycles atomic.Int32
			lk := r.lockerWith(r.server.Client(t, contextTimeouts, countingDials(&dials)))
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			var stopped atomic.Bool
			var work sync.WaitGroup
			for i := range goroutines {
				work.Go(func() {
					for !stopped.Load() {
						err := lk.WithLock(ctx, fmt.Sprint(i), 10*time.Second, func(context.Context, *redislock.Lock) error {
							cycles.Add(1)
							return nil
						})
						if !assert.NoError(t, err) {
							return
						}
					}
				})
			}
			ran := func(n int32) bool {
				until := cycles.Load() + n
				return eventually(10*time.Second, func() bool { return cycles.Load() >= until })
			}
			require.True(t, ran(1000), "no progress during warm-up")
			before := dials.Load()
			for range stalls {
				r.server.Do(t, "DEBUG", "SLEEP", stall.Seconds())
				require.True(t, ran(200), "no progress after the stall")
			}
			stopped.Store(true)
			work.Wait()
			t.Logf("%d connections before, %d more for %d stalls; %d sections", before, dials.Load()-before, stalls, cycles.Load())
			// The first stall grows the pool by two connections every 25 ms.
			assert.LessOrEqual(t, int(dials.Load()-before), 2*int(stall/(25*time.Millisecond)+1)+2)
			r.awaitNoLocks(t)
		})
	}
}
