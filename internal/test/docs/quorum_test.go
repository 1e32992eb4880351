package docs

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// survivesRollingUpdate reports whether a holder keeps its lock while Kubernetes
// replaces each server of a quorum. A new pod keeps its data, but is out of
// reach until its old address has left the DNS cache. The next pod stops when
// this one has run for readinessDelay.
func survivesRollingUpdate(t *testing.T, seed uint64, ttl, readinessDelay time.Duration) (survived bool) {
	const dnsCache = 30 * time.Second
	random := rand.New(rand.NewPCG(seed, 0))
	upTo := func(d time.Duration) time.Duration { return time.Duration(random.Int64N(int64(d))) }
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		servers := []*fakeredis.Redis{r, fakeredis.New(t), fakeredis.New(t)}
		var clients []redislock.Client
		for _, s := range servers {
			clients = append(clients, s.Connect(func(o *redis.Options) { o.DialerRetries = 1 }))
		}
		locker, err := redislock.NewQuorum(clients, redislock.WithLogger(nil))
		require.NoError(t, err)
		lock, err := locker.Acquire(t.Context(), "leader", ttl, redislock.WithWatchdog())
		require.NoError(t, err)

		time.Sleep(upTo(ttl))
		for _, s := range servers {
			s.Net.Down()
			time.Sleep(upTo(10 * time.Second)) // the pod starts
			time.AfterFunc(upTo(dnsCache), s.Net.Up)
			time.Sleep(readinessDelay)
		}
		time.Sleep(dnsCache)
		survived = lock.Err() == nil
		_ = lock.Release(t.Context()) // fails after a loss
	})
	return survived
}

func TestReadinessDelayOutlastsDNSCache(t *testing.T) {
	redisserver.SkipIfShort(t)
	const ttl = 15 * time.Second
	advice := captures("`initialDelaySeconds` is the longest TTL(?: plus (\\d+) s)?", readPage(t, "docs/quorum.md"))
	require.Len(t, advice, 1)
	margin, err := time.ParseDuration("0" + advice[0] + "s")
	require.NoError(t, err)

	losses := func(delay time.Duration) (n int) {
		for seed := range uint64(20) {
			if !survivesRollingUpdate(t, seed, ttl, delay) {
				n++
			}
		}
		return n
	}
	require.Zero(t, losses(ttl+margin))
	require.NotZero(t, losses(ttl), "the margin is not needed")
}
