package integration_test

import (
	"bytes"
	"context"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A virtual address moves to the promoted replica, while the subscription stays
// connected to the demoted primary. Pushes and fairness must recover within two
// poll intervals.
func TestServerResubscribesAfterDemotion(t *testing.T) {
	t.Parallel()
	old, replicas := redisserver.StartReplicated(t, 1)
	promoted := replicas[0]
	r := newRigOn(t, old) // the relay acts as the virtual address
	ctx := t.Context()
	lk := r.lockerWith(r.relay.Client(t), redislock.WithPollInterval(pollInterval))
	holder := hold(t, r.locker(t), "a", time.Minute)
	wait := r.startWaiter(ctx, t, lk, "a", time.Minute)
	inbox := r.inboxes()[0]

	primary := promoted.Client(t)
	require.True(t, eventually(soon, func() bool { return primary.ZCard(ctx, queueOf("a")).Val() == 1 }), "the ticket was not replicated")
	promoted.Do(t, "replicaof", "no", "one")
	r.relay.Reroute(promoted.Addr())
	switched := time.Now()
	_, port, err := net.SplitHostPort(promoted.Addr())
	require.NoError(t, err)
	old.Do(t, "replicaof", "127.0.0.1", port)

	subscribed := func() bool { return primary.PubSubNumSub(ctx, inbox).Val()[inbox] == 1 }
	require.True(t, eventually(soon, subscribed), "no subscription on the new primary")
	assert.LessOrEqual(t, redisserver.Since(switched), 2*pollInterval+wakeUp)
	require.True(t, eventually(soon, func() bool { return primary.ZCard(ctx, queueOf("a")).Val() == 1 }))
	require.NoError(t, holder.Release(ctx))
	released := time.Now()
	lock, err := wait(t)
	require.NoError(t, err)
	assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
	require.NoError(t, lock.Release(ctx))
	require.True(t, eventually(soon, func() bool {
		return r.direct.PubSubNumSub(ctx, inbox).Val()[inbox] == 0
	}), "still subscribed on the old primary")

	// The Locker must get a fair share against Lockers created after the
	// failover.
	var turns [2]atomic.Int64
	short, stop := context.WithTimeout(ctx, time.Second)
	defer stop()
	contend := func(lk *redislock.Locker, n *atomic.Int64) func(testing.TB) (any, error) {
		return goCall(func() (any, error) {
			for short.Err() == nil {
				_ = lk.WithLock(short, "b", time.Minute, func(context.Context, *redislock.Lock) error { n.Add(1); return nil })
			}
			return nil, nil
		})
	}
	for _, done := range []func(testing.TB) (any, error){
		contend(lk, &turns[0]), contend(lk, &turns[0]), contend(r.locker(t), &turns[1]), contend(r.locker(t), &turns[1]),
	} {
		_, _ = done(t)
	}
	assert.Greater(t, turns[0].Load(), turns[1].Load()/10, "unfair share of %d turns", turns[0].Load()+turns[1].Load())
	assert.Empty(t, r.log.matching("polling"))
}

// A splitClient subscribes on one server and runs scripts on another.
type splitClient struct {
	redislock.Client
	to atomic.Pointer[redis.Client]
	n  atomic.Int64
}

func (c *splitClient) Subscribe(ctx context.Context, channels ...string) *redis.PubSub {
	c.n.Add(1)
	return c.to.Load().Subscribe(ctx, channels...)
}

func TestServerMisroutedSubscriptionIsLoggedOnce(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	r := newRig(t)
	other := redisserver.Start(t)
	client := &splitClient{Client: r.relay.Client(t)}
	client.to.Store(other.Client(t))
	ctx, lk := t.Context(), r.lockerWith(client)
	holder := hold(t, r.locker(t), "a", time.Minute)
	wait := r.startPollingWaiter(ctx, t, lk, "a", time.Minute)
	require.True(t, eventually(soon, func() bool { return len(r.log.matching("waiting by polling", "lock:inbox:")) == 1 }))
	released := time.Now()
	require.NoError(t, holder.Release(ctx))
	lock, err := wait(t)
	assert.LessOrEqual(t, redisserver.Since(released), 500*time.Millisecond+wakeUp)
	require.NoError(t, err)
	r.checkAndRelease(t, lock)

	holder = hold(t, r.locker(t), "a", time.Minute)
	wait = r.startPollingWaiter(ctx, t, lk, "a", time.Minute)
	client.to.Store(r.relay.Client(t))
	require.True(t, eventually(4*soon, func() bool { return r.queued("a") == 1 }), "the subscription did not recover")
	require.NoError(t, holder.Release(ctx))
	released = time.Now()
	lock, err = wait(t)
	assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
	require.NoError(t, err)
	r.checkAndRelease(t, lock)
	assert.Len(t, r.log.matching(), 1)
	assert.LessOrEqual(t, client.n.Load(), int64(7), "resubscribing should back off exponentially")
	r.awaitUnsubscribed(t)
}

// A cutter closes a connection as soon as a subscription on it is confirmed.
type cutter struct {
	cuts      atomic.Bool
	confirmed atomic.Int64
}

func (p *cutter) install(o *redis.Options) {
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &cuttable{Conn: conn, by: p}, nil
	}
}

