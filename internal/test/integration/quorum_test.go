package integration_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A quorumRig is a set of independent servers, each behind a relay.
type quorumRig struct {
	nodes []*rig
}

func newQuorumRig(t *testing.T, n int, opts ...redisserver.Option) *quorumRig {
	t.Helper()
	q := &quorumRig{nodes: []*rig{newRig(t, opts...)}}
	first := q.nodes[0]
	first.mu.Lock()
	for _, op := range []string{"acquire", "release"} {
		first.scripts[op][fakeredis.Scripts["quorum/"+op].Digest] = true
	}
	first.mu.Unlock()
	for len(q.nodes) < n {
		server := redisserver.Start(t, opts...)
		r := &rig{
			server: server, relay: redisserver.NewRelay(t, server.Addr()), direct: server.Client(t, redisserver.NoRetry),
			log: first.log, label: first.label, scripts: first.scripts,
		}
		r.relay.OnRequest(r.onRequest)
		q.nodes = append(q.nodes, r)
	}
	return q
}

func (q *quorumRig) clients(t testing.TB, opts ...func(*redis.Options)) (clients []redislock.Client) {
	for _, r := range q.nodes {
		clients = append(clients, r.relay.Client(t, opts...))
	}
	return clients
}

// longNodeTimeout is long enough for a busy machine.
var longNodeTimeout = redislock.WithNodeTimeout(2 * time.Second)

func (q *quorumRig) locker(t testing.TB, opts ...redislock.Option) *redislock.Locker {
	return q.lockerWith(t, q.clients(t), opts...)
}

func (q *quorumRig) lockerWith(t testing.TB, clients []redislock.Client, opts ...redislock.Option) *redislock.Locker {
	t.Helper()
	lk, err := redislock.NewQuorum(clients, append([]redislock.Option{redislock.WithLogger(slog.New(q.nodes[0].log))}, opts...)...)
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

func (q *quorumRig) awaitHolding(t testing.TB, name, token string, n int) {
	t.Helper()
	require.Eventually(t, func() bool { return q.countHolding(name, token) == n }, soon, tick, "%v", q.values(name))
}

// awaitClean waits until no node has a lock and no request is in flight.
func (q *quorumRig) awaitClean(t testing.TB) {
	t.Helper()
	for _, r := range q.nodes {
		r.awaitNoLocks(t)
	}
	q.nodes[0].awaitIdle(t, cleanupTimeout)
}

// Try every combination of states on three nodes (docs/faults.md, 1 and 40).
func TestServerQuorumNodeStateCombinations(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const majority, timeout = 2, 300 * time.Millisecond
	q := newQuorumRig(t, 3)
	limit := make(chan struct{}, 8)
	states := []string{"free", "taken", "down", "silent", "slow"}
	begin := func(r *rig, state, name string) (end func()) {
		attempts := r.opOn("acquire", name)
		switch state {
		case "taken":
			require.NoError(t, r.direct.Set(t.Context(), keyOf(name), "other", time.Hour).Err())
		case "down":
			return r.relay.Always(attempts, redisserver.DropRequest).Remove
		case "silent":
			return r.relay.Always(attempts, redisserver.SwallowReply).Remove
		case "slow":
			return r.relay.Always(attempts, redisserver.Hold).Release
		}
		return func() {}
	}
	var wg sync.WaitGroup
	for i := range len(states) * len(states) * len(states) {
		nodeStates := []string{states[i%5], states[i/5%5], states[i/25]}
		name := strings.Join(nodeStates, "-")
		var ends []func()
		for j, r := range q.nodes {
			ends = append(ends, begin(r, nodeStates[j], name))
		}
		count := func(state string) int {
			return 3 - len(slices.DeleteFunc(slices.Clone(nodeStates), func(s string) bool { return s == state }))
		}
		limit <- struct{}{}
		// Use one Locker per name: batched requests fail together, and a Locker
		// skips an unresponsive node for a while.
		lk := q.lockerWith(t, q.clients(t), redislock.WithNodeTimeout(timeout))
		wg.Go(func() {
			defer func() { <-limit }()
			var lock *redislock.Lock
			var err error
			took := activeTime(func() { lock, err = lk.TryAcquire(t.Context(), name, time.Hour) })
			assert.Less(t, took, 2*timeout+200*time.Millisecond, name)
			switch {
			case count("free") >= majority:
				if assert.NoError(t, err, name) {
					assert.GreaterOrEqual(t, q.countHolding(name, lock.Token()), majority, name)
					assert.NoError(t, lock.Release(t.Context()), name)
				}
			case count("taken") >= majority:
				assert.ErrorIs(t, err, redislock.ErrNotAcquired, name)
			default:
				assert.ErrorContains(t, err, "no quorum (2 of 3 needed)", name)
				assert.NotErrorIs(t, err, redislock.ErrNotAcquired, name)
			}
			clean := func() bool {
				return !slices.ContainsFunc(q.values(name), func(v string) bool { return v != "" && v != "other" })
			}
			if !slices.Contains(nodeStates, "slow") {
				assert.True(t, eventually(2*timeout, clean), "%s: %v", name, q.values(name))
			}
			for _, end := range ends {
				end()
			}
			assert.True(t, eventually(cleanupTimeout, clean), "%s: %v", name, q.values(name))
			for _, r := range q.nodes {
				_ = deleteIf.Run(context.Background(), r.direct, []string{keyOf(name)}, "other").Err()
			}
		})
	}
	wg.Wait()
	for _, r := range q.nodes {
		r.relay.Cut() // close stalled connections
	}
	q.awaitClean(t)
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
			lk := q.locker(t, longNodeTimeout)
			end := inject(q.nodes[1])
			ctx := t.Context()
			for range 3 {
				assert.Less(t, activeTime(func() {
					lock := hold(t, lk, "a", time.Minute)
					_, err := lk.TryAcquire(ctx, "a", time.Minute)
					require.ErrorIs(t, err, redislock.ErrNotAcquired)
					require.NoError(t, lock.Extend(ctx, time.Minute))
					_, err = lock.TTL(ctx)
					require.NoError(t, err)
					require.NoError(t, lock.Release(ctx))
				}), time.Second)
			}
			var fresh *redislock.Locker
			assert.Less(t, activeTime(func() { fresh = q.locker(t, longNodeTimeout) }), 1500*time.Millisecond)
			require.NoError(t, hold(t, fresh, "b", time.Minute).Release(ctx))
			end()
			q.awaitClean(t)
		})
	}
}

