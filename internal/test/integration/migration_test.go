package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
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

// Locks and waiters survive slot migration and manual failover in a healthy
// cluster.
func TestServerClusterTopologyChangeUnderContention(t *testing.T) {
	t.Parallel()
	t.Run("slot moves", func(t *testing.T) {
		t.Parallel()
		c := newClusterRig(t)
		c.checkMove(t, func(t testing.TB, key string) { c.MoveSlot(t, key, c.otherPrimaries(t, key)[0]) })
	})
	for _, replicaReads := range []bool{false, true} {
		t.Run(fmt.Sprint("manual failover, replica reads ", replicaReads), func(t *testing.T) {
			redisserver.Long(t)
			t.Parallel()
			c := newClusterRig(t)
			c.options = append(c.options, func(o *redis.ClusterOptions) { o.RouteRandomly = replicaReads })
			c.checkMove(t, func(t testing.TB, key string) { c.Failover(t, key) })
			t.Run("first calls", c.firstCallsAfterFailover)
		})
	}
}

// Each Locker learns of the failover only from the reply to its call.
func (c *clusterRig) firstCallsAfterFailover(t *testing.T) {
	const name = "first calls"
	idle := c.locker(t)
	require.NoError(t, hold(t, idle, name, time.Hour).Release(t.Context()))
	holder := hold(t, c.locker(t), name, time.Hour)
	c.Failover(t, keyOf(name))
	require.NoError(t, holder.Release(t.Context()))
	require.NoError(t, idle.WithLock(t.Context(), name, time.Hour, func(context.Context, *redislock.Lock) error { return nil }))
}

func (c *clusterRig) checkMove(t *testing.T, move func(t testing.TB, key string)) {
	t.Run("with waiters", func(t *testing.T) { c.moveWithWaiters(t, move) })
	t.Run("under load", func(t *testing.T) { c.moveUnderLoad(t, move) })
	assert.Empty(t, c.log.losses())
}

// Atomic slot migration, where supported, preserves locks, queues and fence
// keys.
func TestServerClusterAtomicSlotMigration(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	if !c.MoveSlotAtomically(t, "probe", c.otherPrimaries(t, "probe")[0]) {
		t.Skip("atomic slot migration requires Redis 8.4 or Valkey 9.0")
	}
	c.checkMove(t, func(t testing.TB, key string) {
		require.True(t, c.MoveSlotAtomically(t, key, c.otherPrimaries(t, key)[0]))
	})
}

func (c *clusterRig) moveWithWaiters(t *testing.T, move func(t testing.TB, key string)) {
	ctx, name := t.Context(), "moved "+t.Name()
	holders, others := c.slowPoller(t), []*redislock.Locker{c.slowPoller(t), c.slowPoller(t)}
	holder := hold(t, holders, name, time.Hour)
	waits := []pendingLock{
		c.startWaiter(ctx, t, others[0], name, time.Minute, redislock.WithWatchdog()),
		c.startWaiter(ctx, t, others[1], name, time.Minute),
		startLocalWaiter(ctx, t, holders, name, time.Minute),
	}
	move(t, keyOf(name))
	require.NoError(t, holder.Extend(ctx, time.Hour))
	_, err := holder.TTL(ctx)
	require.NoError(t, err)
	assert.Equal(t, holder.Token(), c.value(name))
	require.NoError(t, holder.Release(ctx))

	// The waiters are woken to requeue on the new node, so their order is not
	// deterministic.
	serveAll(t, holder.Fence(), waits...)
	c.awaitFree(t, name)
	requirePush(t, name, holders, others[0])
}

