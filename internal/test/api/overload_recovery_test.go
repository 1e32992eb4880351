package api

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// A pool is a fleet of workers that each make one call after another. Its load
// fits in plain order.
type pool struct {
	processes, workers int
	section, limit     time.Duration
}

var pools = map[string]pool{
	"one process":     {processes: 1, workers: 12, section: 40 * time.Millisecond, limit: 1500 * time.Millisecond},
	"eight processes": {processes: 8, workers: 1, section: 100 * time.Millisecond, limit: 1200 * time.Millisecond},
}

// A runningPool records what becomes of a pool's calls.
type runningPool struct {
	lockers []*redislock.Locker

	mu       sync.Mutex
	section  time.Duration
	failed   int
	finished map[*redislock.Locker]int
}

// start runs the pool until the test ends.
func (p pool) start(r *fakeRedis, call limitedCall) *runningPool {
	r.SetRTT(time.Millisecond)
	running := &runningPool{section: p.section, finished: make(map[*redislock.Locker]int)}
	var workers sync.WaitGroup
	for range p.processes {
		lk := r.lockerOn(r.Connect())
		running.lockers = append(running.lockers, lk)
		for range p.workers {
			workers.Go(func() {
				for ctx := r.T.Context(); ctx.Err() == nil; {
					running.record(lk, call(ctx, lk, p.limit, running.work))
				}
			})
		}
	}
	r.T.Cleanup(workers.Wait)
	return running
}

func (p *runningPool) work(ctx context.Context, _ *redislock.Lock) error {
	p.mu.Lock()
	section := p.section
	p.mu.Unlock()
	retry.Sleep(ctx, section)
	return ctx.Err()
}

func (p *runningPool) record(lk *redislock.Locker, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err != nil {
		p.failed++
	} else {
		p.finished[lk]++
	}
}

// slowDown makes sections take longer for the time d.
func (p *runningPool) slowDown(factor, d time.Duration) {
	p.mu.Lock()
	usual := p.section
	p.section *= factor
	p.mu.Unlock()
	time.Sleep(d)
	p.mu.Lock()
	defer p.mu.Unlock()
	p.section = usual
}

// during returns how many calls fail while f runs, and how many processes finish
// one.
func (p *runningPool) during(f func()) (failed, served int) {
	p.mu.Lock()
	p.failed = 0
	clear(p.finished)
	p.mu.Unlock()
	f()
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.failed, len(p.finished)
}

// requireNormal checks that for the time d no call fails and every process is
// served.
func (p *runningPool) requireNormal(t *testing.T, d time.Duration) {
	t.Helper()
	failed, served := p.during(func() { time.Sleep(d) })
	require.Zero(t, failed, "failed calls")
	require.Equal(t, len(p.lockers), served, "processes served")
}

// forEachPool runs test on each pool, with each kind of limit.
func forEachPool(t *testing.T, test func(t *testing.T, p *runningPool, call limitedCall)) {
	t.Parallel()
	for name, p := range pools {
		for kind, call := range limitedCalls {
			t.Run(fmt.Sprint(name, ", ", kind), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					running := p.start(r, call)
					running.requireNormal(t, 2*time.Second)
					test(t, running, call)
				})
			})
		}
	}
}

func TestPoolRecoversFromSlowSpell(t *testing.T) {
	redisserver.SkipIfShort(t)
	forEachPool(t, func(t *testing.T, p *runningPool, _ limitedCall) {
		failed, _ := p.during(func() { p.slowDown(5, 6*time.Second) })
		require.Positive(t, failed)
		time.Sleep(15 * time.Second)
		p.requireNormal(t, 12*time.Second)
	})
}

func TestOutageBeginsNoOverload(t *testing.T) {
	t.Parallel()
	const outage = 3 * time.Second
	for name, begin := range map[string]func(*fakeRedis){
		"loading": func(r *fakeRedis) { failFor([]*fakeRedis{r}, "", loadingReply, outage) },
		"down": func(r *fakeRedis) {
			r.Net.Down()
			time.AfterFunc(outage, r.Net.Up)
		},
	} {
		for _, processes := range []int{1, 3} {
			t.Run(fmt.Sprint(name, ", ", processes, " processes"), func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					fleet := pool{processes: processes, workers: 12 / processes, section: 100 * time.Millisecond, limit: 4 * time.Second}
					p := fleet.start(r, limitedCalls["deadline"])
					p.requireNormal(t, 3*time.Second)
					begin(r)
					failed, _ := p.during(func() { time.Sleep(outage + 2*time.Second) })
					require.Positive(t, failed)
					p.requireNormal(t, 12*time.Second)
				})
			})
		}
	}
}