func TestServerQuorumErrorNamesFailedNodes(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	lk := q.lockerWith(t, q.clients(t, redisserver.NoRetry))
	q.nodes[0].relay.BlackHole(true)
	q.nodes[2].server.Kill()
	fails := func() error {
		var err error
		assert.Less(t, activeTime(func() { _, err = lk.TryAcquire(t.Context(), "a", time.Minute) }), 300*time.Millisecond)
		require.NotErrorIs(t, err, redislock.ErrNotAcquired)
		// If dialing times out, the error says that nothing was sent.
		require.Regexp(t, `node 1 \(`+q.nodes[0].relay.Addr()+`\): (no reply from Redis|nothing was sent to Redis) within`, err.Error())
		require.ErrorContains(t, err, fmt.Sprintf("node 3 (%s)", q.nodes[2].relay.Addr()))
		return err
	}
	_ = fails()
	// On a busy machine, node 2 may time out too.
	require.True(t, eventually(cleanupTimeout, func() bool { return !strings.Contains(fails().Error(), "; node 2") }))
	q.nodes[0].relay.BlackHole(false)
	q.nodes[2].server.Restart()
	q.awaitClean(t)
}

// Calls honor cancellation and deadlines while a majority is unresponsive
// (docs/faults.md, 19).
func TestServerQuorumHonorsContext(t *testing.T) {
	q := newQuorumRig(t, 3)
	lk := q.locker(t, redislock.WithNodeTimeout(10*time.Second))
	q.nodes[0].relay.BlackHole(true)
	q.nodes[1].relay.BlackHole(true)
	for _, noDeadline := range []bool{true, false} {
		ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
		if noDeadline {
			ctx, cancel = context.WithCancel(t.Context())
			time.AfterFunc(100*time.Millisecond, cancel)
		}
		for _, call := range []func() error{
			func() error { _, err := lk.TryAcquire(ctx, "a", time.Minute); return err },
			func() error { _, err := lk.Acquire(ctx, "a", time.Minute); return err },
			func() error { _, err := lk.Inspect(ctx, "a"); return err },
		} {
			var err error
			assert.Less(t, overshoot(ctx, func() { err = call() }), jitter)
			require.ErrorIs(t, err, ctx.Err())
		}
		cancel()
	}
	q.nodes[0].relay.BlackHole(false)
	q.nodes[1].relay.BlackHole(false)
	q.awaitClean(t)
}

