package integration_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A quorumRig is a set of independent servers, each behind a relay.
type quorumRig struct {
	nodes []*rig
}

func newQuorumRig(t *testing.T, n int) *quorumRig {
	t.Helper()
	q := new(quorumRig)
	for _, server := range redisserver.StartMany(t, n) {
		q.nodes = append(q.nodes, newRigOn(t, server))
	}
	return q
}

func (q *quorumRig) clients(t testing.TB) (clients []redislock.Client) {
	for _, r := range q.nodes {
		clients = append(clients, r.relay.Client(t))
	}
	return clients
}

// longNodeTimeout is long enough for a busy machine.
var longNodeTimeout = redislock.WithNodeTimeout(patience)

func (q *quorumRig) locker(t testing.TB, opts ...redislock.Option) *redislock.Locker {
	return q.lockerWith(t, q.clients(t), opts...)
}

func (q *quorumRig) lockerWith(t testing.TB, clients []redislock.Client, opts ...redislock.Option) *redislock.Locker {
	t.Helper()
	lk, err := redislock.NewQuorum(clients, q.nodes[0].log.options(append([]redislock.Option{longNodeTimeout}, opts...))...)
	require.NoError(t, err)
	return lk
}

// values returns the value of the lock key on each node.
func (q *quorumRig) values(name string) (values []string) {
	for _, r := range q.nodes {
		values = append(values, r.direct.Get(context.Background(), keyOf(name)).Val())
	}
	return values
}

// countHolding returns the number of nodes that hold token.
func (q *quorumRig) countHolding(name, token string) (n int) {
	for _, value := range q.values(name) {
		if value == token {
			n++
		}
	}
	return n
}

// awaitClean waits until no node has a lock  .
func (q *quorumRig) awaitClean(t testing.TB) {
	t.Helper()
	for _, r := range q.nodes {
		r.awaitNoLocks(t)
	}
}

func TestServerQuorumSkipsUnreachableNode(t *testing.T) {
	t.Parallel()
	for fault, inject := range map[string]func(r *rig) (end func()){
		"black hole": func(r *rig) func() { r.relay.BlackHole(true); return func() { r.relay.BlackHole(false) } },
		"paused":     func(r *rig) func() { r.server.Pause(); return r.server.Resume },
		"killed":     func(r *rig) func() { r.server.Kill(); return r.server.Restart },
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			q := newQuorumRig(t, 3)
			lk := q.locker(t)
			end := inject(q.nodes[1])
			ctx := t.Context()
			lock := hold(t, lk, "a", time.Hour)
			assertBusy(t, lk, "a")
			require.NoError(t, lock.Extend(ctx, time.Hour))
			_, err := lock.TTL(ctx)
			require.NoError(t, err)
			releaseEach(t, lock, hold(t, q.locker(t), "b", time.Hour))
			end()
			q.awaitClean(t)
		})
	}
}

// Fencing tokens increase across the loss of all data and minority failures.
func TestServerQuorumFencesGrowWhateverHappens(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	lk, node := q.locker(t), q.nodes[1]
	var last int64
	for i, event := range []func(){
		func() {},
		func() {
			for _, r := range q.nodes {
				r.server.Do(t, "FLUSHALL")
			}
		},
		node.disconnect,
		node.reconnect,
		node.server.Restart,
		func() { node.server.Kill(); node.server.Restart() },
	} {
		event()
		lock, err := lk.Acquire(t.Context(), "a", time.Hour, redislock.WithWait(soon))
		require.NoError(t, err, "after event %d", i)
		assert.Greater(t, lock.Fence(), last, "after event %d", i)
		last = lock.Fence()
		releaseEach(t, lock)
		q.awaitClean(t)
	}
}

