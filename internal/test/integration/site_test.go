package integration_test

import (
	"crypto/rand"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A site is a deployment whose Lockers connect as ACL users. The user "app" has
// the documented rules.
type site struct {
	servers   []*redisserver.Server
	primaries []*redisserver.Server
	cluster   *redisserver.Cluster
	sentinel  *redisserver.Sentinel
	quorum    bool
	options   []redislock.Option

	readTimeout  time.Duration // of clients under Sentinel; if set, they do not retry
	replicaReads bool          // use a cluster client that may read from replicas
}

// documentedACL returns the rules in docs/deployments.md.
func documentedACL(t *testing.T) []string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/deployments.md")
	require.NoError(t, err)
	match := regexp.MustCompile(`(?m)^user app on >secret (.+)$`).FindSubmatch(page)
	require.NotNil(t, match, "the page has no ACL line")
	return strings.Fields(string(match[1]))
}

// appendOnly does not wait for the disk. It satisfies Check only for a user that
// may not read the settings.
var appendOnly = redisserver.WithConfig("appendonly", "yes")

func startSite(t *testing.T, kind string) *site {
	t.Helper()
	s := new(site)
	switch kind {
	case "single":
		s.servers = redisserver.StartMany(t, 1)
	case "replicas":
		primary, replicas := redisserver.StartReplicated(t, 1)
		s.servers, s.options = append(replicas, primary), []redislock.Option{redislock.WithReplicas(1, patience)}
	case "sentinel":
		s.sentinel = redisserver.StartSentinel(t, 1)
		s.servers = s.sentinel.Servers()
	case "cluster":
		s.cluster = redisserver.StartCluster(t, 3, 0)
		s.servers = s.cluster.Nodes()
	case "replicated cluster":
		s.cluster = redisserver.StartCluster(t, 3, 1)
		s.servers, s.options = s.cluster.Nodes(), []redislock.Option{redislock.WithReplicas(1, patience)}
	case "quorum":
		s.quorum = true
		s.servers, s.options = redisserver.StartMany(t, 3, appendOnly), []redislock.Option{redislock.WithNodeTimeout(patience)}
	default:
		t.Fatalf("unknown kind of site %q", kind)
	}
	for _, server := range s.servers {
		if server.Do(t, "ROLE").([]any)[0] == "master" {
			s.primaries = append(s.primaries, server)
		}
	}
	s.setUser(t, "app", documentedACL(t)...)
	return s
}

func forEachSite(t *testing.T, test func(t *testing.T, s *site)) {
	for _, kind := range []string{"single", "replicas", "sentinel", "cluster", "replicated cluster", "quorum"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			test(t, startSite(t, kind))
		})
	}
}

// setUser gives a user exactly these rules on every server.
func (s *site) setUser(t *testing.T, user string, rules ...string) {
	t.Helper()
	args := []any{"ACL", "SETUSER", user, "reset", "on", ">secret"}
	for _, rule := range rules {
		args = append(args, rule)
	}
	for _, server := range s.servers {
		server.Do(t, args...)
	}
}

// locker returns a Locker with its own clients.
func (s *site) locker(t *testing.T, opts ...redislock.Option) *redislock.Locker {
	return s.lockerAs(t, "app", opts...)
}

func (s *site) lockerAs(t *testing.T, user string, opts ...redislock.Option) *redislock.Locker {
	t.Helper()
	opts = append(append([]redislock.Option{}, s.options...), opts...)
	failover := func(o *redis.FailoverOptions) {
		o.Username, o.Password, o.ReadTimeout, o.RouteRandomly = user, "secret", s.readTimeout, s.replicaReads
		if s.readTimeout > 0 {
			o.MaxRetries, o.DialerRetries = -1, 1
		}
	}
	switch {
	case s.cluster != nil:
		return redislock.New(s.cluster.Client(t, func(o *redis.ClusterOptions) {
			o.Username, o.Password, o.ReadOnly = user, "secret", s.replicaReads
		}), opts...)
	case s.sentinel != nil && s.replicaReads:
		return redislock.New(s.sentinel.ClusterClient(t, failover), opts...)
	case s.sentinel != nil:
		return redislock.New(s.sentinel.Client(t, failover), opts...)
	}
	var clients []redislock.Client
	for _, server := range s.primaries {
		clients = append(clients, server.Client(t, func(o *redis.Options) { o.Username, o.Password = user, "secret" }))
	}
	if !s.quorum {
		return redislock.New(clients[0], opts...)
	}
	lk, err := redislock.NewQuorum(clients, opts...)
	require.NoError(t, err)
	return lk
}

// keys returns the keys of all primaries.
func (s *site) keys(t *testing.T) (keys []any) {
	t.Helper()
	for _, server := range s.primaries {
		keys = append(keys, server.Do(t, "KEYS", "*").([]any)...)
	}
	return keys
}

// enqueue starts an Acquire and returns once Redis has queued it. The returned
// function waits for the lock.
//
// It finds the ticket by its metadata. Counting the waiters would not do: a
// quorum's count drops when a node answers that has yet to get a ticket.
func enqueue(t *testing.T, lk *redislock.Locker, name string, opts ...redislock.AcquireOption) func() *redislock.Lock {
	t.Helper()
	label := rand.Text()
	opts = append(slices.Clip(opts), redislock.WithMetadata(label))
	wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(t.Context(), name, time.Minute, opts...) })
	require.True(t, eventually(func() bool { return slices.Contains(inspect(t, lk, name).Queue, label) }), "waiter did not queue")
	return func() *redislock.Lock {
		t.Helper()
		lock, err := wait(t)
		require.NoError(t, err)
		return lock
	}
}

func inspect(t *testing.T, lk *redislock.Locker, name string) redislock.Info {
	t.Helper()
	info, err := lk.Inspect(t.Context(), name)
	require.NoError(t, err)
	return info
}

func releaseEach(t *testing.T, locks ...*redislock.Lock) {
	t.Helper()
	for _, lock := range locks {
		require.NoError(t, lock.Release(t.Context()))
	}
}

func assertBusy(t *testing.T, lk *redislock.Locker, name string, opts ...redislock.AcquireOption) {
	t.Helper()
	_, err := lk.TryAcquire(t.Context(), name, time.Minute, opts...)
	assert.ErrorIs(t, err, redislock.ErrNotAcquired)
}
