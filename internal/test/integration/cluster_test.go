package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// recovery bounds the delay that redislock adds to a failover: the time from
// all nodes agreeing on a new primary until it grants a lock.
const recovery = 2 * time.Second

// maxBackoff is the longest delay between attempts while Redis is unavailable.
const maxBackoff = 500 * time.Millisecond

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
		o.MaxRedirects, o.DialTimeout, o.ReadTimeout = 2, time.Second, 200*time.Millisecond // fail fast on a dead node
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
	return redislock.New(client, append([]redislock.Option{redislock.WithLogger(slog.New(c.log))}, opts...)...)
}

// slowPoller returns a Locker that relies on pushes. Its poll interval is an
// hour, so the gap between polls keeps doubling.
func (c *clusterRig) slowPoller(t testing.TB) *redislock.Locker {
	return c.locker(t, redislock.WithPollInterval(time.Hour))
}

func (c *clusterRig) value(name string) string {
	return resultOrReload(c, c.direct.Get(context.Background(), keyOf(name)))
}

func (c *clusterRig) queued(name string) int64 {
	return resultOrReload(c, c.direct.ZCard(context.Background(), keysOf(name)[2]))
}

// resultOrReload returns the result of cmd. On error it reloads the cluster
// topology.
func resultOrReload[T any](c *clusterRig, cmd interface{ Result() (T, error) }) T {
	value, err := cmd.Result()
	if err != nil && !errors.Is(err, redis.Nil) {
		c.direct.ReloadState(context.Background())
	}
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
func awaitRenewal(t testing.TB, lock *redislock.Lock, within time.Duration) {
	t.Helper()
	before := lock.Until()
	ok := eventually(within, func() bool { return lock.Err() != nil || lock.Until().After(before) })
	require.NoError(t, lock.Err())
	require.True(t, ok, "no renewal")
}

// A resource is protected by a lock and rejects writes with stale fencing
// tokens.
type resource struct {
	mu       sync.Mutex
	greatest int64
	accepted int
	refused  int
}

func (r *resource) write(fence int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if fence < r.greatest {
		r.refused++
		return false
	}
	r.greatest = fence
	r.accepted++
	return true
}

func TestServerClusterKeysOfALockShareASlot(t *testing.T) {
	redisserver.Long(t)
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

	t.Run("every method", c.everyMethod)
	t.Run("handoff on every node", c.handoffOnEveryNode)
	t.Run("one subscription for each node", c.oneSubscriptionPerNode)
	t.Run("a turn costs one request", c.turns)
	t.Run("scripts flushed", c.flushedScripts)
	t.Run("replicas run no scripts", c.readOnlyClients)
	assert.Empty(t, c.log.matching())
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
			Name: name, Held: true, Holders: 1, Token: lock.Token(), Metadata: "me", TTL: info.TTL, Fence: lock.Fence(), Since: time.UnixMicro(lock.Fence()),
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
	ctx, a, b := t.Context(), c.slowPoller(t), c.slowPoller(t)
	var wg sync.WaitGroup
	for i := range 12 {
		name := fmt.Sprint("everywhere", i)
		holder := hold(t, a, name, time.Minute)
		wait := c.startWaiter(ctx, t, b, name, time.Minute)
		own := startLocalWaiter(ctx, t, a, name, time.Minute)
		wg.Go(func() {
			released := time.Now()
			assert.NoError(t, holder.Release(ctx))
			last := holder
			for _, wait := range []pendingLock{wait, own} {
				lock, err := wait(t)
				if assert.NoError(t, err) {
					assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
					assert.Greater(t, lock.Fence(), last.Fence())
					released = time.Now()
					assert.NoError(t, lock.Release(ctx))
					last = lock
				}
			}
		})
	}
	wg.Wait()
}

func (c *clusterRig) oneSubscriptionPerNode(t *testing.T) {
	const names = 30
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	a := c.slowPoller(t)
	primaries := c.Nodes()[:3]
	none := func() bool {
		return !slices.ContainsFunc(c.Nodes(), func(s *redisserver.Server) bool { return subscribers(t, s) > 0 })
	}
	require.Eventually(t, none, soon, tick, "earlier subtests left subscriptions")
	lockers := []*redislock.Locker{c.slowPoller(t), c.slowPoller(t)}
	for i := range names {
		name := fmt.Sprint("sub", i)
		hold(t, a, name, time.Minute)
		for _, lk := range lockers {
			c.startWaiter(ctx, t, lk, name, time.Minute)
		}
	}
	for _, s := range primaries {
		assert.Equal(t, len(lockers), subscribers(t, s))
	}
	for _, s := range c.Nodes()[3:] {
		assert.Zero(t, subscribers(t, s), "subscribed on a replica")
	}
	cancel()
	require.Eventually(t, none, 5*time.Second, tick, "subscriptions outlived their waiters")
}

func (c *clusterRig) turns(t *testing.T) {
	const processes, goroutines, turns = 8, 8, 800
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	holder := hold(t, c.locker(t), "hot", time.Minute)
	group := &contenders{maxTurns: turns, cancel: cancel}
	for p := range processes {
		lk := c.locker(t)
		group.counts = append(group.counts, make([]int, goroutines))
		for g := range goroutines {
			first := &spyContext{Context: ctx, waiting: make(chan struct{})}
			group.wg.Go(func() { group.work(t, ctx, first, lk, 10*time.Second, &group.counts[p][g]) })
			awaitWithin(t, first.waiting, soon, "local waiter")
		}
	}
	require.Eventually(t, func() bool { return c.queued("hot") == processes }, soon, tick)
	before := commandCalls(t, c.Nodes(), "eval", "evalsha")
	require.NoError(t, holder.Release(t.Context()))
	group.wg.Wait()
	each := float64(commandCalls(t, c.Nodes(), "eval", "evalsha")-before) / turns
	fair := fairness(slices.Concat(group.counts...))
	t.Logf("%.3f requests each, fairness %.4f", each, fair)
	assert.LessOrEqual(t, each, 1.05)
	assert.GreaterOrEqual(t, fair, 0.98)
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
	for i := range 6 {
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
			before := commandCalls(t, c.Nodes()[3:], "eval", "evalsha", "eval_ro", "evalsha_ro")
			a, b := c.lockerWith(c.Client(t, option), redislock.WithPollInterval(time.Hour)), c.lockerWith(c.Client(t, option), redislock.WithPollInterval(time.Hour))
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

// Locks and waiters survive slot migration and manual failover in a healthy
// cluster.
func TestServerClusterTopologyChangeUnderContention(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	c := newClusterRig(t)
	for change, move := range map[string]func(t testing.TB, key string){
		"slot moves":      func(t testing.TB, key string) { c.MoveSlot(t, key, c.otherPrimaries(t, key)[0]) },
		"manual failover": func(t testing.TB, key string) { c.Failover(t, key) },
	} {
		t.Run(change, func(t *testing.T) { c.moveWithWaiters(t, move) })
		t.Run(change+" under load", func(t *testing.T) { c.moveUnderLoad(t, move) })
	}
	t.Run("manual failover with replica reads", func(t *testing.T) {
		c.options = []func(*redis.ClusterOptions){func(o *redis.ClusterOptions) { o.RouteRandomly = true }}
		defer func() { c.options = nil }()
		c.moveWithWaiters(t, func(t testing.TB, key string) { c.Failover(t, key) })
	})
	assert.Empty(t, c.log.losses())
	t.Run("half migrated", c.halfMigrated)
	t.Run("cleanup during migration", c.cleanupDuringMigration)
	t.Run("removal during migration", c.removalDuringMigration)
}

// Atomic slot migration, where supported, preserves locks, queues and fence
// keys.
func TestServerClusterAtomicSlotMigration(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	if !c.MoveSlotAtomically(t, "probe", c.otherPrimaries(t, "probe")[0]) {
		t.Skip("atomic slot migration requires Redis 8.4 or Valkey 9.0")
	}
	move := func(t testing.TB, key string) {
		require.True(t, c.MoveSlotAtomically(t, key, c.otherPrimaries(t, key)[0]))
	}
	t.Run("with waiters", func(t *testing.T) { c.moveWithWaiters(t, move) })
	t.Run("under load", func(t *testing.T) { c.moveUnderLoad(t, move) })
}

func (c *clusterRig) moveWithWaiters(t *testing.T, move func(t testing.TB, key string)) {
	const ttl = 3 * time.Second
	ctx, name := t.Context(), "moved "+t.Name()
	holders, others := c.slowPoller(t), []*redislock.Locker{c.slowPoller(t), c.slowPoller(t)}
	holder := hold(t, holders, name, ttl, redislock.WithWatchdog())
	waits := []pendingLock{
		c.startWaiter(ctx, t, others[0], name, time.Minute, redislock.WithWatchdog()),
		c.startWaiter(ctx, t, others[1], name, time.Minute),
		startLocalWaiter(ctx, t, holders, name, time.Minute),
	}
	move(t, keyOf(name))
	awaitRenewal(t, holder, ttl)
	awaitRenewal(t, holder, ttl)
	require.NoError(t, holder.Extend(ctx, 2*ttl))
	_, err := holder.TTL(ctx)
	require.NoError(t, err)
	assert.Equal(t, holder.Token(), c.value(name))
	released := time.Now()
	require.NoError(t, holder.Release(ctx))

	// The waiters are woken to requeue on the new node, so their order is not
	// deterministic.
	var inside atomic.Int32
	var fences resource
	var wg sync.WaitGroup
	for _, wait := range waits {
		wg.Go(func() {
			lock, err := wait(t)
			if !assert.NoError(t, err) {
				return
			}
			assert.Equal(t, int32(1), inside.Add(1), "mutual exclusion violated")
			assert.True(t, fences.write(lock.Fence()))
			assert.Equal(t, lock.Token(), c.value(name))
			t.Logf("served after %s", time.Since(released))
			inside.Add(-1)
			assert.NoError(t, lock.Release(ctx))
		})
	}
	wg.Wait()
	assert.LessOrEqual(t, redisserver.Since(released), 3*wakeUp)
	assert.Greater(t, fences.greatest, holder.Fence())
	c.awaitFree(t, name)
	c.checkHandoff(t, name, holders, others[0])
}

// tryUntilAcquired calls TryAcquire until it succeeds or ctx is done, and
// releases the lock.
func tryUntilAcquired(ctx context.Context, lk *redislock.Locker, name string) error {
	for {
		lock, err := lk.TryAcquire(ctx, name, time.Minute)
		if err == nil {
			return lock.Release(ctx)
		}
		if ctx.Err() != nil {
			return err
		}
	}
}

// checkRecovered checks that a waiter acquired either promptly after the
// release or within the time allowed after the failover.
func checkRecovered(t testing.TB, released, up time.Time, within time.Duration) {
	t.Helper()
	assert.True(t, time.Since(released) <= wakeUp || time.Since(up) <= within,
		"acquired %s after the release and %s after the failover", time.Since(released), time.Since(up))
}

func isReleaseTimeout(err error) bool {
	var failed *redislock.Error
	var timeout interface{ Timeout() bool }
	return errors.As(err, &failed) && failed.Op == "release" && errors.As(err, &timeout) && timeout.Timeout()
}

// checkHandoff checks that a release wakes another Locker's waiter by push.
func (c *clusterRig) checkHandoff(t *testing.T, name string, from, to *redislock.Locker) {
	t.Helper()
	ctx := t.Context()
	holder := hold(t, from, name, time.Minute)
	wait := c.startWaiter(ctx, t, to, name, time.Minute)
	released := time.Now()
	require.NoError(t, holder.Release(ctx))
	lock, err := wait(t)
	require.NoError(t, err)
	assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
	require.NoError(t, lock.Release(ctx))
}

func (c *clusterRig) moveUnderLoad(t *testing.T, move func(t testing.TB, key string)) {
	const lockers, goroutines, moves = 3, 4, 6
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	name := "load " + t.Name()
	var inside atomic.Int32
	var fences resource
	var wg sync.WaitGroup
	for range lockers {
		lk := c.locker(t)
		for range goroutines {
			wg.Go(func() {
				for ctx.Err() == nil {
					err := lk.WithLock(ctx, name, 30*time.Second, func(_ context.Context, lock *redislock.Lock) error {
						assert.Equal(t, int32(1), inside.Add(1), "mutual exclusion violated")
						assert.True(t, fences.write(lock.Fence()))
						inside.Add(-1)
						return lock.Err()
					})
					// A failover that gets no votes pauses the primary for 5s.
					// That can outlast WithLock's wait for the release, which
					// then continues in the background.
					if ctx.Err() == nil && !isReleaseTimeout(err) {
						assert.NoError(t, err)
					}
				}
			})
		}
	}
	sections := func() int {
		fences.mu.Lock()
		defer fences.mu.Unlock()
		return fences.accepted
	}
	var done []int
	for range moves {
		move(t, keyOf(name))
		before := sections()
		require.Eventually(t, func() bool { return sections() >= before+50 }, soon, tick, "locking did not resume")
		done = append(done, sections())
	}
	cancel()
	wg.Wait()
	t.Logf("sections after each change: %v", done)
	assert.Zero(t, c.UnelectedPromotions(), "a second primary may have lost writes")
	c.awaitFree(t, name)
}

// halfMigrated checks that a lock can be renewed, extended and released while
// its keys are split across two nodes. Operations that need all the keys must
// wait.
func (c *clusterRig) halfMigrated(t *testing.T) {
	for i, moved := range [][]int{{}, {0}, {1}, {2}, {0, 1}, {0, 2}, {1, 2}, {0, 1, 2}} {
		t.Run(fmt.Sprint("migrated keys: ", moved), func(t *testing.T) {
			const ttl = 900 * time.Millisecond
			ctx, tag := t.Context(), fmt.Sprintf("{half%d}", i)
			name := tag + "held"
			holders, other := c.slowPoller(t), c.locker(t)
			holder := hold(t, holders, name, ttl, redislock.WithWatchdog())
			resumed := hold(t, holders, tag+"resumed", time.Minute)
			free := hold(t, holders, tag+"free", time.Minute)
			require.NoError(t, free.Release(ctx)) // leaves only the fence key
			wait := c.startWaiter(ctx, t, other, name, time.Minute)
			own := startLocalWaiter(ctx, t, holders, name, time.Minute)

			m := c.BeginMigration(t, keyOf(name), c.otherPrimaries(t, keyOf(name))[0])
			for _, k := range moved {
				m.MoveKeys(t, keysOf(name)[k], keysOf(tag + "resumed")[k], keysOf(tag + "free")[k])
			}
			awaitRenewal(t, holder, ttl)
			awaitRenewal(t, holder, ttl)
			require.NoError(t, holder.Extend(ctx, 2*ttl))
			left, err := holder.TTL(ctx)
			require.NoError(t, err)
			assert.Greater(t, left, ttl)
			adopted, err := other.Resume(ctx, tag+"resumed", resumed.Token(), time.Minute)
			if err == nil {
				require.NoError(t, adopted.Release(ctx))
			} else {
				require.ErrorContains(t, err, "TRYAGAIN") // the fence key is on the other node
			}
			for _, taken := range []string{name, tag + "free", tag + "new"} {
				lock, err := other.TryAcquire(ctx, taken, ttl)
				if err != nil && !strings.Contains(err.Error(), "TRYAGAIN") {
					require.ErrorIs(t, err, redislock.ErrNotAcquired)
					require.Equal(t, name, taken)
				}
				if err == nil {
					require.NotEqual(t, name, taken)
					require.NoError(t, lock.Release(ctx))
				}
			}
			require.NoError(t, holder.Err())
			require.NoError(t, holder.Release(ctx))

			m.Finish(t)
			finished := time.Now()
			first := make(chan *redislock.Lock, 2)
			for _, wait := range []pendingLock{wait, own} {
				go func() {
					lock, err := wait(t)
					assert.NoError(t, err)
					first <- lock
				}()
			}
			lock := <-first
			require.NotNil(t, lock)
			t.Logf("acquired %s after the migration", time.Since(finished))
			assert.Equal(t, lock.Token(), c.value(name))
			assert.Greater(t, lock.Fence(), holder.Fence())
			require.NoError(t, lock.Release(ctx))
			next := <-first
			require.NotNil(t, next)
			assert.LessOrEqual(t, redisserver.Since(finished), maxBackoff+2*wakeUp, "both waiters should retry during the migration")
			assert.Greater(t, next.Fence(), lock.Fence())
			require.NoError(t, next.Release(ctx))
			c.awaitFree(t, name)
			lock = hold(t, other, tag+"new", time.Minute)
			require.NoError(t, lock.Release(ctx))
			c.checkHandoff(t, name, holders, other)
		})
	}
}

// A lossyClient drops the first n matching replies and then calls after.
type lossyClient struct {
	redislock.Client
	match redisserver.Match
	n     atomic.Int32
	after func()
}

func (c *lossyClient) Process(ctx context.Context, cmd redis.Cmder) error {
	err := c.Client.Process(ctx, cmd)
	var args []string
	for _, arg := range cmd.Args() {
		args = append(args, fmt.Sprint(arg))
	}
	if !c.match(args) {
		return err
	}
	switch n := c.n.Add(-1); {
	case n < 0:
		return err
	case n == 0:
		c.after()
	}
	cmd.SetErr(io.EOF)
	return io.EOF
}

// cleanupDuringMigration checks that an orphaned lock is removed before the
// migration finishes.
func (c *clusterRig) cleanupDuringMigration(t *testing.T) {
	ctx, name := t.Context(), "undone"
	var m *redisserver.Migration
	client := &lossyClient{Client: c.Client(t), match: redisserver.Command("evalsha", "eval"), after: func() {
		assert.NotEmpty(t, c.value(name))
		m = c.BeginMigration(t, keyOf(name), c.otherPrimaries(t, keyOf(name))[0])
		m.MoveKeys(t, keyOf(name))
	}}
	client.n.Store(3)
	lk := c.lockerWith(client)
	_, err := lk.TryAcquire(ctx, name, time.Minute)
	require.ErrorIs(t, err, io.EOF)
	c.awaitFree(t, name)
	m.Finish(t)
	require.NoError(t, hold(t, lk, name, time.Minute).Release(ctx))
}

// removalDuringMigration checks that Revoke and Break work, and that the holder
// notices, whichever keys have moved.
func (c *clusterRig) removalDuringMigration(t *testing.T) {
	for i, moved := range [][]int{{}, {0}, {1}, {0, 1}} {
		ctx, tag := t.Context(), fmt.Sprintf("{taken%d}", i)
		holders, operator := c.locker(t), c.locker(t)
		revoked := hold(t, holders, tag+"revoked", time.Minute, redislock.WithMetadata("me"))
		broken := hold(t, holders, tag+"broken", time.Minute, redislock.WithMetadata("me"))
		m := c.BeginMigration(t, revoked.Key(), c.otherPrimaries(t, revoked.Key())[0])
		for _, k := range moved {
			m.MoveKeys(t, keysOf(revoked.Name())[k], keysOf(broken.Name())[k])
		}
		previous, err := operator.Revoke(ctx, revoked.Name())
		require.NoError(t, err)
		assert.Equal(t, "me", previous.Metadata)
		info, err := operator.Inspect(ctx, revoked.Name())
		require.NoError(t, err)
		assert.True(t, info.Revoked)
		require.ErrorIs(t, revoked.Extend(ctx, time.Minute), redislock.ErrNotHeld)
		require.ErrorIs(t, revoked.Err(), redislock.ErrLost)
		previous, err = operator.Break(ctx, broken.Name())
		require.NoError(t, err)
		assert.Equal(t, "me", previous.Metadata)
		require.ErrorIs(t, broken.Release(ctx), redislock.ErrNotHeld)
		c.awaitFree(t, revoked.Name())
		c.awaitFree(t, broken.Name())
		m.Finish(t)
		for _, old := range []*redislock.Lock{revoked, broken} {
			next := hold(t, operator, old.Name(), time.Minute)
			assert.Greater(t, next.Fence(), old.Fence())
			require.NoError(t, next.Release(ctx))
		}
	}
}

// Holders and waiters recover when their primary fails.
func TestServerClusterPrimaryIsLost(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	c := newClusterRig(t)
	for way, fault := range map[string]struct{ lose, restore func(*redisserver.Server) }{
		"killed": {(*redisserver.Server).Kill, (*redisserver.Server).Restart},
		"paused": {(*redisserver.Server).Pause, (*redisserver.Server).Resume},
	} {
		t.Run(way, func(t *testing.T) { c.losePrimary(t, way, fault.lose, fault.restore) })
	}
	t.Run("unreplicated lock", c.loseUnreplicated)
	t.Run("under load", c.loseUnderLoad)
}

func (c *clusterRig) losePrimary(t *testing.T, way string, lose, restore func(*redisserver.Server)) {
	ctx, cancel := context.WithTimeout(t.Context(), 60*time.Second)
	defer cancel()
	tag := "{" + way + "}"
	kept, short, both := tag+"kept", tag+"short", tag+"both"
	old := c.Primary(t, keyOf(kept))
	holders, other, fresh := c.slowPoller(t), c.slowPoller(t), c.locker(t)
	// Connect first: go-redis blocks in COMMAND and CLUSTER SLOTS if the first
	// node it tries is unresponsive.
	_, err := fresh.Inspect(ctx, "warm")
	require.NoError(t, err)

	// Cover three cases: a live holder, a dead holder, and a holder with a
	// local waiter.
	holder := hold(t, holders, kept, 15*time.Second, redislock.WithWatchdog())
	busy := hold(t, holders, kept+"2", 9*time.Second, redislock.WithWatchdog())
	local := hold(t, holders, both, time.Minute)
	first := c.startWaiter(ctx, t, other, kept, time.Minute)
	third := startLocalWaiter(ctx, t, holders, both, time.Minute)
	// Taken last, so that it does not expire while the inbox is being set up.
	hold(t, holders, short, 2*time.Second)
	second := c.startWaiter(ctx, t, other, short, time.Minute)
	c.WaitReady(t, soon) // wait for replication

	lose(old)
	lost := time.Now()
	served := make(chan time.Time, 3)
	watch := func(what string, get func() error) {
		go func() {
			assert.NoError(t, get(), what)
			served <- time.Now()
			t.Logf("%s: %s", what, time.Since(lost))
		}()
	}
	watch("new acquisition", func() error { return tryUntilAcquired(ctx, fresh, tag+"new") })
	watch("waiter for an expiring lock", func() error {
		lock, err := second(t)
		if err == nil {
			err = lock.Release(ctx)
		}
		return err
	})
	watch("release with a local waiter", func() error {
		for {
			err := local.Release(ctx)
			if err == nil || ctx.Err() != nil {
				return err
			}
		}
	})
	c.WaitForPrimary(t, keyOf(kept), old, 30*time.Second)
	up := time.Now()
	t.Logf("cluster failover: %s", up.Sub(lost))
	for range 3 {
		select {
		case at := <-served:
			assert.LessOrEqual(t, at.Sub(up), recovery)
		case <-time.After(20 * time.Second):
			require.FailNow(t, "locking did not resume")
		}
	}
	lock, err := third(t)
	require.NoError(t, err)
	require.NoError(t, lock.Release(ctx))
	awaitRenewal(t, holder, 8*time.Second)
	awaitRenewal(t, busy, 8*time.Second)
	released := time.Now()
	require.NoError(t, holder.Release(ctx))
	lock, err = first(t)
	require.NoError(t, err)
	t.Logf("handoff after failover: %s", time.Since(released))
	checkRecovered(t, released, up, recovery)
	assert.Greater(t, lock.Fence(), holder.Fence())
	require.NoError(t, lock.Release(ctx))
	c.checkHandoff(t, kept, holders, other)

	restore(old)
	c.WaitReady(t, 30*time.Second)
	require.NoError(t, busy.Err())
	require.NoError(t, busy.Release(ctx))
	c.checkHandoff(t, kept, other, holders)
	c.checkHandoff(t, short, holders, fresh)
}

// loseUnreplicated promotes a replica that never received the lock. Two holders
// then overlap until the first one renews, and fencing must protect the
// resource in the meantime.
func (c *clusterRig) loseUnreplicated(t *testing.T) {
	const ttl = 15 * time.Second
	ctx, name := t.Context(), "unreplicated"
	old := c.Primary(t, keyOf(name))
	a, b := c.locker(t), c.locker(t)
	require.NoError(t, hold(t, a, name, ttl).Release(ctx))
	_, err := b.Inspect(ctx, name)
	require.NoError(t, err)
	replica := c.Replicas(t, old)[0]
	replica.Pause()
	old.Do(t, "client", "kill", "type", "replica")
	first := hold(t, a, name, ttl, redislock.WithWatchdog())
	old.Kill()
	replica.Resume()
	checkFencing(t, first, b, &resource{}, func() { c.WaitForPrimary(t, keyOf(name), old, 30*time.Second) })
	old.Restart()
	c.WaitReady(t, 30*time.Second)
	c.checkHandoff(t, name, a, b)
}

// loseUnderLoad kills the primary under contention. Its last grant may not have
// replicated, so one overlap is allowed, but the fencing tokens must differ.
func (c *clusterRig) loseUnderLoad(t *testing.T) {
	const lockers, goroutines, ttl = 3, 4, 3 * time.Second
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	name := "load"
	var inside, overlaps, failures atomic.Int32
	var mu sync.Mutex
	var fences []int64 // in acquisition order
	var wg sync.WaitGroup
	for range lockers {
		lk := c.locker(t)
		for range goroutines {
			wg.Go(func() {
				for ctx.Err() == nil {
					err := lk.WithLock(ctx, name, ttl, func(_ context.Context, lock *redislock.Lock) error {
						if inside.Add(1) > 1 {
							overlaps.Add(1)
						}
						defer inside.Add(-1)
						mu.Lock()
						defer mu.Unlock()
						fences = append(fences, lock.Fence())
						return nil
					})
					if err != nil && ctx.Err() == nil {
						failures.Add(1)
					}
				}
			})
		}
	}
	sections := func() int {
		mu.Lock()
		defer mu.Unlock()
		return len(fences)
	}
	require.Eventually(t, func() bool { return sections() >= 100 }, soon, tick)
	old := c.Primary(t, keyOf(name))
	old.Kill()
	c.WaitForPrimary(t, keyOf(name), old, 30*time.Second)
	before := sections()
	// Allow a full TTL, since the last holder may have failed to release.
	require.Eventually(t, func() bool { return sections() >= before+100 }, ttl+recovery, tick, "locking did not resume")
	old.Restart()
	c.WaitReady(t, 30*time.Second)
	before = sections()
	require.Eventually(t, func() bool { return sections() >= before+100 }, soon, tick)
	cancel()
	wg.Wait()
	t.Logf("%d sections, %d overlaps, %d failures", len(fences), overlaps.Load(), failures.Load())
	assert.LessOrEqual(t, overlaps.Load(), int32(1))
	backwards := 0
	for i := range fences[1:] {
		if fences[i+1] <= fences[i] {
			backwards++
		}
	}
	assert.LessOrEqual(t, backwards, 1, "fencing tokens decreased")
	slices.Sort(fences)
	assert.Len(t, slices.Compact(fences), len(fences), "duplicate fencing token")
	c.awaitFree(t, name)
}

// checkFencing calls lose to fail over from the primary that granted first,
// acquires the lock with b, and checks that r rejects the old holder.
func checkFencing(t *testing.T, first *redislock.Lock, b *redislock.Locker, r *resource, lose func()) {
	t.Helper()
	ctx := t.Context()
	require.True(t, r.write(first.Fence()))
	lose()
	up := time.Now()
	var second *redislock.Lock
	require.Eventually(t, func() (ok bool) {
		var err error
		second, err = b.TryAcquire(ctx, first.Name(), time.Minute)
		return err == nil
	}, recovery, tick)
	t.Logf("reacquired after %s", time.Since(up))
	assert.Greater(t, second.Fence(), first.Fence())
	assert.True(t, r.write(second.Fence()))
	if first.Err() == nil { // the loss is not detected yet
		assert.False(t, r.write(first.Fence()), "resource accepted a stale write")
	}
	awaitWithin(t, first.Done(), soon+recovery, "loss of the lock that was not replicated")
	require.ErrorIs(t, first.Err(), redislock.ErrLost)
	require.ErrorIs(t, first.Release(ctx), redislock.ErrNotHeld)
	require.NoError(t, second.Err())
	require.NoError(t, second.Extend(ctx, time.Minute), "the old holder's release affected the new holder")
	assert.True(t, r.write(second.Fence()))
	require.NoError(t, second.Release(ctx))
}

// A ticket names a per-node inbox. After a migration, the new ticket must
// replace the one that names the old inbox.
func TestServerClusterWaiterHasOneTicketAfterSlotMove(t *testing.T) {
	t.Parallel()
	c := redisserver.StartCluster(t, 3, 0)
	client := c.Client(t)
	holder, err := redislock.New(client).TryAcquire(t.Context(), "a", time.Minute)
	require.NoError(t, err)
	other := redislock.New(c.Client(t), redislock.WithPollInterval(100*time.Millisecond))
	acquired := make(chan *redislock.Lock, 1)
	go func() {
		lock, err := other.Acquire(t.Context(), "a", time.Minute)
		assert.NoError(t, err)
		acquired <- lock
	}()
	tickets := func() []string { return client.ZRange(t.Context(), "{lock:a}:queue", 0, -1).Val() }
	require.Eventually(t, func() bool { return len(tickets()) == 1 }, soon, tick)
	before := tickets()[0]
	for _, node := range c.Nodes() {
		if node != c.Primary(t, "lock:a") {
			c.MoveSlot(t, "lock:a", node)
			break
		}
	}
	require.Eventually(t, func() bool { now := tickets(); return len(now) > 0 && now[len(now)-1] != before }, soon, tick)
	require.Len(t, tickets(), 1)
	require.NoError(t, holder.Release(t.Context()))
	require.NoError(t, (<-acquired).Release(t.Context()))
}
