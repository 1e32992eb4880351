package integration_test

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A clusterRig is a real cluster of three primaries with one replica each.
type clusterRig struct {
	*redisserver.Cluster
	direct *redis.ClusterClient // for assertions
	log    *logRecorder

	options []func(*redis.ClusterOptions)               // for each Locker's client
	wrap    func(*redis.ClusterClient) redislock.Client // optional client wrapper
}

func newClusterRig(t *testing.T) *clusterRig {
	t.Helper()
	c := &clusterRig{Cluster: redisserver.StartCluster(t, 3, 1), log: &logRecorder{}}
	c.direct = c.Client(t, func(o *redis.ClusterOptions) {
		o.MaxRedirects, o.DialTimeout, o.ReadTimeout = 2, time.Second, time.Second // fail fast on a dead node
	})
	return c
}

// locker returns a Locker with its own client, simulating a separate process.
func (c *clusterRig) locker(t testing.TB, opts ...redislock.Option) *redislock.Locker {
	client := c.Client(t, c.options...)
	if c.wrap != nil {
		return c.lockerWith(c.wrap(client), opts...)
	}
	return c.lockerWith(client, opts...)
}

func (c *clusterRig) lockerWith(client redislock.Client, opts ...redislock.Option) *redislock.Locker {
	return redislock.New(client, c.log.options(opts)...)
}

// slowPoller returns a Locker that relies on pushes.
func (c *clusterRig) slowPoller(t testing.TB) *redislock.Locker {
	return c.locker(t, rarePolls)
}

func (c *clusterRig) value(name string) string {
	return read(c, func() (string, error) { return c.direct.Get(context.Background(), keyOf(name)).Result() })
}

func (c *clusterRig) queued(name string) int64 {
	return read(c, func() (int64, error) { return c.direct.ZCard(context.Background(), keysOf(name)[2]).Result() })
}

// read calls get until it reaches the right node, reloading the topology.
func read[T any](c *clusterRig, get func() (T, error)) (value T) {
	eventually(func() bool {
		var err error
		if value, err = get(); err == nil || errors.Is(err, redis.Nil) {
			return true
		}
		c.direct.ReloadState(context.Background())
		return false
	})
	return value
}

// keysOf returns the lock, fence and queue keys for name, which may contain a
// hash tag.
func keysOf(name string) []string {
	if _, rest, _ := strings.Cut(name, "{"); strings.Index(rest, "}") > 0 {
		return []string{keyOf(name), keyOf(name) + ":fence", keyOf(name) + ":queue"}
	}
	return []string{keyOf(name), fenceOf(name), queueOf(name)}
}

// awaitFree waits until the lock key no longer exists.
func (c *clusterRig) awaitFree(t testing.TB, name string) {
	t.Helper()
	free := func() bool {
		n, err := c.direct.Exists(context.Background(), keyOf(name)).Result()
		return err == nil && n == 0
	}
	require.Eventually(t, free, soon, tick, "the key of %q is still there", name)
}

// startWaiter starts an Acquire and returns once its ticket is queued.
func (c *clusterRig) startWaiter(ctx context.Context, t testing.TB, lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) pendingLock {
	t.Helper()
	before := c.queued(name)
	wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, name, ttl, opts...) })
	require.Eventually(t, func() bool { return c.queued(name) > before }, soon, tick, "no ticket in the queue for %q", name)
	return wait
}

// commandCalls returns how often the servers have executed the commands in
// total.
func commandCalls(t testing.TB, servers []*redisserver.Server, commands ...string) (calls int) {
	t.Helper()
	for _, s := range servers {
		calls += countCalls(s.Do(t, "info", "commandstats").(string), commands)
	}
	return calls
}

// subscribers returns the number of subscribed connections.
func subscribers(t testing.TB, s *redisserver.Server) int {
	t.Helper()
	return len(subscriberIDs(s.Do(t, "client", "list").(string)))
}

// nameOn returns a lock name that maps to the primary s.
func (c *clusterRig) nameOn(t testing.TB, s *redisserver.Server, prefix string) string {
	t.Helper()
	for i := 0; ; i++ {
		if name := fmt.Sprint(prefix, i); c.Primary(t, keyOf(name)) == s {
			return name
		}
	}
}

// otherPrimaries returns the primaries that do not own key.
func (c *clusterRig) otherPrimaries(t testing.TB, key string) (others []*redisserver.Server) {
	t.Helper()
	own := c.Primary(t, key)
	for _, s := range c.Nodes() {
		if s != own && len(c.Replicas(t, s)) > 0 {
			others = append(others, s)
		}
	}
	return others
}