func TestImpatientCallsFailNoOthers(t *testing.T) {
	forEachPool(t, func(t *testing.T, p *runningPool, call limitedCall) {
		failed, _ := p.during(func() {
			for range 5 {
				require.Error(t, call(t.Context(), p.lockers[0], 100*time.Millisecond, p.work))
			}
			time.Sleep(5 * time.Second)
		})
		require.Zero(t, failed)
	})
}

// Here the impatient calls are the only ones of their process, so they do make
// an overload.
func TestOverloadOfImpatientCallsSparesPatientOnes(t *testing.T) {
	for kind, call := range limitedCalls {
		t.Run(kind, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				fleet := pools["eight processes"]
				others, lk := fleet.start(r, call), r.lockerOn(r.Connect())
				time.Sleep(time.Second)
				for range 5 {
					require.Error(t, call(t.Context(), lk, 100*time.Millisecond, others.work))
				}
				for range 3 {
					require.NoError(t, call(t.Context(), lk, fleet.limit, others.work))
				}
			})
		})
	}
}

// A call that cannot outlast eight round trips is skipped after a head has given
// up. That must not make heads give up.
func TestDistantPoolRecoversFromOneTimeout(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		p := pool{processes: 1, workers: 12, section: 20 * time.Millisecond, limit: 700 * time.Millisecond}.start(r, limitedCalls["deadline"])
		r.SetRTT(30 * time.Millisecond)
		time.Sleep(3 * time.Second)
		p.requireNormal(t, 2*time.Second)
		failed, _ := p.during(func() { p.slowDown(20, 100*time.Millisecond); time.Sleep(time.Second) })
		require.Positive(t, failed)
		time.Sleep(15 * time.Second)
		p.requireNormal(t, 3*time.Second)
	})
}

// A set waits under a context of its own, whose end is no timeout.
func TestPoolOfSetsKeepsPlainOrder(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		withSet := func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc, _ ...redislock.AcquireOption) error {
			ctx, cancel := sibling.WithCancel(ctx)
			defer cancel()
			defer time.AfterFunc(limit, cancel).Stop()
			return lk.WithLocks(ctx, []string{"a", "b"}, time.Minute, func(ctx context.Context, _ *redislock.Locks) error {
				return work(ctx, nil)
			})
		}
		pools["one process"].start(r, withSet).requireNormal(t, 10*time.Second)
	})
}

// The impatient caller begins one overload after another. None of them may inherit
// the limit of the calls that missed during the slow spell.
func TestPoolRecoversBesideAnImpatientCaller(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	for kind, call := range limitedCalls {
		t.Run(kind, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				p := pools["eight processes"].start(r, call)
				var impatient sync.WaitGroup
				t.Cleanup(impatient.Wait)
				impatient.Go(func() {
					for retry.Sleep(t.Context(), 400*time.Millisecond) {
						_ = limitedCalls["WithWait"](t.Context(), p.lockers[0], 100*time.Millisecond, doNothing)
					}
				})
				p.slowDown(5, 6*time.Second)
				time.Sleep(15 * time.Second)
				p.requireNormal(t, 12*time.Second)
			})
		})
	}
}

func TestPoolWithLongLimitsRecoversInStatedTime(t *testing.T) {
	redisserver.SkipIfShort(t)
	const limit = time.Minute
	// The worst case is a spell that ends just as an overload begins.
	for spell := 3 * limit; spell <= 6*limit; spell += limit / 6 {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			p := pool{processes: 1, workers: 12, section: 2 * time.Second, limit: limit}.start(r, limitedCalls["deadline"])
			failed, _ := p.during(func() { p.slowDown(5, spell) })
			require.Positive(t, failed)
			time.Sleep(10*time.Second + 2*limit)
			p.requireNormal(t, 3*limit)
		})
	}
}
