package integration_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// forEachDeployment runs test against a single server, a cluster, a replicated
// primary and a quorum. Each call to locker returns an independent Locker that
// writes its warnings to log.
func forEachDeployment(t *testing.T, test func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, log *logRecorder)) {
	t.Run("single", func(t *testing.T) {
		t.Parallel()
		r := newRig(t)
		test(t, func(opts ...redislock.Option) *redislock.Locker {
			return r.lockerWith(r.relay.Client(t), opts...)
		}, r.log)
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		c := newClusterRig(t)
		test(t, func(opts ...redislock.Option) *redislock.Locker { return c.locker(t, opts...) }, c.log)
	})
	t.Run("replicas", func(t *testing.T) {
		t.Parallel()
		r := newReplicaRig(t, 1)
		test(t, func(opts ...redislock.Option) *redislock.Locker {
			return r.lockerWith(r.relay.Client(t), append(opts, redislock.WithReplicas(1, patience))...)
		}, r.log)
	})
	t.Run("quorum", func(t *testing.T) {
		t.Parallel()
		q := newQuorumRig(t, 3)
		test(t, func(opts ...redislock.Option) *redislock.Locker {
			return q.locker(t, opts...)
		}, q.nodes[0].log)
	})
}

// Releasing during the minimum hold keeps the lock held. Local and remote
// waiters acquire it when the hold ends, without waiting for the lease.
func TestServerMinHold(t *testing.T) {
	t.Parallel()
	const minHold = time.Second
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, log *logRecorder) {
		here, there := locker(), locker()
		releaseEach(t, hold(t, here, "kept", time.Hour, redislock.WithMinHold(time.Hour), redislock.WithMetadata("me")))
		assertBusy(t, there, "kept")
		require.True(t, eventually(func() bool { return inspect(t, there, "kept").Kept }))
		assert.Equal(t, "me", inspect(t, there, "kept").Metadata)

		requested := time.Now()
		lock := hold(t, here, "a", time.Hour, redislock.WithMinHold(minHold))
		var waits []pendingLock
		for _, lk := range []*redislock.Locker{here, there} {
			waits = append(waits, goCall(func() (*redislock.Lock, error) {
				next, err := lk.Acquire(t.Context(), "a", time.Hour)
				assert.GreaterOrEqual(t, redisserver.ServerElapsed(requested, time.Now()), minHold-tick, "acquired during the minimum hold")
				return next, err
			}))
		}
		releaseEach(t, lock)
		serveAll(t, lock.Fence(), waits...)
		require.Empty(t, log.losses())
	})
}

// A lock held throughout the iteration is listed exactly once, while other
// locks grow and shrink the keyspace.
func TestServerList(t *testing.T) {
	t.Parallel()
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, _ *logRecorder) {
		const steady, churners = 60, 4
		ctx, lk := t.Context(), locker()
		want := make(map[string]*redislock.Lock)
		for i := range steady {
			name := fmt.Sprint([]string{"steady ", "steady {tag}", "steady {", "steady {a}{b}"}[i%4], i)
			want[name] = hold(t, lk, name, time.Minute, redislock.WithMetadata(name))
		}
		hold(t, lk, "unsteady", time.Minute)

		churning, stop := context.WithCancel(ctx)
		var wg sync.WaitGroup
		defer wg.Wait()
		defer stop()
		for i := range churners {
			wg.Go(func() {
				for n := 0; churning.Err() == nil; n++ {
					_ = lk.WithLock(churning, fmt.Sprint("churn ", i, n), time.Minute, func(context.Context, *redislock.Lock) error { return nil })
				}
			})
		}
		operator := locker()
		for range 3 {
			got := make(map[string]bool)
			for info, err := range operator.List(ctx, "steady*") {
				require.NoError(t, err)
				require.NotContains(t, got, info.Name)
				require.Contains(t, want, info.Name)
				got[info.Name] = true
				assert.Equal(t, info.Name, info.Metadata)
				assert.True(t, info.Held)
				assert.Empty(t, info.Token)
				granted := time.UnixMicro(want[info.Name].Fence())
				assert.WithinDuration(t, granted, info.Since, soon) // a quorum node may grant late
			}
			require.Len(t, got, steady)
		}
		all := 0
		for _, err := range operator.List(ctx, "") {
			require.NoError(t, err)
			all++
		}
		require.GreaterOrEqual(t, all, steady+1)
	})
}

func numberedNames(prefix string, n int) []string {
	names := make([]string, n)
	for i := range names {
		names[i] = fmt.Sprintf("%s:%06d", prefix, i)
	}
	return names
}

// A set spans many batches and, on a cluster, every node.
func TestServerLargeSet(t *testing.T) {
	t.Parallel()
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, log *logRecorder) {
		lk := locker()
		err := lk.WithLocks(t.Context(), numberedNames("n", redisserver.Rounds(300, 1000)), time.Hour, func(ctx context.Context, locks *redislock.Locks) error {
			assert.NoError(t, locks.Extend(ctx, time.Hour))
			return nil
		})
		if isReleaseTimeout(err) { // a busy machine finishes the release in the background
			ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
			defer cancel()
			err = lk.Drain(ctx)
		}
		require.NoError(t, err)

		// Sets that overlap in any order neither deadlock nor share a name.
		var inside atomic.Int32
		var calls sync.WaitGroup
		for _, names := range [][]string{{"a", "b"}, {"c", "b"}, {"c", "a"}, {"b", "a", "c"}} {
			lk := locker()
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
				defer cancel()
				for range 5 {
					assert.NoError(t, lk.WithLocks(ctx, names, time.Hour, func(ctx context.Context, locks *redislock.Locks) error {
						assert.EqualValues(t, 1, inside.Add(1))
						defer inside.Add(-1)
						return locks.Extend(ctx, time.Hour)
					}))
				}
			})
		}
		calls.Wait()
		require.True(t, eventually(func() bool { // a quorum node may lag
			for range lk.List(t.Context(), "") {
				return false
			}
			return true
		}), "a lock is left")
		require.Empty(t, log.losses())
	})
}
