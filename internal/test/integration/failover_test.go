package integration_test

import (
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// crashes are the ways to lose a server and get it back.
var crashes = map[string]struct{ lose, restore func(*redisserver.Server) }{
	"killed": {(*redisserver.Server).Kill, (*redisserver.Server).Restart},
	"paused": {(*redisserver.Server).Pause, (*redisserver.Server).Resume},
}

// checkFailover checks that holders, waiters and new calls follow a failover.
// All names have the hash tag {a}. failOver returns the new primary, and
// restore brings the old one back.
func checkFailover(t *testing.T, locker func(testing.TB, ...redislock.Option) *redislock.Locker, failOver func() *redisserver.Server, restore func()) {
	const kept, abandoned, contested = "{a}kept", "{a}abandoned", "{a}contested"
	ctx := t.Context()
	holders, other, fresh := locker(t), locker(t), locker(t)
	// Connect first: go-redis blocks in COMMAND and CLUSTER SLOTS if the first
	// node it tries is unresponsive.
	inspect(t, fresh, "warm")
	holder := hold(t, holders, kept, soon, redislock.WithWatchdog())
	dead, local := hold(t, holders, abandoned, time.Hour), hold(t, holders, contested, time.Hour)
	afterHolder, afterDead := enqueue(t, other, kept), enqueue(t, other, abandoned)
	afterLocal := startLocalWaiter(ctx, t, holders, contested, time.Hour)

	primary := failOver()
	releaseEach(t, holdEventually(t, fresh, "{a}new"))
	require.True(t, eventually(func() bool { return local.Release(ctx) == nil }), "not released")
	serveAll(t, local.Fence(), afterLocal)
	require.EqualValues(t, 1, primary.Do(t, "PEXPIRE", dead.Key(), 1))
	assert.Greater(t, afterDead().Fence(), dead.Fence())
	awaitRenewal(t, holder)
	releaseEach(t, holder)
	next := afterHolder()
	assert.Greater(t, next.Fence(), holder.Fence())
	releaseEach(t, next)
	requirePush(t, kept, holders, other)

	restore()
	requirePush(t, kept, other, holders)
}

// A resource is protected by a lock and rejects writes with stale fencing
// tokens.
type resource struct {
	mu       sync.Mutex
	greatest int64
	accepted int
}

func (r *resource) write(fence int64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if fence < r.greatest {
		return false
	}
	r.greatest = fence
	r.accepted++
	return true
}

// checkFencing calls lose to fail over from the primary that granted first,
// acquires the lock with b, and checks that fencing rejects the old holder.
func checkFencing(t *testing.T, first *redislock.Lock, b *redislock.Locker, lose func()) {
	t.Helper()
	ctx, r := t.Context(), new(resource)
	require.True(t, r.write(first.Fence()))
	lose()
	second := holdEventually(t, b, first.Name())
	assert.Greater(t, second.Fence(), first.Fence())
	assert.True(t, r.write(second.Fence()))
	if first.Err() == nil { // the loss is not detected yet
		assert.False(t, r.write(first.Fence()), "resource accepted a stale write")
	}
	await(t, first.Done(), "loss of the lock that was not replicated")
	require.ErrorIs(t, first.Err(), redislock.ErrLost)
	require.ErrorIs(t, first.Release(ctx), redislock.ErrNotHeld)
	require.NoError(t, second.Err())
	require.NoError(t, second.Extend(ctx, time.Minute), "the old holder's release affected the new holder")
	assert.True(t, r.write(second.Fence()))
	require.NoError(t, second.Release(ctx))
}

// Holders and waiters recover when their primary fails.
func TestServerClusterPrimaryIsLost(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	for way, fault := range crashes {
		t.Run(way, func(t *testing.T) {
			t.Parallel()
			c := newClusterRig(t)
			old := c.Primary(t, "{a}")
			checkFailover(t, c.locker, func() *redisserver.Server {
				c.WaitReady(t, soon) // wait for replication
				fault.lose(old)
				return c.WaitForPrimary(t, "{a}", old, 2*soon)
			}, func() {
				fault.restore(old)
				c.WaitReady(t, 2*soon)
			})
		})
	}
	t.Run("unreplicated lock", func(t *testing.T) {
		t.Parallel()
		newClusterRig(t).loseUnreplicated(t)
	})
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
	checkFencing(t, first, b, func() { c.WaitForPrimary(t, keyOf(name), old, 2*soon) })
	old.Restart()
	c.WaitReady(t, 2*soon)
	requirePush(t, name, a, b)
}