// Acquire and Release survive lost replies from any number of nodes
// (docs/faults.md, 1, 2 and 7).
func TestServerQuorumRepliesAreSwallowed(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	q := newQuorumRig(t, 3)
	for name, opts := range map[string]func(*redis.Options){"default retries": defaultOptions, "no retries": noRetries} {
		lk := q.lockerWith(t, q.clients(t, opts), redislock.WithNodeTimeout(time.Second))
		for swallow := 1; swallow <= 3; swallow++ {
			name := fmt.Sprintf("%s %d", name, swallow)
			for _, r := range q.nodes[:swallow] {
				r.relay.Once(r.opOn("acquire", name), redisserver.SwallowReply)
			}
			lock := hold(t, lk, name, time.Minute)
			assert.GreaterOrEqual(t, q.countHolding(name, lock.Token()), 2)
			for _, r := range q.nodes[:swallow] {
				r.relay.Once(r.opOn("release", name), redisserver.SwallowReply)
			}
			require.NoError(t, lock.Release(t.Context()))
			require.Eventually(t, func() bool { return q.countHolding(name, "") == 3 }, soon, tick)
		}
	}
	for _, r := range q.nodes {
		r.relay.Cut()
	}
	q.awaitClean(t)
}

func TestServerQuorumScriptsAreFlushed(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	lk := q.locker(t, longNodeTimeout)
	flush := func() {
		for _, r := range q.nodes {
			require.NoError(t, r.direct.ScriptFlush(t.Context()).Err())
		}
	}
	flush()
	lock := hold(t, lk, "a", time.Minute)
	flush()
	require.NoError(t, lock.Extend(t.Context(), time.Minute))
	flush()
	_, err := lock.TTL(t.Context())
	require.NoError(t, err)
	flush()
	require.NoError(t, lock.Release(t.Context()))
	q.awaitClean(t)
}

// Fencing tokens.

// The majorities {0, 1, 2} and {2, 3, 4} share only one node. The fence key on
// node 0 is an hour ahead, simulating clock skew.
func TestServerQuorumFencesIncreaseAcrossMajorities(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 5)
	ctx, lk := t.Context(), q.locker(t, longNodeTimeout)
	ahead := time.Now().Add(time.Hour).UnixMicro()
	require.NoError(t, q.nodes[0].direct.Set(ctx, fenceOf("a"), ahead, time.Hour).Err())
	q.nodes[3].disconnect()
	q.nodes[4].disconnect()
	lock := hold(t, lk, "a", time.Minute)
	require.Equal(t, ahead+1, lock.Fence())
	require.NoError(t, lock.Release(ctx))
	q.nodes[3].reconnect()
	q.nodes[4].reconnect()
	q.nodes[0].disconnect()
	q.nodes[1].disconnect()
	next := hold(t, lk, "a", time.Minute)
	assert.Greater(t, next.Fence(), lock.Fence())
	assert.Equal(t, 3, q.countHolding("a", next.Token()))
	require.NoError(t, next.Release(ctx))
	q.nodes[0].reconnect()
	q.nodes[1].reconnect()
	q.awaitClean(t)
}

// Fencing tokens increase across expiry, deletion and minority failures
// (docs/faults.md, 50).
func TestServerQuorumFencesGrowWhateverHappens(t *testing.T) {
	t.Parallel()
	for _, n := range []int{1, 3, 5, 7} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			q := newQuorumRig(t, n)
			ctx, lk := t.Context(), q.locker(t, longNodeTimeout)
			minority := func(f func(r *rig)) func() {
				return func() {
					for i := range (n - 1) / 2 {
						f(q.nodes[(i+1)%n])
					}
				}
			}
			last := hold(t, lk, "a", time.Minute)
			for i, event := range []func(){
				func() { _ = last.Release(ctx) },
				func() { require.NoError(t, last.Extend(ctx, 300*time.Millisecond)) },
				func() {
					for _, r := range q.nodes {
						require.NoError(t, r.direct.Del(ctx, keyOf("a")).Err())
					}
				},
				func() {
					for _, r := range q.nodes {
						require.NoError(t, r.direct.FlushAll(ctx).Err())
					}
				},
				func() { _ = last.Release(ctx); minority((*rig).disconnect)() },
				func() { _ = last.Release(ctx); minority((*rig).reconnect)() },
				func() { _ = last.Release(ctx); minority(func(r *rig) { r.server.Restart() })() },
				func() { _ = last.Release(ctx); minority(func(r *rig) { r.server.Kill(); r.server.Restart() })() },
			} {
				event()
				next, err := lk.Acquire(ctx, "a", time.Minute)
				for end := time.Now().Add(soon); err != nil && time.Now().Before(end); { // dead connections in the pools
					next, err = lk.Acquire(ctx, "a", time.Minute)
				}
				require.NoError(t, err, "after event %d", i)
				assert.Greater(t, next.Fence(), last.Fence(), "after event %d", i)
				// A minority may have granted the previous lock after the
				// deletion. Release it, since those nodes are needed once
				// others are down.
				_ = last.Release(ctx)
				last = next
			}
			require.NoError(t, last.Release(ctx))
			q.awaitClean(t)
		})
	}
}

