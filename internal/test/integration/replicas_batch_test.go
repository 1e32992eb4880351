package integration_test

import (
	"context"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// blocked returns the number of connections in a blocking command such as WAIT.
func (r *rig) blocked(t testing.TB) int {
	t.Helper()
	for line := range strings.Lines(r.direct.Info(context.Background(), "clients").Val()) {
		if n, found := strings.CutPrefix(line, "blocked_clients:"); found {
			blocked, err := strconv.Atoi(strings.TrimSpace(n))
			require.NoError(t, err)
			return blocked
		}
	}
	require.FailNow(t, "no blocked_clients")
	return 0
}

// Renewals never queue behind acquisitions that are waiting for replicas.
func TestServerStalledReplicasDoNotDelayRenewal(t *testing.T) {
	t.Parallel()
	const callers = 200
	r := newReplicaRig(t, 1)
	lk := r.lockerWith(r.server.Client(t, ioTimeout(time.Hour)), redislock.WithReplicas(1, time.Minute))
	token := hold(t, r.locker(t), "held", time.Hour).Detach()
	r.replicas[0].Pause()
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() {
			_, err := lk.TryAcquire(t.Context(), fmt.Sprint("other", i), time.Hour)
			assert.NoError(t, err)
		})
	}
	defer all.Wait()
	defer r.replicas[0].Resume()
	require.True(t, eventually(func() bool { return r.blocked(t) > 0 }))

	held, err := lk.Resume(t.Context(), "held", token, renewedTTL, redislock.WithWatchdog())
	require.NoError(t, err)
	awaitRenewal(t, held)
	// On a busy machine, an overdue round trip lets another one start.
	assert.LessOrEqual(t, r.blocked(t), 4, "too many connections wait for replicas")
	releaseEach(t, held)
}

// One WAIT covers a whole batch, even if only some of its acquisitions succeed.
func TestServerReplicasAcknowledgeBatch(t *testing.T) {
	t.Parallel()
	const n = 30
	r := newReplicaRig(t, 1)
	ctx := t.Context()
	lk := r.replicatedLocker(t, 1, patience)
	plain := r.locker(t)
	var taken []*redislock.Lock
	for i := range n / 3 {
		taken = append(taken, hold(t, plain, fmt.Sprint("b", 3*i), time.Minute))
	}
	attempt := func() (errs [n]error) {
		r.relay.Delay(50 * time.Millisecond)
		defer r.relay.Delay(0)
		var all sync.WaitGroup
		for i := range n {
			all.Go(func() {
				var lock *redislock.Lock
				if lock, errs[i] = lk.TryAcquire(ctx, fmt.Sprint("b", i), time.Minute); errs[i] == nil {
					errs[i] = lock.Release(ctx)
				}
			})
		}
		all.Wait()
		return errs
	}
	waits := func() int { return commandCalls(t, []*redisserver.Server{r.server}, "wait") }
	for _, flushed := range []bool{false, true} {
		if flushed {
			require.NoError(t, r.direct.ScriptFlush(ctx).Err())
		}
		before := waits()
		for i, err := range attempt() {
			if i%3 == 0 {
				require.ErrorIs(t, err, redislock.ErrNotAcquired, i)
			} else {
				require.NoError(t, err, i)
			}
		}
		assert.Less(t, waits()-before, 2*n/3, "acquisitions were not batched")
	}
	r.replicas[0].Pause()
	lk = r.replicatedLocker(t, 1, 100*time.Millisecond)
	for i, err := range attempt() {
		name := fmt.Sprint("b", i)
		if i%3 == 0 {
			require.ErrorIs(t, err, redislock.ErrNotAcquired, i)
			assert.Equal(t, taken[i/3].Token(), r.value(t, name), "another holder's lock was released")
		} else {
			r.checkNotReplicated(t, name, err, "0 of 1 replicas")
		}
	}
	r.replicas[0].Resume()
	for _, lock := range taken {
		require.NoError(t, lock.Release(ctx))
	}
	r.awaitClean(t)
}

// A cluster batches per primary, and a slot may migrate at any time.
func TestServerClusterReplicasAcknowledgeBatch(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	c := newClusterRig(t)
	ctx := t.Context()
	lk := c.locker(t, redislock.WithReplicas(1, patience))
	moved := "moved"
	migrating := regexp.MustCompile(`TRYAGAIN|the slot has moved`) // every attempt met the migration
	moving, stop := context.WithCancel(ctx)
	var all sync.WaitGroup
	all.Go(func() {
		for moving.Err() == nil {
			c.MoveSlot(t, keyOf(moved), c.otherPrimaries(t, keyOf(moved))[0])
		}
	})
	var some sync.WaitGroup
	for g := range 16 {
		some.Go(func() {
			for round := range 30 {
				name := fmt.Sprintf("n%d-%d", g, round)
				if g == 0 {
					name = moved
				}
				lock, err := lk.TryAcquire(ctx, name, time.Minute)
				if name == moved && err != nil && migrating.MatchString(err.Error()) {
					// An attempt may have been granted before the slot began to move. Until
					// the cleanup has released that lock, the next round would be refused.
					assert.NoError(t, lk.Drain(ctx))
					continue
				}
				if assert.NoError(t, err, name) {
					assert.NoError(t, lock.Release(ctx), name)
				}
			}
		})
	}
	some.Wait()
	stop()
	all.Wait()
	assert.Empty(t, c.log.losses())
}
