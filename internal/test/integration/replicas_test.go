package integration_test

import (
	"context"
	"fmt"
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

// A replicaRig is a rig whose server has replicas.
type replicaRig struct {
	*rig
	replicas []*redisserver.Server
}

func newReplicaRig(t *testing.T, replicas int) *replicaRig {
	t.Helper()
	primary, others := redisserver.StartReplicated(t, replicas)
	return &replicaRig{newRigOn(t, primary), others}
}

// replicatedLocker returns a Locker that requires n replicas to acknowledge
// each lock.
func (r *rig) replicatedLocker(t testing.TB, n int, timeout time.Duration, opts ...func(*redis.Options)) *redislock.Locker {
	return r.lockerWith(r.relay.Client(t, opts...), redislock.WithReplicas(n, timeout), redislock.WithPollInterval(time.Hour))
}

// checkNotReplicated checks that err matches ErrNotReplicated and that the
// acquisition leaves no key.
func (r *rig) checkNotReplicated(t testing.TB, name string, err error, text string) {
	t.Helper()
	require.ErrorIs(t, err, redislock.ErrNotReplicated)
	require.NotErrorIs(t, err, redislock.ErrNotAcquired)
	require.ErrorContains(t, err, text)
	r.awaitFree(t, name)
}

func TestServerMissingReplicas(t *testing.T) {
	t.Parallel()
	const timeout = 100 * time.Millisecond
	for why, how := range map[string]struct {
		opts []redisserver.Option
		rule string
		text string
		wait time.Duration
	}{
		"none attached":      {nil, "", "0 of 1 replicas", timeout},
		"WAIT is unknown":    {[]redisserver.Option{redisserver.WithConfig("rename-command", "WAIT", "")}, "", "unknown command", 0},
		"a proxy lacks WAIT": {nil, "-unsupported command 'wait'\r\n", "unsupported command", 0},
		"unfamiliar refusal": {nil, "-ERR not here\r\n", "not here", 0},
		"no count":           {nil, "+OK\r\n", "OK", 0},
		"WAIT is refused":    {nil, "-NOPERM this user has no permissions to run the 'wait' command\r\n", "NOPERM this user has no", 0},
	} {
		t.Run(why, func(t *testing.T) {
			r := newRig(t, how.opts...)
			if how.rule != "" {
				r.relay.Always(redisserver.Command("wait"), redisserver.ReplyWith(how.rule))
			}
			lk := r.replicatedLocker(t, 1, timeout)
			for op, acquire := range map[string]func(name string) error{
				"TryAcquire":  func(name string) error { _, err := lk.TryAcquire(t.Context(), name, time.Minute); return err },
				"Acquire":     func(name string) error { _, err := lk.Acquire(t.Context(), name, time.Minute); return err },
				"no deadline": func(name string) error { _, err := lk.Acquire(context.Background(), name, time.Minute); return err },
				"WithLock": func(name string) error {
					return lk.WithLock(t.Context(), name, time.Minute, func(context.Context, *redislock.Lock) error {
						assert.Fail(t, "fn ran without the lock")
						return nil
					})
				},
			} {
				began := time.Now()
				r.checkNotReplicated(t, op, acquire(op), how.text)
				assert.GreaterOrEqual(t, redisserver.ServerElapsed(began, time.Now()), how.wait-tick, op)
			}
			holder := hold(t, r.locker(t), "taken", time.Minute)
			_, err := lk.TryAcquire(t.Context(), "taken", time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			require.NotErrorIs(t, err, redislock.ErrNotReplicated)
			require.NoError(t, holder.Release(t.Context()))
			r.awaitClean(t)
		})
	}
}

func TestServerReplicasHaveTheLock(t *testing.T) {
	t.Parallel()
	r := newReplicaRig(t, 1)
	ctx, replica := t.Context(), r.replicas[0].Client(t)
	lk, other := r.replicatedLocker(t, 1, patience), r.replicatedLocker(t, 1, patience)
	onReplica := func(lock *redislock.Lock) {
		t.Helper()
		assert.Equal(t, lock.Token(), replica.Get(ctx, lock.Key()).Val())
		fence, err := replica.Get(ctx, fenceOf(lock.Name())).Int64()
		require.NoError(t, err)
		assert.Equal(t, lock.Fence(), fence)
	}
	wait, scripts := redisserver.Command("wait"), redisserver.Command("evalsha", "eval")

	t.Run("when the call returns", func(t *testing.T) {
		r.relay.ForgetRequests()
		const rounds = 50
		for i := range rounds {
			lock := hold(t, lk, fmt.Sprint("round", i), time.Minute)
			onReplica(lock)
			require.NoError(t, lock.Release(ctx))
		}
		assert.Equal(t, rounds, r.relay.Requests(wait))
		assert.Equal(t, 2*rounds, r.relay.Requests(scripts))
		assert.Zero(t, r.relay.Requests(redisserver.Command("multi", "exec", "get", "role", "info")))
	})
	t.Run("after one round trip", func(t *testing.T) {
		reply := r.relay.Once(runs("acquire", "delayed"), redisserver.HoldReply)
		sent := r.relay.Requests(wait)
		get := goCall(func() (*redislock.Lock, error) { return lk.TryAcquire(ctx, "delayed", time.Minute) })
		r.awaitRequests(t, sent+1, wait)
		assert.Equal(t, 1, r.relay.Requests(runs("acquire", "delayed")), "WAIT should not wait for the script's reply")
		reply.Release()
		r.finishWaiter(t, get)
	})
	for kind, to := range map[string]*redislock.Locker{"another process": other, "the same process": lk} {
		t.Run("after a handoff to "+kind, func(t *testing.T) {
			holder := hold(t, lk, kind, time.Minute)
			var get pendingLock
			if to == lk {
				get = startLocalWaiter(ctx, t, to, kind, time.Minute)
			} else {
				get = r.startWaiter(ctx, t, to, kind, time.Minute)
			}

			require.NoError(t, holder.Release(ctx))
			lock, err := get(t)
			require.NoError(t, err)
			onReplica(lock)
			assert.Greater(t, lock.Fence(), holder.Fence())
			require.NoError(t, lock.Release(ctx))
		})
	}
	t.Run("scripts flushed", func(t *testing.T) {
		for range 5 {
			require.NoError(t, r.direct.ScriptFlush(ctx).Err())
			lock := hold(t, lk, "flushed", time.Minute)
			onReplica(lock)
			require.NoError(t, r.direct.ScriptFlush(ctx).Err())
			require.NoError(t, lock.Extend(ctx, time.Minute))
			require.NoError(t, lock.Release(ctx))
		}
	})
	r.awaitClean(t)
	assert.Empty(t, r.log.losses())
}

func TestServerReplicasHaveTheLockDespiteLostReply(t *testing.T) {
	t.Parallel()
	r := newReplicaRig(t, 1)
	lk := r.replicatedLocker(t, 1, patience)
	for _, action := range []redisserver.Action{redisserver.DropRequest, redisserver.DropReply} {
		for _, command := range []string{"evalsha", "wait"} {
			name := fmt.Sprint(command, action)
			match := redisserver.Command("wait")
			if command != "wait" {
				match = runs("acquire", name)
			}
			lost := r.relay.Once(match, action)
			lock := hold(t, lk, name, time.Hour)
			assert.Equal(t, 1, lost.Count(), name)
			assert.Equal(t, lock.Token(), r.replicas[0].Do(t, "GET", lock.Key()), name)
		}
	}
}

func TestServerStalledReplicas(t *testing.T) {
	t.Parallel()
	const timeout = 100 * time.Millisecond
	r := newReplicaRig(t, 2)
	ctx := t.Context()
	one, two := r.replicatedLocker(t, 1, timeout), r.replicatedLocker(t, 2, timeout)
	r.replicas[0].Pause()
	t.Run("one is enough", func(t *testing.T) {
		releaseEach(t, hold(t, r.replicatedLocker(t, 1, patience), "a", time.Minute))
	})
	t.Run("one is not enough", func(t *testing.T) {
		require.True(t, eventually(func() bool { // the live replica may be slow
			_, err := two.TryAcquire(ctx, "a", time.Minute)
			r.checkNotReplicated(t, "a", err, " of 2 replicas have acknowledged it within 100ms")
			return strings.Contains(err.Error(), "1 of 2")
		}))
	})
	r.replicas[1].Pause()
	t.Run("a waiter fails, and the next one has its turn", func(t *testing.T) {
		plain := r.slowPoller(t)
		holder := hold(t, plain, "b", time.Minute)
		waits := []pendingLock{
			r.startWaiter(ctx, t, one, "b", time.Minute),
			startLocalWaiter(ctx, t, one, "b", time.Minute),
			r.startWaiter(ctx, t, two, "b", time.Minute),
		}
		last := startLocalWaiter(ctx, t, plain, "b", time.Minute)
		require.NoError(t, holder.Release(ctx))
		lock, err := last(t)
		require.NoError(t, err)
		require.NoError(t, lock.Release(ctx))
		for i, wait := range waits {
			_, err := wait(t)
			require.ErrorIs(t, err, redislock.ErrNotReplicated, i)
		}
		r.awaitFree(t, "b")
	})
	t.Run("a waiter fails, and the lock is free", func(t *testing.T) {
		for kind, holders := range map[string]*redislock.Locker{"pushed": r.slowPoller(t), "own": two} {
			var holder *redislock.Lock
			if kind == "own" {
				lock := hold(t, r.slowPoller(t), kind, time.Minute)
				var err error
				holder, err = two.Resume(ctx, kind, lock.Token(), time.Minute)
				require.NoError(t, err)
			} else {
				holder = hold(t, holders, kind, time.Minute)
			}
			wait := startLocalWaiter(ctx, t, two, kind, time.Minute)
			if kind == "pushed" {
				require.Eventually(t, func() bool { return r.queued(kind) == 1 }, soon, tick)
			}
			require.NoError(t, holder.Release(ctx))
			_, err := wait(t)
			r.checkNotReplicated(t, kind, err, "0 of 2 replicas")
		}
	})
	t.Run("context is done", func(t *testing.T) {
		lk := r.replicatedLocker(t, 1, patience)
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, "c", time.Hour) })
		require.True(t, eventually(func() bool { return r.exists(keyOf("c")) }))
		cancel()
		_, err := wait(t)
		require.ErrorIs(t, err, context.Canceled)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired)
		r.awaitFree(t, "c")
	})
	t.Run("replicas recover", func(t *testing.T) {
		for _, s := range r.replicas {
			s.Resume()
		}
		r.awaitReplicas(t, two)
	})
	r.awaitClean(t)
}

