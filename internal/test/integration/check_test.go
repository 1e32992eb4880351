package integration_test

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// runCheck calls Check, and again if a server missed Check's own short timeout.
// No test here silences a server, so only a busy machine can cause that.
func runCheck(t *testing.T, lk *redislock.Locker) (findings []redislock.Finding, err error) {
	eventually(func() bool {
		findings, err = lk.Check(t.Context())
		return !timedOut(findings, err)
	})
	return findings, err
}

// soleFinding requires Check to succeed with one finding, of the given code.
func soleFinding(t *testing.T, lk *redislock.Locker, code string) redislock.Finding {
	t.Helper()
	findings, err := runCheck(t, lk)
	require.NoError(t, err)
	require.Len(t, findings, 1)
	require.Equal(t, code, findings[0].Code, findings[0].Message)
	return findings[0]
}

func TestServerCheckCoversEveryPrimary(t *testing.T) {
	t.Parallel()
	forEachSite(t, func(t *testing.T, s *site) {
		s.readTimeout = time.Second
		lk := s.locker(t, redislock.WithObserver(func(_ context.Context, e redislock.Event) { t.Errorf("event %v", e) }))
		for _, lk := range []*redislock.Locker{lk, s.locker(t, redislock.WithPrefix("lock:{tag}:"))} {
			findings, err := runCheck(t, lk)
			require.NoError(t, err)
			require.Empty(t, findings)
		}
		for _, server := range s.primaries {
			var expected []string
			if s.quorum {
				expected = append(expected, configGet(server), aclDryRun)
			}
			assert.Empty(t, aclDenials(t, server.Client(t), expected...))
			server.Do(t, "CONFIG", "SET", "maxmemory-policy", "volatile-lru")
			f := soleFinding(t, lk, "eviction")
			assert.Regexp(t, "volatile-lru.*noeviction", f.Message)
			if s.sentinel == nil {
				assert.Equal(t, server.Addr(), f.Server)
			}
			server.Do(t, "CONFIG", "SET", "maxmemory-policy", "noeviction")

			server.Do(t, "ACL", "SETUSER", "app", "-time")
			if s.quorum {
				assert.Contains(t, soleFinding(t, lk, "unavailable").Message, "+time")
			} else {
				_, err := runCheck(t, lk)
				assert.ErrorContains(t, err, "+time")
			}
			server.Do(t, "ACL", "SETUSER", "app", "+time")
		}
		assert.Empty(t, s.keys(t))
		for _, server := range s.primaries {
			assert.True(t, eventually(func() bool {
				return len(server.Do(t, "PUBSUB", "CHANNELS", "lock:*").([]any)) == 0
			}), "a subscription remains")
		}
	})
}

func TestServerCheckNamesEveryMissingRule(t *testing.T) {
	t.Parallel()
	s := startSite(t, "cluster")
	fatal := []string{
		"~lock:*", "~{lock:*", "+eval", "+evalsha", "+get", "+set", "+del", "+exists", "+pexpire", "+pttl", "+time",
		"+cluster|slots",
	}
	unused := []string{"resetchannels", "+ping", "+wait", "+command"}
	for _, rule := range documentedACL(t) {
		if slices.Contains(unused, rule) {
			continue
		}
		t.Run(rule, func(t *testing.T) {
			s.setUser(t, "app", slices.DeleteFunc(documentedACL(t), func(r string) bool { return r == rule })...)
			findings, err := runCheck(t, s.locker(t))
			if slices.Contains(fatal, rule) {
				require.ErrorContains(t, err, rule)
				return
			}
			require.NoError(t, err)
			var codes []string
			for _, f := range findings {
				assert.Contains(t, f.Message, rule)
				codes = append(codes, f.Code)
			}
			switch {
			case rule == "+info":
				assert.Contains(t, codes, "unknown")
			case slices.Contains(aclPush, rule):
				assert.Contains(t, codes, "polling")
			default:
				assert.Contains(t, codes, "permission")
			}
		})
	}
	assert.True(t, eventually(func() bool { return len(s.keys(t)) == 0 }), "keys remain")
}

func TestServerCheckPassesWithFrozenReplica(t *testing.T) {
	t.Parallel()
	c := redisserver.StartCluster(t, 1, 1)
	replica := c.Replicas(t, c.Primary(t, "a"))[0]
	lk := redislock.New(c.Client(t, func(o *redis.ClusterOptions) { o.ReadOnly, o.ReadTimeout = true, time.Second }))
	// After some timeouts go-redis avoids a frozen replica, which could hide
	// that the sample goes there.
	requireNoFindings(t, lk)
	require.NotRegexp(t, `calls=\d{4}`, replica.Do(t, "INFO", "commandstats"), "the replica got the sample")

	replica.Pause()
	defer replica.Resume()
	requireNoFindings(t, lk)
}