// awaitRenewal waits until the watchdog has renewed a lock.
func awaitRenewal(t testing.TB, lock *redislock.Lock) {
	t.Helper()
	before := lock.Until()
	ok := eventually(func() bool { return lock.Err() != nil || lock.Until().After(before) })
	require.NoError(t, lock.Err())
	require.True(t, ok, "no renewal")
}

func TestServerClusterKeysOfALockShareASlot(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	ctx, a, b := t.Context(), c.slowPoller(t), c.slowPoller(t)
	for name, valid := range map[string]bool{
		"a": true, "{t}a": true, "a{b}c": true, "{a{b}": true, "a{": true, "}a{b}": true, "é 漢": true, " a  b\n": true, "{{}}": true,
		strings.Repeat("x", 1<<20): true, "{" + strings.Repeat("x", 1<<20-2) + "}": true,
		"{}": false, "a}b{": false, "a{}b{c}": false, "a}b": false, "}{": false, "": false,
	} {
		t.Run(fmt.Sprintf("%.20q", name), func(t *testing.T) {
			holder, err := a.TryAcquire(ctx, name, time.Minute)
			if !valid {
				require.ErrorIs(t, err, redislock.ErrInvalidName)
				_, err = a.Acquire(ctx, name, time.Minute)
				require.ErrorIs(t, err, redislock.ErrInvalidName)
				_, err = a.Inspect(ctx, name)
				require.ErrorIs(t, err, redislock.ErrInvalidName)
				return
			}
			require.NoError(t, err)
			wait := c.startWaiter(ctx, t, b, name, time.Minute)
			require.NoError(t, holder.Release(ctx))
			lock, err := wait(t)
			require.NoError(t, err)
			assert.Greater(t, lock.Fence(), holder.Fence())
			require.NoError(t, lock.Release(ctx))
			assert.Empty(t, c.value(name))
		})
	}
}

func TestServerClusterServesEveryNode(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	t.Run("every method", c.everyMethod)
	t.Run("handoff", c.handoffOnEveryNode)
	t.Run("scripts flushed", c.flushedScripts)
	t.Run("replicas run no scripts", c.readOnlyClients)
	assert.Empty(t, c.log.losses())
}

func (c *clusterRig) everyMethod(t *testing.T) {
	ctx, lk := t.Context(), c.locker(t)
	for i, s := range c.Nodes()[:3] {
		name := c.nameOn(t, s, "method")
		lock := hold(t, lk, name, time.Minute, redislock.WithMetadata("me"))
		_, err := lk.TryAcquire(ctx, name, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, lock.Extend(ctx, time.Hour))
		left, err := lock.TTL(ctx)
		require.NoError(t, err)
		assert.Greater(t, left, 59*time.Minute)
		info, err := lk.Inspect(ctx, name)
		require.NoError(t, err)
		assert.Equal(t, redislock.Info{
			Name: name, Held: true, Holders: 1, HeldBy: []string{"me"}, Token: lock.Token(), Metadata: "me", TTL: info.TTL, Fence: lock.Fence(), Since: time.UnixMicro(lock.Fence()),
		}, info, i)
		adopted, err := c.locker(t).Resume(ctx, name, lock.Token(), time.Minute)
		require.NoError(t, err)
		assert.Equal(t, lock.Fence(), adopted.Fence())
		require.NoError(t, adopted.Release(ctx))
		require.ErrorIs(t, c.locker(t).WithLock(ctx, name, time.Minute, func(_ context.Context, l *redislock.Lock) error {
			assert.Greater(t, l.Fence(), lock.Fence())
			return redis.ErrClosed
		}), redis.ErrClosed)
		assert.Empty(t, c.value(name))
	}
}

func (c *clusterRig) handoffOnEveryNode(t *testing.T) {
	a, b := c.slowPoller(t), c.slowPoller(t)
	for _, s := range c.Nodes()[:3] {
		name := c.nameOn(t, s, "everywhere")
		requirePush(t, name, a, b)
		holder := hold(t, a, name, time.Hour)
		remote := c.startWaiter(t.Context(), t, b, name, time.Hour)
		local := startLocalWaiter(t.Context(), t, a, name, time.Hour)
		releaseEach(t, holder)
		serveAll(t, holder.Fence(), remote, local)
	}
}