func TestServerQuorumFencesIncreaseUnderContention(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	for _, n := range []int{1, 3, 5, 7} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			q := newQuorumRig(t, n)
			var fences []int64 // guarded by the lock under test
			var wg sync.WaitGroup
			for range 4 {
				lk := q.locker(t, longNodeTimeout)
				for range 10 {
					wg.Go(func() {
						assert.NoError(t, lk.WithLock(t.Context(), "a", 10*time.Second, func(_ context.Context, lock *redislock.Lock) error {
							fences = append(fences, lock.Fence())
							return nil
						}))
					})
				}
			}
			wg.Wait()
			require.Len(t, fences, 40)
			for i := range fences[1:] {
				assert.Greater(t, fences[i+1], fences[i])
			}
			q.awaitClean(t)
		})
	}
}

// Renewal and release.

func TestServerQuorumLockSurvivesRollingRestart(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const ttl = 1500 * time.Millisecond
	q := newQuorumRig(t, 3)
	ctx, lk := t.Context(), q.locker(t, redislock.WithNodeTimeout(200*time.Millisecond))
	require.NoError(t, lk.WithLock(ctx, "a", ttl, func(ctx context.Context, lock *redislock.Lock) error {
		q.awaitHolding(t, "a", lock.Token(), 3)
		for _, r := range q.nodes {
			r.server.Kill()
			before := lock.Until()
			require.Eventually(t, func() bool { return lock.Until().Sub(before) > ttl }, 4*ttl, tick, "not renewed while a node is down")
			r.server.Restart() // with no data
			q.awaitHolding(t, "a", lock.Token(), 3)
			require.GreaterOrEqual(t, r.fence(t, "a"), lock.Fence())
		}
		return ctx.Err()
	}))
	q.awaitClean(t)
	assert.Empty(t, q.nodes[0].log.matching())
}

func TestServerQuorumLockIsLostInTimeWithoutAMajority(t *testing.T) {
	const ttl = 1500 * time.Millisecond
	q := newQuorumRig(t, 3)
	lk := q.locker(t, redislock.WithNodeTimeout(100*time.Millisecond))
	lock := hold(t, lk, "a", ttl, redislock.WithWatchdog())
	q.nodes[0].server.Pause()
	q.nodes[1].relay.BlackHole(true)
	awaitWithin(t, lock.Done(), ttl+soon, "end of the lock")
	assert.False(t, time.Now().After(lock.Until().Add(20*time.Millisecond)))
	require.ErrorIs(t, lock.Err(), redislock.ErrLost)
	q.nodes[0].server.Resume()
	q.nodes[1].relay.BlackHole(false)
	q.awaitClean(t)
}

func TestServerQuorumReleaseCleansSlowNodes(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	ctx, lk := t.Context(), q.locker(t, redislock.WithNodeTimeout(time.Second))
	for i, op := range []string{"acquire", "extend", "release"} {
		name, r := op, q.nodes[i]
		delayed := r.relay.Once(r.opOn(op, name), redisserver.Hold)
		lock := hold(t, lk, name, time.Minute)
		require.NoError(t, lock.Extend(ctx, time.Minute))
		require.NoError(t, lock.Release(ctx))
		awaitWithin(t, delayed.Hit(), soon, op)
		delayed.Release()
	}
	q.awaitClean(t)
}

// Mutual exclusion.

// Several Lockers contend while nodes are paused, killed and disconnected. The
// nodes persist their data, because a node that forgets a lock can grant it
// twice.
func TestServerQuorumMutualExclusionHoldsUnderChaos(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	for n, down := range map[int]int{3: 1, 5: 2} {
		t.Run(fmt.Sprint(n), func(t *testing.T) {
			t.Parallel()
			q := newQuorumRig(t, n, redisserver.WithPersistence())
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			var h hammer
			var wg sync.WaitGroup
			for range 4 {
				lk := q.lockerWith(t, q.clients(t, fastRedial))
				for i := range 4 {
					wg.Go(func() { h.quorumGoroutine(ctx, t, lk, i%4 == 0) })
				}
			}
			// Run for 5s, or longer if a busy machine completes too few
			// sections.
			for began := time.Now(); ctx.Err() == nil && (time.Since(began) < 5*time.Second || h.counted.Load() <= 20); {
				q.inject(ctx, down)
			}
			cancel()
			wg.Wait()
			assert.Zero(t, h.violation.Load(), "mutual exclusion violated")
			assert.Equal(t, h.counted.Load(), int64(h.sections), "increments were lost")
			assert.Greater(t, h.sections, 20)
			t.Logf("%d sections", h.sections)
			q.awaitClean(t)
		})
	}
}