func TestServerCheckReportsUnfitServer(t *testing.T) {
	t.Parallel()
	primary, replicas := redisserver.StartReplicated(t, 1)
	client, onReplica := primary.Client(t), redislock.New(replicas[0].Client(t))

	_, err := runCheck(t, onReplica)
	assert.ErrorContains(t, err, "READONLY")
	replicas[0].Do(t, "CONFIG", "SET", "replica-read-only", "no")
	soleFinding(t, onReplica, "replica")

	_, err = runCheck(t, redislock.New(client, redislock.WithReplicas(2, 10*time.Millisecond)))
	assert.ErrorIs(t, err, redislock.ErrNotReplicated)
	assert.Empty(t, primary.Do(t, "KEYS", "*"))

	soleFinding(t, redislock.New(misroutedClient{client, replicas[0].Client(t)}), "polling")

	primary.Do(t, "CONFIG", "SET", "maxmemory", "1")
	_, err = runCheck(t, redislock.New(client))
	require.ErrorContains(t, err, "OOM")
	assert.NotContains(t, err.Error(), "+set")
}

// A misroutedClient subscribes on another server, as a proxy may.
type misroutedClient struct {
	*redis.Client
	subscriptions *redis.Client
}

func (c misroutedClient) Subscribe(ctx context.Context, channels ...string) *redis.PubSub {
	return c.subscriptions.Subscribe(ctx, channels...)
}

func TestServerVanishedLockNamesEvictionPolicyOnce(t *testing.T) {
	t.Parallel()
	for name, notice := range map[string]func(*redislock.Lock) error{
		"Release": func(l *redislock.Lock) error { return l.Release(t.Context()) },
		"Extend":  func(l *redislock.Lock) error { return l.Extend(t.Context(), time.Minute) },
	} {
		t.Run(name, func(t *testing.T) {
			server, log := redisserver.Start(t, redisserver.WithConfig("maxmemory-policy", "volatile-lru")), &logRecorder{}
			relay := redisserver.NewRelay(t, server.Addr())
			lk := redislock.New(relay.Client(t), redislock.WithLogger(slog.New(log)))
			silent := redislock.New(relay.Client(t), redislock.WithLogger(nil))
			locks := []*redislock.Lock{hold(t, silent, "a", time.Minute), hold(t, lk, "b", time.Minute), hold(t, lk, "c", time.Minute)}
			server.Do(t, "CONFIG", "SET", "maxmemory", "1")
			for _, lock := range locks {
				require.ErrorIs(t, notice(lock), redislock.ErrNotHeld)
			}
			require.Eventually(t, func() bool { return len(log.matching("volatile-lru", "noeviction")) == 1 }, soon, tick)
			assert.Equal(t, 1, relay.Requests(redisserver.Command("info")))
		})
	}
}

func TestServerCheckReportsPartitionRisk(t *testing.T) {
	t.Parallel()
	primary, _ := redisserver.StartReplicated(t, 2, redisserver.WithPersistence())
	client := primary.Client(t)
	for _, option := range []redislock.Option{nil, redislock.WithReplicas(2, patience), redislock.WithStrictReplicas(0, patience)} {
		f := soleFinding(t, redislock.New(client, option), "partition")
		assert.Regexp(t, "2 replicas.*quorum.*WithStrictReplicas.*stops all locks.*min-replicas-to-write", f.Message)
	}
	requireNoFindings(t, redislock.New(client, redislock.WithStrictReplicas(2, patience)))

	quorum, err := redislock.NewQuorum([]redislock.Client{client}, redislock.WithNodeTimeout(patience))
	require.NoError(t, err)
	requireNoFindings(t, quorum)

	primary.Do(t, "CONFIG", "SET", "min-replicas-to-write", "1")
	if primary.Major() < 7 { // scripts ignore the setting
		soleFinding(t, redislock.New(client), "partition")
	} else {
		requireNoFindings(t, redislock.New(client))
	}
	requireNoFindings(t, redislock.New(redisserver.StartCluster(t, 1, 2).Client(t)))
}

func TestServerCheckWantsHalfOfTheReplicas(t *testing.T) {
	t.Parallel()
	for replicas, enough := range map[int]int{2: 1, 3: 2} {
		primary, _ := redisserver.StartReplicated(t, replicas, redisserver.WithPersistence())
		for n := 1; n <= replicas; n++ {
			findings, err := runCheck(t, redislock.New(primary.Client(t), redislock.WithStrictReplicas(n, patience)))
			require.NoError(t, err)
			assert.Equal(t, n < enough, slices.Contains(codesOf(findings), "partition"), "%d of %d: %v", n, replicas, findings)
		}
	}
}

func TestServerCheckReportsMissingPersistence(t *testing.T) {
	t.Parallel()
	primary, _ := redisserver.StartReplicated(t, 1)
	client := primary.Client(t)
	for _, option := range []redislock.Option{nil, redislock.WithReplicas(1, patience), redislock.WithStrictReplicas(0, patience)} {
		findings, err := runCheck(t, redislock.New(client, option))
		require.NoError(t, err)
		require.Empty(t, findings, "this Locker does not promise to survive a crash")
	}
	soleFinding(t, redislock.New(client, redislock.WithStrictReplicas(1, patience)), "persistence")

	others := redisserver.StartMany(t, 2, redisserver.WithPersistence())
	quorum, err := redislock.NewQuorum([]redislock.Client{others[0].Client(t), client, others[1].Client(t)})
	require.NoError(t, err)
	assert.Equal(t, primary.Addr(), soleFinding(t, quorum, "persistence").Server)
}
