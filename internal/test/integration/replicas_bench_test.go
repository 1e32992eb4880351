package integration_test

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// BenchmarkAcquireBesideHeldLocks measures how much the renewals of 3,000 locks
// delay an acquisition, with a round trip of 50 ms to the replica. The locks are
// taken together, so their renewals come in bursts. Use -benchtime=25s to
// include two of those.
func BenchmarkAcquireBesideHeldLocks(b *testing.B) {
	b.Run("WithReplicas", func(b *testing.B) { acquireBesideHeldLocks(b, redislock.WithReplicas(1, 3*time.Second)) })
	b.Run("WithStrictReplicas", func(b *testing.B) { acquireBesideHeldLocks(b, redislock.WithStrictReplicas(1, 3*time.Second)) })
}

func acquireBesideHeldLocks(b *testing.B, option redislock.Option) {
	const ttl = 30 * time.Second
	network := redisserver.NewNetwork(b)
	primary, _ := redisserver.StartReplicated(b, 1, redisserver.OnNetwork(network))
	lk := redislock.New(primary.Client(b), option)
	held := make([]*redislock.Lock, 3000)
	var all sync.WaitGroup
	for i := range held {
		all.Go(func() {
			var err error
			held[i], err = lk.TryAcquire(b.Context(), fmt.Sprint(i), ttl, redislock.WithWatchdog())
			assert.NoError(b, err)
		})
	}
	all.Wait()
	network.SetRTT(50 * time.Millisecond)

	var worst time.Duration
	for b.Loop() {
		began := time.Now()
		lock := hold(b, lk, "probe", ttl)
		worst = max(worst, time.Since(began))
		require.NoError(b, lock.Release(b.Context()))
	}
	b.ReportMetric(float64(worst.Milliseconds()), "worst-ms")
	for _, lock := range held {
		require.NoError(b, lock.Err())
		lock.Detach()
	}
}