func (c *clusterRig) moveUnderLoad(t *testing.T, move func(t testing.TB, key string)) {
	const lockers, goroutines, moves = 3, 2, 2
	ctx, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	name := "load " + t.Name()
	var inside atomic.Int32
	var fences resource
	for range lockers {
		lk := c.locker(t)
		for range goroutines {
			wg.Go(func() {
				for ctx.Err() == nil {
					err := lk.WithLock(ctx, name, time.Hour, func(_ context.Context, lock *redislock.Lock) error {
						assert.Equal(t, int32(1), inside.Add(1), "mutual exclusion violated")
						assert.True(t, fences.write(lock.Fence()))
						inside.Add(-1)
						time.Sleep(tick) // spare the CPU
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
	for range moves {
		move(t, keyOf(name))
		before := sections()
		require.Eventually(t, func() bool { return sections() >= before+20 }, soon, tick, "locking did not resume")
	}
	cancel()
	wg.Wait()
	assert.Zero(t, c.UnelectedPromotions(), "a second primary may have lost writes")
	c.awaitFree(t, name)
}

func isReleaseTimeout(err error) bool {
	var failed *redislock.Error
	var timeout interface{ Timeout() bool }
	return errors.As(err, &failed) && failed.Op == "release" && errors.As(err, &timeout) && timeout.Timeout()
}

func TestServerClusterDuringSlotMigration(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	t.Run("half migrated", c.halfMigrated)
	t.Run("cleanup", c.cleanupDuringMigration)
	t.Run("removal", c.removalDuringMigration)
}

// halfMigrated checks that a lock can be extended and released while
// its keys are split across two nodes. Operations that need all the keys must
// wait.
func (c *clusterRig) halfMigrated(t *testing.T) {
	splits := [][]int{{0}, {1, 2}, {}, {0, 1, 2}, {1}, {2}, {0, 1}, {0, 2}}
	for i, moved := range splits[:redisserver.Rounds(4, len(splits))] {
		t.Run(fmt.Sprint("migrated keys: ", moved), func(t *testing.T) {
			const ttl = time.Hour
			ctx, tag := t.Context(), fmt.Sprintf("{half%d}", i)
			name := tag + "held"
			holders, other := c.slowPoller(t), c.locker(t)
			holder := hold(t, holders, name, ttl)
			resumed := hold(t, holders, tag+"resumed", time.Minute)
			free := hold(t, holders, tag+"free", time.Minute)
			require.NoError(t, free.Release(ctx)) // leaves only the fence key
			wait := c.startWaiter(ctx, t, other, name, time.Minute)
			own := startLocalWaiter(ctx, t, holders, name, time.Minute)

			m := c.BeginMigration(t, keyOf(name), c.otherPrimaries(t, keyOf(name))[0])
			for _, k := range moved {
				m.MoveKeys(t, keysOf(name)[k], keysOf(tag + "resumed")[k], keysOf(tag + "free")[k])
			}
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
			serveAll(t, holder.Fence(), wait, own)
			c.awaitFree(t, name)
			releaseEach(t, hold(t, other, tag+"new", time.Minute))
			requirePush(t, name, holders, other)
		})
	}
}

// A lossyClient drops the first n matching replies. It holds later matching
// requests back until resume is closed.
type lossyClient struct {
	redislock.Client
	match  redisserver.Match
	n      atomic.Int32
	resume chan struct{}
}

func (c *lossyClient) Process(ctx context.Context, cmd redis.Cmder) error {
	var args []string
	for _, arg := range cmd.Args() {
		args = append(args, fmt.Sprint(arg))
	}
	if !c.match(args) {
		return c.Client.Process(ctx, cmd)
	}
	if c.n.Add(-1) < 0 {
		<-c.resume
		return c.Client.Process(ctx, cmd)
	}
	_ = c.Client.Process(ctx, cmd)
	cmd.SetErr(io.ErrUnexpectedEOF)
	return io.ErrUnexpectedEOF
}

// cleanupDuringMigration checks that an orphaned lock is removed before the
// migration finishes.
func (c *clusterRig) cleanupDuringMigration(t *testing.T) {
	ctx, name := t.Context(), "undone"
	releaseEach(t, hold(t, c.locker(t), name, time.Minute)) // load the scripts
	client := &lossyClient{Client: c.Client(t), match: redisserver.Command("evalsha", "eval"), resume: make(chan struct{})}
	client.n.Store(3)
	resume := sync.OnceFunc(func() { close(client.resume) })
	defer resume()
	lk := c.lockerWith(client)
	_, err := lk.TryAcquire(ctx, name, time.Minute)
	require.ErrorIs(t, err, io.ErrUnexpectedEOF)
	require.NotEmpty(t, c.value(name))

	m := c.BeginMigration(t, keyOf(name), c.otherPrimaries(t, keyOf(name))[0])
	m.MoveKeys(t, keyOf(name))
	resume()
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