func TestServerClusterHasOneSubscriptionPerNode(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	const names = 12
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	a := c.slowPoller(t)
	primaries := c.Nodes()[:3]
	none := func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(s *redisserver.Server) bool { return subscribers(t, s) > 0 })
	}
	lockers := []*redislock.Locker{c.slowPoller(t), c.slowPoller(t)}
	for i := range names {
		name := fmt.Sprint("sub", i)
		hold(t, a, name, time.Minute)
		for _, lk := range lockers {
			c.startWaiter(ctx, t, lk, name, time.Minute)
		}
	}
	for _, s := range primaries {
		assert.True(t, eventually(func() bool { return subscribers(t, s) == len(lockers) }), s.Addr())
	}
	for _, s := range c.Nodes()[3:] {
		assert.Zero(t, subscribers(t, s), "subscribed on a replica")
	}
	cancel()
	require.Eventually(t, none, soon, 20*tick, "subscriptions outlived their waiters")
}

// flushedScripts checks that every request, batched or not, recovers from
// NOSCRIPT.
func (c *clusterRig) flushedScripts(t *testing.T) {
	ctx, a, b := t.Context(), c.slowPoller(t), c.slowPoller(t)
	flush := func() {
		for _, s := range c.Nodes() {
			s.Do(t, "script", "flush")
		}
	}
	for i := range 3 {
		name := fmt.Sprint("forgotten", i)
		flush()
		holder := hold(t, a, name, time.Minute)
		flush()
		wait := c.startWaiter(ctx, t, b, name, time.Minute)
		flush()
		require.NoError(t, holder.Extend(ctx, time.Minute))
		flush()
		require.NoError(t, holder.Release(ctx))
		lock, err := wait(t)
		require.NoError(t, err)
		flush()
		require.NoError(t, lock.Release(ctx))
	}
	flush()
	var wg sync.WaitGroup
	for i := range 100 {
		wg.Go(func() {
			assert.NoError(t, a.WithLock(ctx, fmt.Sprint("batch", i), time.Minute, func(context.Context, *redislock.Lock) error { return nil }))
		})
	}
	wg.Wait()
}

// readOnlyClients checks that scripts run on the primary even if the client
// routes reads to replicas.
func (c *clusterRig) readOnlyClients(t *testing.T) {
	ctx := t.Context()
	for kind, option := range map[string]func(*redis.ClusterOptions){
		"ReadOnly":       func(o *redis.ClusterOptions) { o.ReadOnly = true },
		"RouteByLatency": func(o *redis.ClusterOptions) { o.RouteByLatency = true },
		"RouteRandomly":  func(o *redis.ClusterOptions) { o.RouteRandomly = true },
	} {
		t.Run(kind, func(t *testing.T) {
			if kind == "RouteByLatency" && raceEnabled() {
				// It pings a new node from a goroutine while it is still setting the node up.
				t.Skip("go-redis has a data race with this option")
			}
			before := commandCalls(t, c.Nodes()[3:], "eval", "evalsha", "eval_ro", "evalsha_ro")
			a, b := c.lockerWith(c.Client(t, option), rarePolls), c.lockerWith(c.Client(t, option), rarePolls)
			for i := range 9 {
				name := fmt.Sprint("read", i)
				holder := hold(t, a, name, time.Minute)
				_, err := b.TryAcquire(ctx, name, time.Minute)
				require.ErrorIs(t, err, redislock.ErrNotAcquired)
				wait := c.startWaiter(ctx, t, b, name, time.Minute)
				require.NoError(t, holder.Extend(ctx, time.Minute))
				_, err = holder.TTL(ctx)
				require.NoError(t, err)
				_, err = b.Inspect(ctx, name)
				require.NoError(t, err)
				require.NoError(t, holder.Release(ctx))
				lock, err := wait(t)
				require.NoError(t, err)
				require.NoError(t, lock.Release(ctx))
			}
			assert.Zero(t, commandCalls(t, c.Nodes()[3:], "eval", "evalsha", "eval_ro", "evalsha_ro")-before)
		})
	}
}

// raceEnabled reports whether the test binary was built with -race.
func raceEnabled() bool {
	info, ok := debug.ReadBuildInfo()
	return ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// countCalls sums the calls of the commands in an INFO commandstats reply.
func countCalls(stats string, commands []string) (calls int) {
	for line := range strings.Lines(stats) {
		for _, command := range commands {
			var n int
			if _, err := fmt.Sscanf(line, "cmdstat_"+command+":calls=%d", &n); err == nil {
				calls += n
			}
		}
	}
	return calls
}
