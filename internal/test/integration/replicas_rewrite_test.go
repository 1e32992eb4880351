package integration_test

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// On a connection that has not written, WAIT counts even a replica that is cut
// off. A request that finds a longer lease must therefore write all the same.
// Redis 8.8 shows this, and 7.0 does not.
func TestServerLongerLeaseStillNeedsReplicas(t *testing.T) {
	t.Parallel()
	// Prolonging the fence record would be a write too.
	const beyondRetention = 24 * time.Hour
	strict := redislock.WithStrictReplicas(1, replicaWait)
	neverReuse := func(o *redis.Options) { o.ConnMaxLifetime = time.Nanosecond }

	for name, mode := range map[string]redislock.AcquireOption{"exclusive": nil, "shared": redislock.WithShared()} {
		t.Run(name+" renewal", func(t *testing.T) {
			t.Parallel()
			r := newReplicaRig(t, 1)
			lock := hold(t, r.lockerWith(r.server.Client(t, neverReuse), strict), "a", renewedTTL, mode, redislock.WithWatchdog())
			r.replicas[0].Pause()
			stalled := time.Now()
			require.ErrorIs(t, lock.Extend(t.Context(), beyondRetention), redislock.ErrNotReplicated)
			await(t, lock.Done(), "loss")
			require.Less(t, lock.Until().Sub(stalled), renewedTTL)
			require.Greater(t, r.direct.PTTL(t.Context(), lock.Key()).Val(), time.Hour, "a renewal shortened the lease")
		})
	}
	t.Run("repeated acquisition", func(t *testing.T) {
		t.Parallel()
		r := newReplicaRig(t, 1)
		lk := r.lockerWith(r.relay.Client(t), strict)
		r.replicas[0].Pause()
		first := r.relay.Once(runs("acquire", "a"), redisserver.HoldReply)
		acquired := goCall(func() (*redislock.Lock, error) { return lk.TryAcquire(t.Context(), "a", time.Minute) })
		await(t, first.Hit(), "first attempt")
		for _, key := range []string{keyOf("a"), fenceOf("a")} { // as if the server's clock had stepped back
			r.server.Do(t, "PEXPIRE", key, beyondRetention.Milliseconds())
		}
		r.relay.Cut()
		r.checkNotReplicated(t, "a", errOf(acquired(t)), "0 of 1 replicas")
	})
}
