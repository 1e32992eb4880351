package integration_test

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A virtual address moves to the promoted replica, while the subscription stays
// connected to the demoted primary.  Pushes must resume.
func TestServerResubscribesAfterDemotion(t *testing.T) {
	t.Parallel()
	old, replicas := redisserver.StartReplicated(t, 1)
	promoted := replicas[0]
	r := newRigOn(t, old) // the relay acts as the virtual address
	ctx := t.Context()
	lk := r.lockerWith(r.relay.Client(t), redislock.WithPollInterval(pollInterval))
	holder := hold(t, r.locker(t), "a", time.Hour)
	wait := r.startWaiter(ctx, t, lk, "a", time.Minute)
	inbox := r.inboxes()[0]

	primary := promoted.Client(t)
	require.True(t, eventually(func() bool { return primary.ZCard(ctx, queueOf("a")).Val() == 1 }), "the ticket was not replicated")
	promoted.Do(t, "replicaof", "no", "one")
	r.relay.Reroute(promoted.Addr())
	_, port, err := net.SplitHostPort(promoted.Addr())
	require.NoError(t, err)
	old.Do(t, "replicaof", "127.0.0.1", port)

	subscribed := func() bool { return primary.PubSubNumSub(ctx, inbox).Val()[inbox] == 1 }
	require.True(t, eventually(subscribed), "no subscription on the new primary")
	require.True(t, eventually(func() bool { return primary.ZCard(ctx, queueOf("a")).Val() == 1 }))
	require.NoError(t, holder.Release(ctx))
	lock, err := wait(t)
	require.NoError(t, err)
	require.NoError(t, lock.Release(ctx))
	require.True(t, eventually(func() bool {
		return r.direct.PubSubNumSub(ctx, inbox).Val()[inbox] == 0
	}), "still subscribed on the old primary")

	requirePush(t, "b", r.locker(t), lk)
}

// Waiters follow a migrated slot and subscribe on its new node. Waiters for
// other slots keep their subscription, and none falls back to polling.
func TestServerClusterMigrationKeepsOtherSubscriptions(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	c := redisserver.StartCluster(t, 3, 0)
	ctx, log := t.Context(), &logRecorder{}
	client := c.Client(t)
	locker := func() *redislock.Locker { return (&rig{log: log}).lockerWith(c.Client(t)) }
	from := c.Primary(t, "{moves}")
	stays := ""
	for i := 0; stays == ""; i++ {
		if name := fmt.Sprintf("{%d}", i); c.Primary(t, name) == from && c.Slot(t, name) != c.Slot(t, "{moves}") {
			stays = name
		}
	}
	holder, waiter := locker(), locker()
	names := []string{"{moves}", stays}
	locks := make([]*redislock.Lock, len(names))
	waits := make([]pendingLock, len(names))
	queued := func(name string) func() bool {
		return func() bool { return client.ZCard(ctx, "lock:"+name+":queue").Val() == 1 }
	}
	for i, name := range names {
		locks[i] = hold(t, holder, name, time.Minute)
		waits[i] = goCall(func() (*redislock.Lock, error) { return waiter.Acquire(ctx, name, time.Minute) })
		require.True(t, eventually(queued(name)), name)
	}
	direct := from.Client(t)
	subscriptions := func() string { return direct.ClientList(ctx).Val() }
	id := subscriberIDs(subscriptions())
	require.Len(t, id, 1)
	for _, node := range c.Nodes() {
		if node != from {
			c.MoveSlot(t, "{moves}", node)
			break
		}
	}
	time.Sleep(2 * time.Second) // long enough to detect a misrouted subscription
	assert.Equal(t, id, subscriberIDs(subscriptions()), "the subscription on the old node was replaced")
	for i, name := range names {
		require.True(t, eventually(queued(name)), name)
		require.NoError(t, locks[i].Release(ctx))
		lock, err := waits[i](t)
		require.NoError(t, err)
		require.NoError(t, lock.Release(ctx))
	}
	assert.Empty(t, log.matching("polling"))
}

// subscriberIDs returns the IDs of the subscribed connections in a CLIENT LIST
// reply.
func subscriberIDs(list string) (ids []string) {
	for line := range strings.Lines(list) {
		if !strings.Contains(line, " sub=0 psub=0 ") {
			ids = append(ids, strings.Fields(line)[0])
		}
	}
	return ids
}

// A waiter does not miss a release that races with the loss of its
// subscription, and pushes resume afterwards.
func TestServerDetectsClosedSubscription(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	holders, lk := r.locker(t), r.slowPoller(t)
	holder := hold(t, holders, "a", time.Hour)
	wait := r.startWaiter(t.Context(), t, lk, "a", time.Hour)
	r.relay.Refuse(true)
	r.server.Do(t, "CLIENT", "KILL", "TYPE", "pubsub")
	releaseEach(t, holder)
	r.relay.Refuse(false)
	r.finishWaiter(t, wait)

	requirePush(t, "a", holders, lk)
	r.awaitClean(t)
	require.True(t, eventually(func() bool { return subscribers(t, r.server) == 0 }), "the subscription outlived its waiters")
}
