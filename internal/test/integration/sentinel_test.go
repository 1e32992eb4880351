package integration_test

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/transport"
	"github.com/redislock/redislock/leader"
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

const unknownMaster = "compare MasterName with SENTINEL MASTERS"

func TestServerSentinelsDoNotKnowTheMasterName(t *testing.T) {
	t.Parallel()
	d := &sentinelRig{Sentinel: redisserver.StartSentinel(t, 0), log: &logRecorder{}}
	misnamed := func(o *redis.FailoverOptions) { o.MasterName, o.DialerRetries = "typo", 1 }

	for kind, client := range map[string]redislock.Client{
		"NewFailoverClient":        d.Client(t, misnamed),
		"NewFailoverClusterClient": d.ClusterClient(t, misnamed),
	} {
		t.Run(kind, func(t *testing.T) {
			ctx, lk := t.Context(), redislock.New(client)
			errs := make(map[string]error)
			_, errs["Acquire"] = lk.Acquire(ctx, "a", time.Minute)
			_, errs["AcquireAll"] = lk.AcquireAll(ctx, []string{"a", "b", "c"}, time.Minute)
			_, errs["WithReplicas"] = redislock.New(client, redislock.WithReplicas(1, patience)).TryAcquire(ctx, "a", time.Minute)
			_, errs["Resume"] = lk.Resume(ctx, "a", "token", time.Minute)
			_, errs["Inspect"] = lk.Inspect(ctx, "a")
			_, errs["Revoke"] = lk.Revoke(ctx, "a")
			_, errs["Check"] = runCheck(t, lk)
			for _, err := range lk.List(ctx, "") {
				errs["List"] = err
			}
			require.Contains(t, errs, "List")
			for call, err := range errs {
				assert.ErrorContains(t, err, unknownMaster, call)
				assert.NotErrorIs(t, err, redis.Nil, call)
				assert.False(t, transport.MaybeExecuted(err), call)
			}
			bounded, cancel := context.WithTimeout(ctx, soon)
			defer cancel()
			assert.NoError(t, lk.Drain(bounded), "nothing was sent, so there is nothing to undo")
		})
	}

	t.Run("for a while", func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		primary := d.Primary(t)
		quick := func(o *redis.FailoverOptions) { o.DialerRetries = 1 }
		lk := redislock.New(d.Client(t, quick), d.log.options(nil)...)
		holder := hold(t, d.locker(t), "a", time.Minute)
		wait := enqueue(t, lk, "a")

		for _, s := range d.Sentinels() {
			s.Do(t, "SENTINEL", "REMOVE", redisserver.PrimaryName)
		}
		primary.Do(t, "CLIENT", "KILL", "TYPE", "normal")
		primary.Do(t, "CLIENT", "KILL", "TYPE", "pubsub")
		campaign := goCall(func() (any, error) {
			return nil, leader.New(lk, "b", time.Minute).Run(ctx, func(context.Context, int64) error { cancel(); return nil })
		})
		for _, message := range []string{"Redis does not serve", "a campaign fails"} {
			require.True(t, eventually(func() bool { return len(d.log.matching(message, unknownMaster)) > 0 }), "%q", d.log.matching())
		}

		host, port, _ := net.SplitHostPort(primary.Addr())
		for _, s := range d.Sentinels() {
			s.Do(t, "SENTINEL", "MONITOR", redisserver.PrimaryName, host, port, 2)
		}
		_, err := campaign(t)
		require.ErrorIs(t, err, context.Canceled)
		releaseEach(t, holder)
		releaseEach(t, wait())
		require.Empty(t, d.log.matching("refuses the subscription"))
	})
}