// quorumGoroutine acquires the lock in a loop. It tolerates connection errors,
// since the pools may be full of dead connections.
func (h *hammer) quorumGoroutine(ctx context.Context, t *testing.T, lk *redislock.Locker, try bool) {
	for ctx.Err() == nil {
		if !try {
			err := lk.WithLock(ctx, "a", 5*time.Second, func(_ context.Context, lock *redislock.Lock) error {
				h.section(t, lock.Fence())
				return nil
			})
			assert.NotErrorIs(t, err, redislock.ErrLost)
			assert.NotErrorIs(t, err, redislock.ErrNotHeld)
			continue
		}
		lock, err := lk.TryAcquire(ctx, "a", 10*time.Second)
		if err != nil {
			time.Sleep(rand.N(20 * time.Millisecond)) // back off
			continue
		}
		h.section(t, lock.Fence())
		for err = lock.Release(context.Background()); err != nil; err = lock.Release(context.Background()) {
			if !assert.NotErrorIs(t, err, redislock.ErrNotHeld) || !assert.NotErrorIs(t, err, redislock.ErrReleased) {
				return
			}
		}
	}
}

// fastRedial makes a client reconnect as soon as its node is back. After
// PoolSize failed dials, go-redis would retry only once a second.
func fastRedial(o *redis.Options) { o.PoolSize, o.DialerRetries = 1000, 1 }

// inject briefly applies a random fault to each of down random nodes.
func (q *quorumRig) inject(ctx context.Context, down int) {
	var ends []func()
	for _, i := range rand.Perm(len(q.nodes))[:down] {
		r := q.nodes[i]
		switch rand.N(4) {
		case 0:
			r.server.Pause()
			ends = append(ends, r.server.Resume)
		case 1:
			r.server.Kill()
			ends = append(ends, r.server.Restart)
		case 2:
			r.relay.BlackHole(true)
			ends = append(ends, func() { r.relay.BlackHole(false) })
		case 3:
			r.disconnect()
			ends = append(ends, r.reconnect)
		}
	}
	pace := func() {
		select {
		case <-ctx.Done():
		case <-time.After(100 * time.Millisecond):
		}
	}
	pace()
	for _, end := range ends {
		end()
	}
	pace()
}

// NewQuorum.

// One server never counts as two nodes (docs/faults.md, 41).
func TestServerNewQuorumRefusesTheSameServerTwice(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 2)
	a, b := q.nodes[0], q.nodes[1]
	_, err := redislock.NewQuorum([]redislock.Client{a.direct, b.direct, a.relay.Client(t)})
	require.ErrorContains(t, err, "same server as node ")

	a.disconnect() // hides the duplicate from NewQuorum
	lk, err := redislock.NewQuorum([]redislock.Client{a.direct, b.direct, a.relay.Client(t)}, longNodeTimeout)
	require.NoError(t, err)
	a.reconnect()
	lock := hold(t, lk, "a", time.Minute)
	require.NoError(t, lock.Release(t.Context()))
	b.server.Kill()
	_, err = lk.TryAcquire(t.Context(), "a", time.Minute)
	require.NotErrorIs(t, err, redislock.ErrNotAcquired)
	require.ErrorContains(t, err, "same server as node 1", "one server must not count twice")
	b.server.Restart()
	q.awaitClean(t)
}

func TestServerNewQuorumACLRequiresInfo(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 1)
	r := q.nodes[0]
	_, err := redislock.NewQuorum([]redislock.Client{r.userClient(t, aclRules()...)})
	require.ErrorContains(t, err, "INFO: NOPERM")
	var reply redis.Error
	require.True(t, errors.As(err, &reply))

	lk := q.lockerWith(t, []redislock.Client{r.userClient(t, append(aclRules(aclPush...), "+info")...)}, longNodeTimeout)
	lock := hold(t, lk, "a", time.Minute)
	require.NoError(t, lock.Extend(t.Context(), time.Minute))
	require.NoError(t, lock.Release(t.Context()))
	q.awaitClean(t)
}