// awaitReplicas waits until the replicas acknowledge within lk's timeout.
func (r *rig) awaitReplicas(t testing.TB, lk *redislock.Locker) {
	t.Helper()
	require.Eventually(t, func() bool {
		lock, err := lk.TryAcquire(t.Context(), "probe", time.Minute)
		return err == nil && lock.Release(t.Context()) == nil
	}, soon, tick)
}

// A delayed WAIT reply reports too few replicas after a retry has already
// succeeded. The stale reply must not release the lock.
func TestServerStaleReplicaCountIsIgnored(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	r := newReplicaRig(t, 1)
	lk := r.replicatedLocker(t, 1, 2*time.Second, ioTimeout(time.Hour))
	late := r.relay.Once(redisserver.Command("wait"), redisserver.HoldReply)
	r.replicas[0].Pause()
	acquired := goCall(func() (*redislock.Lock, error) { return lk.TryAcquire(t.Context(), "a", time.Hour) })
	await(t, late.Hit(), "reply of WAIT")
	r.replicas[0].Resume()
	lock, err := acquired(t)
	require.NoError(t, err)

	late.Release()
	time.Sleep(time.Second) // give a mistaken release the time to happen
	r.checkAndRelease(t, lock)
	r.awaitClean(t)
}

// An acknowledged lock survives a Sentinel or Cluster failover.
func TestServerAcknowledgedLockOutlivesItsPrimary(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	t.Run("Cluster", func(t *testing.T) {
		t.Parallel()
		c := newClusterRig(t)
		ctx, name := t.Context(), "{a}acknowledged"
		acknowledged := redislock.WithReplicas(1, patience)
		lk, other := c.locker(t, acknowledged), c.locker(t, acknowledged)
		old := c.Primary(t, keyOf(name))

		requirePush(t, name, lk, other)

		for range 2 {
			c.MoveSlot(t, keyOf(name), c.otherPrimaries(t, keyOf(name))[0])
			for _, lk := range []*redislock.Locker{lk, other} {
				lock, err := lk.TryAcquire(ctx, name, time.Minute)
				require.NoError(t, err)
				require.NoError(t, lock.Release(ctx))
			}
		}
		c.MoveSlot(t, keyOf(name), old)

		holder := hold(t, lk, name, time.Hour)
		old.Kill()
		c.WaitForPrimary(t, keyOf(name), old, 2*soon)
		assert.Equal(t, holder.Token(), c.value(name))
		require.True(t, eventually(func() bool { return holder.Extend(ctx, time.Hour) == nil }), "not extended")
		require.NoError(t, holder.Release(ctx))
		few := c.locker(t, redislock.WithReplicas(1, 100*time.Millisecond))
		_, err := few.TryAcquire(ctx, name, time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotReplicated, "the promoted primary has no replica")
		c.awaitFree(t, name)
		old.Restart()
		c.WaitReady(t, 2*soon)
		requirePush(t, name, lk, other)
	})
	t.Run("Sentinel", func(t *testing.T) {
		t.Parallel()
		d := newSentinelRig(t)
		ctx := t.Context()
		lk := d.locker(t, redislock.WithReplicas(2, patience))
		holder := hold(t, lk, "a", time.Hour)
		old := d.Primary(t)
		old.Kill()
		primary := d.WaitForPrimary(t, old, 2*soon)
		assert.Equal(t, holder.Token(), primary.Do(t, "get", keyOf("a")))
		require.True(t, eventually(func() bool { return holder.Extend(ctx, time.Hour) == nil }), "not extended")
		require.NoError(t, holder.Release(ctx))
	})
}