// Each node comes back with a new run ID, no data and no scripts.
func TestServerQuorumLockSurvivesRollingRestart(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	lock := hold(t, q.locker(t), "a", time.Hour)
	extendOnAll := func() {
		t.Helper()
		require.True(t, eventually(func() bool {
			return lock.Extend(t.Context(), time.Hour) == nil && q.countHolding("a", lock.Token()) == 3
		}), "a node lacks the lock")
	}
	extendOnAll()
	for _, r := range q.nodes {
		r.server.Kill()
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		r.server.Restart()
		extendOnAll()
		require.GreaterOrEqual(t, r.fence(t, "a"), lock.Fence())
	}
	releaseEach(t, lock)
	q.awaitClean(t)
}

// One server never counts as two nodes.
func TestServerNewQuorumRefusesTheSameServerTwice(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 2)
	a, b := q.nodes[0], q.nodes[1]
	require.ErrorContains(t, quorumError(a.direct, b.direct, a.relay.Client(t)), "same server as node ")

	a.disconnect() // hides the duplicate from NewQuorum
	lk, err := redislock.NewQuorum([]redislock.Client{a.direct, b.direct, a.relay.Client(t)}, longNodeTimeout)
	require.NoError(t, err)
	a.reconnect()
	lock := hold(t, lk, "a", time.Minute)
	require.NoError(t, lock.Release(t.Context()))
	b.server.Kill()
	_, err = lk.TryAcquire(t.Context(), "a", time.Minute)
	require.NotErrorIs(t, err, redislock.ErrNotAcquired)
	require.ErrorContains(t, err, "same server as node ", "one server must not count twice")
	b.server.Restart()
	q.awaitClean(t)
}

func TestServerNewQuorumACLRequiresInfo(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 1)
	r := q.nodes[0]
	err := quorumError(r.userClient(t, aclRules()...))
	require.ErrorContains(t, err, "INFO: NOPERM")
	var reply redis.Error
	require.True(t, errors.As(err, &reply))

	lk := q.lockerWith(t, []redislock.Client{r.userClient(t, append(aclRules(aclPush...), "+info")...)})
	lock := hold(t, lk, "a", time.Minute)
	require.NoError(t, lock.Extend(t.Context(), time.Minute))
	require.NoError(t, lock.Release(t.Context()))
	q.awaitClean(t)
}

// quorumError returns the error of NewQuorum. That does not wait long for a
// node, so a busy machine may need several calls.
func quorumError(clients ...redislock.Client) (err error) {
	eventually(func() bool { _, err = redislock.NewQuorum(clients); return err != nil })
	return err
}

// userClients returns clients that have aclRules(without...) and +info.
func (q *quorumRig) userClients(t *testing.T, without ...string) (clients []redislock.Client) {
	for _, r := range q.nodes {
		clients = append(clients, r.userClient(t, append(aclRules(without...), "+info")...))
	}
	return clients
}

func TestServerQuorumWaitersTakeTurnsUnderACL(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	clients := q.userClients(t)
	var lockers []*redislock.Locker
	for range 4 {
		lockers = append(lockers, q.lockerWith(t, clients))
	}
	q.nodes[2].server.Kill()
	lock := hold(t, lockers[0], "a", time.Minute)
	var waiters []pendingLock
	for i, lk := range lockers[1:] {
		waiters = append(waiters, goCall(func() (*redislock.Lock, error) { return lk.Acquire(t.Context(), "a", time.Hour) }))
		require.True(t, eventually(func() bool { return inspect(t, lk, "a").Waiters == i+1 }), "waiter did not queue")
	}
	releaseEach(t, lock)
	for _, wait := range waiters { // a waiter out of turn would block the first
		next, err := wait(t)
		require.NoError(t, err)
		releaseEach(t, next)
	}
	require.Empty(t, aclDenials(t, q.nodes[0].direct))
}

func TestServerQuorumPollsWithoutChannelACL(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	clients := q.userClients(t, aclPush...)
	lock := hold(t, q.lockerWith(t, clients), "a", time.Minute)
	waiter, done := q.lockerWith(t, clients), make(chan error)
	go func() {
		done <- waiter.WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error { return nil })
	}()
	require.Eventually(t, func() bool { return len(q.nodes[0].log.matching("polling")) > 0 }, soon, tick)
	require.NoError(t, lock.Release(t.Context()))
	require.NoError(t, <-done)
}