type cuttable struct {
	net.Conn
	by *cutter
}

func (c *cuttable) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if bytes.Contains(b[:n], []byte("\r\nsubscribe\r\n")) {
		c.by.confirmed.Add(1)
		if c.by.cuts.Load() {
			_ = c.Conn.Close() // the confirmation is still delivered
		}
	}
	return n, err
}

// A proxy that confirms subscriptions and then drops them must not cause a
// flood of retries.
func TestServerDroppedSubscriptionsBackOff(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	r := newRig(t)
	const names, window = 200, 5 * time.Second
	ctx := t.Context()
	var proxy cutter
	lk := r.lockerWith(r.relay.Client(t, proxy.install))
	other := r.locker(t)
	locks := make([]*redislock.Lock, names)
	waits := make([]pendingLock, names)
	for i := range names {
		locks[i] = hold(t, other, strconv.Itoa(i), time.Minute)
		waits[i] = r.startWaiter(ctx, t, lk, strconv.Itoa(i), time.Minute)
	}
	r.relay.ForgetRequests()
	proxy.cuts.Store(true)
	confirmed := proxy.confirmed.Load()
	require.NoError(t, r.direct.ClientKillByFilter(ctx, "TYPE", "pubsub").Err())
	time.Sleep(window) // measurement window
	attempts, subscribed := r.relay.Requests(redisserver.Command("evalsha")), proxy.confirmed.Load()-confirmed
	t.Logf("%d scripts, %d subscriptions", attempts, subscribed)
	assert.LessOrEqual(t, attempts, 12*names, "too many attempts per name")
	assert.LessOrEqual(t, subscribed, int64(60))
	assert.Len(t, r.log.matching("polling", "does not last"), 1, "%v", r.log.matching())

	proxy.cuts.Store(false)
	require.True(t, eventually(soon, func() bool { return r.subscribers() == 1 }))
	for i := range names {
		require.True(t, eventually(2*soon, func() bool { return r.queued(strconv.Itoa(i)) == 1 }), fmt.Sprint(i))
		require.NoError(t, locks[i].Release(ctx))
		r.finishWaiter(t, waits[i])
	}
	assert.Len(t, r.log.matching(), 1)
	r.awaitUnsubscribed(t)
}

// Waiters follow a migrated slot and subscribe on its new node. Waiters for
// other slots keep their subscription, and nothing is logged.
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
		require.True(t, eventually(soon, queued(name)), name)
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
		require.True(t, eventually(2*soon, queued(name)), name)
		require.NoError(t, locks[i].Release(ctx))
		released := time.Now()
		lock, err := waits[i](t)
		require.NoError(t, err)
		assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
		require.NoError(t, lock.Release(ctx))
	}
	assert.Empty(t, log.matching())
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
