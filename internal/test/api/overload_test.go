package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/memnet"
	"github.com/redislock/redislock/internal/transport"
)

// A limitedCall runs work under the lock "a" and gives up after limit.
type limitedCall func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc) error

var limitedCalls = map[string]limitedCall{
	"deadline": func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc) error {
		ctx, cancel := context.WithTimeout(ctx, limit)
		defer cancel()
		return lk.WithLock(ctx, "a", time.Minute, work)
	},
	"cancel": func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc) error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer time.AfterFunc(limit, cancel).Stop()
		return lk.WithLock(ctx, "a", time.Minute, work)
	},
	"WithWait": func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc) error {
		return lk.WithLock(ctx, "a", time.Minute, work, redislock.WithWait(limit))
	},
}

// openLoad is a stream of calls whose arrivals ignore how earlier calls fare.
type openLoad struct {
	processes    int
	factor       int // arrival rate as a multiple of the capacity
	rtt, section time.Duration
	jitter       bool // sections are exponentially distributed
}

// run offers the load for 400 cycles. For each process, it returns the arrival
// numbers of the calls that completed their section, in order.
func (l openLoad) run(t *testing.T, call limitedCall, limit func(arrival int) time.Duration) (served [][]int) {
	served = make([][]int, l.processes)
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.SetRTT(l.rtt)
		var lockers []*redislock.Locker
		for range l.processes {
			lockers = append(lockers, r.lockerOn(r.Connect()))
		}
		ctx, stop := context.WithCancel(t.Context())
		arrivals, sections := rand.New(rand.NewPCG(1, 2)), rand.New(rand.NewPCG(3, 4))
		var mu sync.Mutex
		var calls sync.WaitGroup
		cycle := l.rtt + l.section
		for i, end := 0, time.Now().Add(400*cycle); time.Now().Before(end); i++ {
			p := arrivals.IntN(l.processes)
			calls.Go(func() {
				_ = call(ctx, lockers[p], limit(i), func(ctx context.Context, _ *redislock.Lock) error {
					if !mu.TryLock() {
						t.Error("two sections overlap")
						return nil
					}
					defer mu.Unlock()
					d := l.section
					if l.jitter {
						d = time.Duration(sections.ExpFloat64() * float64(d))
					}
					if transport.Sleep(ctx, d); ctx.Err() == nil {
						served[p] = append(served[p], i)
					}
					return nil
				})
			})
			time.Sleep(1 + time.Duration(arrivals.ExpFloat64()*float64(cycle)/float64(l.factor)))
		}
		stop()
		calls.Wait()
		for _, lk := range lockers {
			require.NoError(t, lk.Drain(t.Context()))
		}
		require.Empty(t, r.QueueKeys())
		r.RequireFree("a")
	})
	return served
}

func TestOverloadKeepsThroughput(t *testing.T) {
	const ms = time.Millisecond
	for _, l := range []openLoad{
		{1, 2, 5 * ms, 2 * ms, false},
		{1, 20, 5 * ms, 2 * ms, false},
		{8, 2, 5 * ms, 2 * ms, false},
		{8, 20, 5 * ms, 2 * ms, false},
		{1, 2, 1 * ms, 20 * ms, false}, // the deadline falls inside the section
		{1, 7, 5 * ms, 5 * ms, true},
		{8, 7, 5 * ms, 5 * ms, true},
	} {
		t.Run(fmt.Sprintf("%d processes, %dx, %v sections", l.processes, l.factor, l.section), func(t *testing.T) {
			patient := len(slices.Concat(l.run(t, limitedCalls["deadline"], func(int) time.Duration { return time.Hour })...))
			require.Greater(t, patient, 350)
			for name, call := range limitedCalls {
				t.Run(name, func(t *testing.T) {
					sections := len(slices.Concat(l.run(t, call, func(int) time.Duration { return 200 * ms })...))
					t.Logf("%d sections, %d without a limit", sections, patient)
					require.GreaterOrEqual(t, sections, patient*9/10)
				})
			}
		})
	}
}

func TestOverloadKeepsOrderAndServesPatientCalls(t *testing.T) {
	l := openLoad{processes: 1, factor: 5, rtt: 5 * time.Millisecond, section: 2 * time.Millisecond, jitter: true}
	served := l.run(t, limitedCalls["deadline"], func(arrival int) time.Duration {
		if arrival%20 == 0 {
			return time.Hour
		}
		return 200 * time.Millisecond
	})[0]
	require.IsIncreasing(t, served)
	for arrival := 0; arrival < 1500; arrival += 20 {
		require.Contains(t, served, arrival)
	}
}

func TestDroppedConnectionKeepsLocalOrder(t *testing.T) {
	for cuts := range 12 {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			held, lk := r.acquire("a", time.Minute), r.lockerOn(r.Connect())
			order := make(chan int, 3)
			var calls sync.WaitGroup
			for i := range cap(order) {
				calls.Go(func() {
					_ = lk.WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
						order <- i
						return nil
					})
				})
				time.Sleep(time.Millisecond)
			}
			r.Net.Fail("acquire", memnet.CutReply, 1+cuts/2)
			time.Sleep(5 * time.Second)
			require.NoError(t, held.Release(t.Context()))
			calls.Wait()
			require.Len(t, order, 3)
			require.Equal(t, []int{0, 1, 2}, []int{<-order, <-order, <-order})
		})
	}
}
