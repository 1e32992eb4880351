package integration_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A sentinelRig is a primary and two replicas monitored by sentinels.
type sentinelRig struct {
	*redisserver.Sentinel
	log *logRecorder
}

func newSentinelRig(t *testing.T) *sentinelRig {
	t.Helper()
	return &sentinelRig{Sentinel: redisserver.StartSentinel(t, 2), log: &logRecorder{}}
}

// locker returns a Locker with its own client, simulating a separate process.
func (d *sentinelRig) locker(t testing.TB, opts ...redislock.Option) *redislock.Locker {
	return redislock.New(d.Client(t), d.log.options(opts)...)
}

func TestServerSentinelReplacesThePrimary(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	for way, fault := range crashes {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			d := newSentinelRig(t)
			old := d.Primary(t)
			checkFailover(t, d.locker, func() *redisserver.Server {
				d.WaitReady(t, soon) // wait for replication
				fault.lose(old)
				return d.WaitForPrimary(t, old, 2*soon)
			}, func() {
				fault.restore(old)
				d.WaitReady(t, 2*soon)
			})
		})
	}
	t.Run("unreplicated lock", func(t *testing.T) {
		t.Parallel()
		newSentinelRig(t).loseUnreplicated(t)
	})
}

// loseUnreplicated stops replication, acquires a lock and then fails over to a
// replica that lacks it.
func (d *sentinelRig) loseUnreplicated(t *testing.T) {
	const name = "unreplicated"
	ctx, a, b := t.Context(), d.locker(t), d.locker(t)
	require.NoError(t, hold(t, a, name, time.Minute).Release(ctx))
	_, err := b.Inspect(ctx, name)
	require.NoError(t, err)
	old := d.Primary(t)
	var replicas []*redisserver.Server
	for _, s := range d.Servers() {
		if s != old {
			s.Pause()
			replicas = append(replicas, s)
		}
	}
	old.Do(t, "client", "kill", "type", "replica")
	first := hold(t, a, name, 15*time.Second, redislock.WithWatchdog())
	old.Kill()
	for _, s := range replicas {
		s.Resume()
	}
	checkFencing(t, first, b, func() { d.WaitForPrimary(t, old, 2*soon) })
	old.Restart()
	d.WaitReady(t, 2*soon)
	requirePush(t, name, a, b)
}

// With the default ReadTimeout, the client keeps asking the frozen sentinel.
func TestServerSentinelFreezesWithThePrimary(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	d := newSentinelRig(t)
	lk := redislock.New(d.Client(t, func(o *redis.FailoverOptions) { o.ReadTimeout = time.Second }))
	holder := hold(t, lk, "a", time.Hour)
	var inUse *redisserver.Server
	require.True(t, eventually(func() bool {
		for _, s := range d.Sentinels() {
			if strings.Contains(s.Do(t, "CLIENT", "LIST", "TYPE", "pubsub").(string), "addr=") {
				inUse = s
			}
		}
		return inUse != nil
	}), "the client follows no sentinel")
	d.WaitReady(t, 2*soon) // wait for replication

	old := d.Primary(t)
	old.Pause()
	inUse.Pause()
	defer inUse.Resume()
	d.WaitForPrimary(t, old, 2*soon)
	releaseEach(t, holdEventually(t, lk, "b"), holder)
}

// This is the client that docs/deployments.md advises.
func Example_sentinel() {
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:    "primary",
		SentinelAddrs: []string{"sentinel1:26379", "sentinel2:26379", "sentinel3:26379"},
		ReadTimeout:   time.Second,
	})
	locker := redislock.New(client)
	_, _ = locker.Check(context.Background())
}