// A switchableClient can be redirected to another server.
type switchableClient struct{ to atomic.Pointer[redis.Client] }

func (s *switchableClient) Process(ctx context.Context, cmd redis.Cmder) error {
	return s.to.Load().Process(ctx, cmd)
}
func (s *switchableClient) Pipeline() redis.Pipeliner { return s.to.Load().Pipeline() }
func (s *switchableClient) Subscribe(ctx context.Context, channels ...string) *redis.PubSub {
	return s.to.Load().Subscribe(ctx, channels...)
}

// ownershipErrors runs each operation that decides ownership and returns the
// errors by operation.
func ownershipErrors(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock) map[string]error {
	extended, released := lock.Extend(ctx, time.Minute), lock.Release(ctx)
	_, acquired := lk.TryAcquire(ctx, lock.Name(), time.Minute)
	_, resumed := lk.Resume(ctx, lock.Name(), lock.Token(), time.Minute)
	return map[string]error{"extend": extended, "release": released, "acquire": acquired, "resume": resumed}
}

// A lagging replica must not cause ErrNotHeld.
func TestServerReplicaDoesNotDecideOwnership(t *testing.T) {
	t.Parallel()
	r := newReplicaRig(t, 1)
	ctx, replica := t.Context(), r.replicas[0]
	var client switchableClient
	client.to.Store(r.server.Client(t))
	lk := r.lockerWith(&client)
	replica.Do(t, "replicaof", "127.0.0.1", "1") // stop replicating
	lock := hold(t, lk, "a", time.Minute)
	client.to.Store(replica.Client(t, noRetries))
	for op, err := range ownershipErrors(ctx, lk, lock) {
		require.ErrorContains(t, err, "READONLY", op)
		require.NotErrorIs(t, err, redislock.ErrNotHeld, op)
	}
	require.ErrorIs(t, lock.Err(), redislock.ErrReleased, "the release was sent")
	client.to.Store(r.server.Client(t))
	require.ErrorIs(t, lock.Extend(ctx, time.Minute), redislock.ErrReleased, "Release was already called")
	require.NoError(t, lock.Release(ctx))
	r.awaitClean(t)
}

