package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// A faultInjector applies random temporary faults to a quorum.
type faultInjector struct {
	q   *fakeQuorum
	rnd *rand.Rand
}

func (in *faultInjector) inject() {
	ops := []string{opAcquire, opExtend, opRelease, opRaise, opRetake, opHandBack, opInspect, opRevoke, opBreak}
	kinds := []memnet.Kind{memnet.LoseReply, memnet.CutReply, memnet.CutRequest}
	for _, r := range in.q.nodes {
		for range in.rnd.IntN(3) {
			r.Net.Fail(ops[in.rnd.IntN(len(ops))], kinds[in.rnd.IntN(len(kinds))], 1)
		}
		for range in.rnd.IntN(4) { // delay past the node timeout
			arrive := r.Net.Delay(ops[in.rnd.IntN(len(ops))])
			time.AfterFunc(time.Duration(in.rnd.Int64N(int64(2*time.Second))), arrive)
		}
		slowest := []int64{1, 10, 60}[in.rnd.IntN(3)]
		seed := in.rnd.Int64N(1000)
		var n atomic.Int64
		r.Net.SetLatency(func() time.Duration {
			return time.Duration((n.Add(1)*7919+seed)%1000*slowest) * time.Millisecond / 1000
		})
	}
	if in.rnd.IntN(4) == 0 {
		r := in.q.nodes[in.rnd.IntN(len(in.q.nodes))]
		r.Net.Down()
		time.AfterFunc(time.Second, r.Net.Up)
	}
}

// Processes contend while requests of every kind are lost, cut or delayed. The
// nodes keep their data. Rare interleavings need more seeds and longer runs.
func TestQuorumExclusionUnderFaults(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	for seed := range uint64(redisserver.Rounds(2, 4)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			inQuorum(t, []int{3, 3, 4, 5}[seed%4], func(t *testing.T, q *fakeQuorum) {
				ctx, cancel := sibling.WithTimeout(t.Context(), 30*time.Second)
				defer cancel()
				var f exclusionChecker
				var wg sync.WaitGroup
				for i := range 4 {
					lk, rnd := q.locker(redislock.WithNodeTimeout(100*time.Millisecond)), rand.New(rand.NewPCG(seed, uint64(i)))
					wg.Go(func() { f.contend(ctx, t, lk, rnd) })
				}
				in := &faultInjector{q: q, rnd: rand.New(rand.NewPCG(seed, 99))}
				for ctx.Err() == nil {
					in.inject()
					time.Sleep(300 * time.Millisecond)
				}
				wg.Wait()
				t.Logf("%d sections", f.sections)
				require.Greater(t, f.sections, 5)
				for _, r := range q.nodes {
					r.Net.Up()
					r.Net.SetLatency(func() time.Duration { return 0 })
					r.Net.ClearFaults()
				}
				time.Sleep(cleanupWindow + 10*time.Second)
				q.requireFree("a")
			})
		})
	}
}

func TestQuorumRevokeNeverMakesTwoHolders(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.addJitter()
		ctx, cancel := sibling.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		var f exclusionChecker
		var wg sync.WaitGroup
		for i, lk := range q.lockers(3) {
			wg.Go(func() { f.contend(ctx, t, lk, rand.New(rand.NewPCG(1, uint64(i)))) })
		}
		revoked := 0
		for retry.Sleep(ctx, 200*time.Millisecond) {
			if _, err := q.Revoke(ctx, "a"); err == nil {
				revoked++
			}
		}
		wg.Wait()
		require.Greater(t, min(revoked, f.sections), 2)
		time.Sleep(cleanupWindow)
	})
}

type exclusionChecker struct {
	mu       sync.Mutex
	holder   *redislock.Lock // valid as far as its process knows
	fence    int64
	sections int
}

func (f *exclusionChecker) contend(ctx context.Context, t *testing.T, lk *redislock.Locker, rnd *rand.Rand) {
	for ctx.Err() == nil {
		ttl := time.Duration(1+rnd.IntN(3)) * time.Second
		var opts []redislock.AcquireOption
		if rnd.IntN(2) == 0 {
			opts = append(opts, redislock.WithWatchdog())
		}
		lock, err := lk.Acquire(ctx, "a", ttl, opts...)
		if err != nil {
			continue
		}
		f.enter(t, lock)
		for range rnd.IntN(4) {
			retry.Sleep(ctx, time.Duration(rnd.IntN(300))*time.Millisecond)
			if rnd.IntN(2) == 0 {
				_ = lock.Extend(ctx, time.Duration(200+rnd.IntN(2000))*time.Millisecond)
			}
		}
		f.leave(lock)
		for range 3 {
			if lock.Release(context.Background()) == nil {
				break
			}
		}
		retry.Sleep(ctx, time.Duration(rnd.IntN(100))*time.Millisecond)
	}
}

func (f *exclusionChecker) enter(t *testing.T, lock *redislock.Lock) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if lock.Err() != nil {
		return
	}
	if f.holder != nil && f.holder.Err() == nil {
		t.Errorf("%s has the lock, with fence %d, while %s has it", lock.Token(), lock.Fence(), f.holder.Token())
	}
	if lock.Fence() <= f.fence {
		t.Errorf("fence %d after %d", lock.Fence(), f.fence)
	}
	f.holder, f.fence = lock, lock.Fence()
	f.sections++
}

func (f *exclusionChecker) leave(lock *redislock.Lock) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.holder == lock {
		f.holder = nil
	}
}
