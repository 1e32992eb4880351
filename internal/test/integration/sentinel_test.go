package integration_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/test/redisserver"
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

// With other options, the client keeps asking the frozen sentinel. Over TLS, a dial
// to it gets no answer, as if its machine were off.
func TestServerSentinelFreezesWithThePrimary(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	d := redisserver.StartSentinel(t, 2, redisserver.WithTLS())
	client := sentinelClient(addrsOf(d.Sentinels()), redisserver.TLSConfig())
	defer client.Close()
	lk := redislock.New(client)
	holder := holdEventually(t, lk, "a")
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
	promoted := time.Now()
	releaseEach(t, holdEventually(t, lk, "b"), holder)
	t.Log("locks worked again after", time.Since(promoted))
}

const unknownMaster = "compare MasterName with SENTINEL MASTERS"

func TestServerSentinelsDoNotKnowTheMasterName(t *testing.T) {
	t.Parallel()
	d := &sentinelRig{Sentinel: redisserver.StartSentinel(t, 0), log: &logRecorder{}}
	misnamed := func(o *redis.FailoverOptions) { o.MasterName, o.DialerRetries = "typo", 1 }

	for kind, connect := range map[string]func(*testing.T) redislock.Client{
		"NewFailoverClient":        func(t *testing.T) redislock.Client { return d.Client(t, misnamed) },
		"NewFailoverClusterClient": func(t *testing.T) redislock.Client { return d.ClusterClient(t, misnamed) },
	} {
		t.Run(kind, func(t *testing.T) {
			ctx := t.Context()
			var client redislock.Client
			for name, call := range map[string]func(*redislock.Locker) error{
				"Acquire": func(lk *redislock.Locker) error { return errOf(lk.Acquire(ctx, "a", time.Minute)) },
				"AcquireAll": func(lk *redislock.Locker) error {
					return errOf(lk.AcquireAll(ctx, []string{"a", "b", "c"}, time.Minute))
				},
				"Resume":  func(lk *redislock.Locker) error { return errOf(lk.Resume(ctx, "a", "token", time.Minute)) },
				"Inspect": func(lk *redislock.Locker) error { return errOf(lk.Inspect(ctx, "a")) },
				"Revoke":  func(lk *redislock.Locker) error { return errOf(lk.Revoke(ctx, "a")) },
				"Check":   func(lk *redislock.Locker) error { return errOf(lk.Check(ctx)) },
				"List": func(lk *redislock.Locker) (err error) {
					for _, err = range lk.List(ctx, "") {
					}
					return err
				},
				"WithReplicas": func(*redislock.Locker) error {
					return errOf(redislock.New(client, redislock.WithReplicas(1, patience)).TryAcquire(ctx, "a", time.Minute))
				},
			} {
				// Each attempt has a client of its own, which its subtest closes. A call
				// that stalls starts reloads of the topology. go-redis 9.22 runs them
				// one at a time, so they would stall the client's next call too.
				var err error
				eventually(func() bool {
					t.Run(name, func(t *testing.T) {
						client = connect(t)
						lk := redislock.New(client)
						if err = call(lk); timedOut(err) {
							return
						}
						assert.ErrorContains(t, err, unknownMaster)
						assert.NotErrorIs(t, err, redis.Nil)
						assert.False(t, failure.MaybeExecuted(err))

						bounded, cancel := context.WithTimeout(ctx, soon)
						defer cancel()
						assert.NoError(t, lk.Drain(bounded), "nothing was sent, so there is nothing to undo")
					})
					return !timedOut(err)
				})
				assert.False(t, timedOut(err), "%s: %v", name, err)
			}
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
		require.True(t, eventually(func() bool { return len(d.log.matching("Redis does not serve", unknownMaster)) > 0 }), "%q", d.log.matching())

		// A campaign logs only its first failure. If that is a timeout, start another.
		var campaigns []func(testing.TB) (any, error)
		require.True(t, eventually(func() bool {
			failures := d.log.matching("a campaign fails")
			if slices.ContainsFunc(failures, func(line string) bool { return strings.Contains(line, unknownMaster) }) {
				return true
			}
			if len(failures) == len(campaigns) {
				campaigns = append(campaigns, goCall(func() (any, error) {
					return nil, leader.New(lk, "b", time.Minute).Run(ctx, func(context.Context, int64) error { cancel(); return nil })
				}))
			}
			return false
		}), "%q", d.log.matching())

		host, port, _ := net.SplitHostPort(primary.Addr())
		for _, s := range d.Sentinels() {
			s.Do(t, "SENTINEL", "MONITOR", redisserver.PrimaryName, host, port, 2)
		}
		for _, campaign := range campaigns {
			require.ErrorIs(t, errOf(campaign(t)), context.Canceled)
		}
		releaseEach(t, holder)
		releaseEach(t, wait())
		require.Empty(t, d.log.matching("refuses the subscription"))
	})
}