// After a failover, a cluster client that reads from replicas may mistake one
// for the primary.
func TestServerClusterReplicaDoesNotDecideOwnership(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	ctx, primary := t.Context(), c.Primary(t, keyOf("a"))
	var client switchableClient
	client.to.Store(primary.Client(t))
	lk := c.lockerWith(&client)
	lock := hold(t, lk, "a", time.Minute)
	primary.Do(t, "DEL", keyOf("a"))
	replica := c.Replicas(t, primary)[0]
	client.to.Store(replica.Client(t, noRetries, func(o *redis.Options) {
		o.OnConnect = func(ctx context.Context, conn *redis.Conn) error { return conn.ReadOnly(ctx).Err() }
	}))
	for op, err := range ownershipErrors(ctx, lk, lock) {
		require.Error(t, err, op)
		require.NotErrorIs(t, err, redislock.ErrNotHeld, op)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired, op)
	}
	client.to.Store(primary.Client(t))
	require.ErrorIs(t, lock.Release(ctx), redislock.ErrNotHeld)
}

// An acquisition that fails to replicate is released despite its minimum hold.
func TestServerMinHoldSkippedIfNotReplicated(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk := r.replicatedLocker(t, 1, 100*time.Millisecond)
	_, err := lk.TryAcquire(t.Context(), "a", time.Minute, redislock.WithMinHold(time.Hour))
	r.checkNotReplicated(t, "a", err, "0 of 1 replicas")
}
