package integration_test

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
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
	return redislock.New(d.Client(t), append([]redislock.Option{redislock.WithLogger(slog.New(d.log))}, opts...)...)
}

func (d *sentinelRig) slowPoller(t testing.TB) *redislock.Locker {
	return d.locker(t, redislock.WithPollInterval(time.Hour))
}

// startWaiter starts an Acquire and returns once its ticket is queued on the
// current primary.
func (d *sentinelRig) startWaiter(ctx context.Context, t testing.TB, lk *redislock.Locker, name string, ttl time.Duration) pendingLock {
	t.Helper()
	direct := d.Primary(t).Client(t)
	queued := func() int64 { return direct.ZCard(context.Background(), queueOf(name)).Val() }
	before := queued()
	wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, name, ttl) })
	// Allow extra time, since the inbox may still be waiting on the dead
	// server.
	require.Eventually(t, func() bool { return queued() > before }, 4*soon, tick, "no ticket in the queue for %q", name)
	return wait
}

// checkHandoff checks that a release wakes another Locker's waiter by push.
func (d *sentinelRig) checkHandoff(t *testing.T, name string, from, to *redislock.Locker) {
	t.Helper()
	ctx := t.Context()
	holder := hold(t, from, name, time.Minute)
	wait := d.startWaiter(ctx, t, to, name, time.Minute)
	released := time.Now()
	require.NoError(t, holder.Release(ctx))
	lock, err := wait(t)
	require.NoError(t, err)
	assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
	assert.Greater(t, lock.Fence(), holder.Fence())
	require.NoError(t, lock.Release(ctx))
}

func TestServerSentinelReplacesThePrimary(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	d := newSentinelRig(t)
	for _, way := range []struct {
		name          string
		lose, restore func(*redisserver.Server)
	}{
		{"manual", nil, nil},
		{"killed", (*redisserver.Server).Kill, (*redisserver.Server).Restart},
		{"paused", (*redisserver.Server).Pause, (*redisserver.Server).Resume},
	} {
		t.Run(way.name, func(t *testing.T) { d.losePrimary(t, way.name, way.lose, way.restore) })
	}
	t.Run("unreplicated lock", d.loseUnreplicated)
}

func (d *sentinelRig) losePrimary(t *testing.T, name string, lose, restore func(*redisserver.Server)) {
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	old := d.Primary(t)
	holders, other, fresh := d.slowPoller(t), d.slowPoller(t), d.locker(t)
	_, err := fresh.Inspect(ctx, "warm")
	require.NoError(t, err)
	holder := hold(t, holders, name, 12*time.Second, redislock.WithWatchdog())
	first := d.startWaiter(ctx, t, other, name, time.Minute)
	// Taken last, so that it does not expire while the inbox is being set up.
	short := hold(t, holders, name+" short", 2*time.Second)
	second := d.startWaiter(ctx, t, other, name+" short", time.Minute)
	d.WaitReady(t, 2*soon) // wait for replication

	if lose != nil {
		lose(old)
	}
	lost := time.Now()
	served := make(chan time.Time, 2)
	watch := func(what string, get func() error) {
		go func() {
			assert.NoError(t, get(), what)
			served <- time.Now()
			t.Logf("%s: %s", what, time.Since(lost))
		}()
	}
	watch("new acquisition", func() error { return tryUntilAcquired(ctx, fresh, name+" new") })
	watch("waiter for an expiring lock", func() error {
		lock, err := second(t)
		if err == nil {
			assert.Greater(t, lock.Fence(), short.Fence())
			err = lock.Release(ctx)
		}
		return err
	})
	if lose == nil {
		d.failOverAsDocumented(t) // SENTINEL FAILOVER alone can lose the locks above
	} else {
		d.WaitForPrimary(t, old, 30*time.Second)
	}
	up := time.Now()
	t.Logf("Sentinel failover: %s", up.Sub(lost))
	for range 2 {
		select {
		case at := <-served:
			assert.LessOrEqual(t, at.Sub(up), recovery)
		case <-time.After(20 * time.Second):
			require.FailNow(t, "locking did not resume")
		}
	}
	awaitRenewal(t, holder, 8*time.Second)
	released := time.Now()
	require.NoError(t, holder.Release(ctx))
	lock, err := first(t)
	require.NoError(t, err)
	t.Logf("handoff after failover: %s", time.Since(released))
	checkRecovered(t, released, up, 2*recovery) // clients query the sentinels on every dial
	assert.Greater(t, lock.Fence(), holder.Fence())
	require.NoError(t, lock.Release(ctx))
	d.checkHandoff(t, name, holders, other)

	if restore != nil {
		restore(old)
	}
	d.WaitReady(t, 30*time.Second)
	d.checkHandoff(t, name, other, holders)
	d.checkHandoff(t, name, fresh, other)
	assert.Empty(t, d.log.matching("lock lost", name+`"`))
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
	checkFencing(t, first, b, &resource{}, func() { d.WaitForPrimary(t, old, 30*time.Second) })
	old.Restart()
	d.WaitReady(t, 30*time.Second)
	d.checkHandoff(t, name, a, b)
}

// With the default ReadTimeout, the client keeps asking the frozen sentinel.
func TestServerSentinelFreezesWithThePrimary(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	d := newSentinelRig(t)
	lk := redislock.New(d.Client(t, func(o *redis.FailoverOptions) { o.ReadTimeout = time.Second }))
	holder := hold(t, lk, "a", 30*time.Second, redislock.WithWatchdog())
	var inUse *redisserver.Server
	require.True(t, eventually(soon, func() bool {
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
	d.WaitForPrimary(t, old, 30*time.Second)
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	require.NoError(t, tryUntilAcquired(ctx, lk, "b"))
	require.NoError(t, holder.Release(ctx))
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
