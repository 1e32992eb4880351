package api

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// A limitedCall runs work under the lock "a" and gives up after limit.
type limitedCall func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc, opts ...redislock.AcquireOption) error

var limitedCalls = map[string]limitedCall{
	"deadline": func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc, opts ...redislock.AcquireOption) error {
		ctx, cancel := sibling.WithTimeout(ctx, limit)
		defer cancel()
		return lk.WithLock(ctx, "a", time.Minute, work, opts...)
	},
	"cancel": func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc, opts ...redislock.AcquireOption) error {
		ctx, cancel := sibling.WithCancel(ctx)
		defer cancel()
		defer time.AfterFunc(limit, cancel).Stop()
		return lk.WithLock(ctx, "a", time.Minute, work, opts...)
	},
	"WithWait": func(ctx context.Context, lk *redislock.Locker, limit time.Duration, work lockFunc, opts ...redislock.AcquireOption) error {
		return lk.WithLock(ctx, "a", time.Minute, work, append(opts, redislock.WithWait(limit))...)
	},
}

// A lockMode gives each call its options, and says how many calls fit together.
type lockMode struct {
	capacity int
	options  func(arrival int) []redislock.AcquireOption
}

var (
	mutexMode     = lockMode{1, func(int) []redislock.AcquireOption { return nil }}
	semaphoreMode = lockMode{4, func(int) []redislock.AcquireOption { return []redislock.AcquireOption{redislock.WithLimit(4)} }}
	readWriteMode = lockMode{1, func(arrival int) []redislock.AcquireOption {
		if arrival%3 == 0 {
			return []redislock.AcquireOption{asReader}
		}
		return nil
	}}
	lockModes = map[string]lockMode{"mutex": mutexMode, "semaphore": semaphoreMode, "read-write": readWriteMode}
)

// openLoad is a stream of calls whose arrivals ignore how earlier calls fare.
type openLoad struct {
	mode           lockMode
	processes      int
	factor         float64 // arrival rate as a multiple of the capacity
	rtt, section   time.Duration
	script         time.Duration // what each script takes; Redis runs one at a time
	failEvery      int64         // one in this many requests to acquire gets an error
	cycles         int           // for which calls arrive
	jitter         bool          // sections are exponentially distributed
	even           bool          // calls arrive at fixed intervals, at each process in turn
	unequal        bool          // the nth process gets 1/n of the first one's calls
	stallAt, stall time.Duration // one holder, at this time, takes this long
	long           bool          // a further variant, which only long runs include
}

// An outcome is what became of one call.
type outcome struct {
	locker          *redislock.Locker
	arrived, waited time.Duration
	served          bool // it got the lock
	completed       bool // its section ran to the end
}

// run offers the load, and returns the outcomes in order of arrival.
func (l openLoad) run(t *testing.T, call limitedCall, limit func(arrival int) time.Duration) (outcomes []*outcome) {
	if l.long {
		redisserver.Long(t)
	}
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.SetRTT(l.rtt)
		if l.script > 0 {
			busy := make(chan struct{}, 1) // a mutex would stop the virtual clock
			r.FailWith(func(string) string {
				busy <- struct{}{}
				time.Sleep(l.script)
				<-busy
				return ""
			})
		}
		if l.failEvery > 0 {
			var requests atomic.Int64
			r.FailWith(func(op string) string {
				if op == opAcquire && requests.Add(1)%l.failEvery == 0 {
					return loadingReply
				}
				return ""
			})
		}
		var lockers []*redislock.Locker
		for range l.processes {
			lockers = append(lockers, r.lockerOn(r.Connect()))
		}
		ctx, stop := sibling.WithCancel(t.Context())
		random, began, cycle := rand.New(rand.NewPCG(1, 2)), time.Now(), l.rtt+l.section
		var calls sync.WaitGroup
		if l.stall > 0 {
			calls.Go(func() {
				time.Sleep(l.stallAt)
				assert.NoError(t, lockers[0].WithLock(ctx, "a", time.Minute, func(context.Context, *redislock.Lock) error {
					time.Sleep(l.stall)
					return nil
				}))
			})
		}
		for i := 0; time.Since(began) < time.Duration(l.cycles)*cycle; i++ {
			o, lk, section := &outcome{arrived: time.Since(began)}, lockers[i%l.processes], l.section
			pause := float64(cycle) / l.factor / float64(l.mode.capacity)
			if !l.even {
				lk, pause = lockers[l.pickProcess(random)], pause*random.ExpFloat64()
			}
			if l.jitter {
				section = time.Duration(random.ExpFloat64() * float64(section))
			}
			o.locker, outcomes = lk, append(outcomes, o)
			calls.Go(func() {
				_ = call(ctx, lk, limit(i), func(ctx context.Context, _ *redislock.Lock) error {
					o.served, o.waited = true, time.Since(began)-o.arrived
					o.completed = retry.Sleep(ctx, section)
					return nil
				}, l.mode.options(i)...)
			})
			time.Sleep(1 + time.Duration(pause))
		}
		stop()
		calls.Wait()
		for _, lk := range lockers {
			require.NoError(t, lk.Drain(t.Context()))
		}
		require.Empty(t, r.QueueKeys())
		r.RequireFree("a")
	})
	return outcomes
}

func (l openLoad) pickProcess(random *rand.Rand) int {
	for {
		if i := random.IntN(l.processes); !l.unequal || random.IntN(i+1) == 0 {
			return i
		}
	}
}

func always(limit time.Duration) func(int) time.Duration {
	return func(int) time.Duration { return limit }
}

func countOutcomes(outcomes []*outcome, match func(*outcome) bool) (n int) {
	for _, o := range outcomes {
		if match(o) {
			n++
		}
	}
	return n
}

func isCompleted(o *outcome) bool { return o.completed }

func TestOverloadKeepsThroughput(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const ms = time.Millisecond
	for _, l := range []openLoad{
		{processes: 1, factor: 2, rtt: 5 * ms, section: 2 * ms, long: true},
		{processes: 1, factor: 20, rtt: 5 * ms, section: 2 * ms, long: true},
		{processes: 8, factor: 2, rtt: 5 * ms, section: 2 * ms, long: true},
		{processes: 8, factor: 20, rtt: 5 * ms, section: 2 * ms},
		{processes: 1, factor: 2, rtt: 1 * ms, section: 20 * ms}, // the deadline falls inside the section
		{processes: 1, factor: 7, rtt: 5 * ms, section: 5 * ms, jitter: true},
		{processes: 8, factor: 7, rtt: 5 * ms, section: 5 * ms, jitter: true, long: true},
	} {
		l.mode, l.cycles = mutexMode, 400
		t.Run(fmt.Sprintf("%d processes, %vx, %v sections", l.processes, l.factor, l.section), func(t *testing.T) {
			patient := countOutcomes(l.run(t, limitedCalls["deadline"], always(time.Hour)), isCompleted)
			require.Greater(t, patient, 350)
			for name, call := range limitedCalls {
				t.Run(name, func(t *testing.T) {
					sections := countOutcomes(l.run(t, call, always(200*ms)), isCompleted)
					t.Logf("%d sections, %d without a limit", sections, patient)
					require.GreaterOrEqual(t, sections, patient*9/10)
				})
			}
		})
	}
}

// Every call waits through some failed request.
func TestOccasionalErrorsHideNoOverload(t *testing.T) {
	t.Parallel()
	l := openLoad{mode: mutexMode, processes: 1, factor: 3, rtt: time.Millisecond, section: 300 * time.Millisecond, cycles: 100}
	clean := countOutcomes(l.run(t, limitedCalls["deadline"], always(2*time.Second)), isCompleted)
	l.failEvery = 2
	require.GreaterOrEqual(t, countOutcomes(l.run(t, limitedCalls["deadline"], always(2*time.Second)), isCompleted), clean*9/10)
	require.Greater(t, clean, 80)
}

// Redis slows down until most calls time out before their reply. Every one that
// is queued nevertheless costs an attempt and a withdrawal.
func TestTimeoutsDoNotFloodASlowRedis(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.SetRTT(100 * time.Microsecond)
		r.acquire("a", time.Minute)
		lk := r.locker()
		var calls sync.WaitGroup
		for i := range 1000 {
			if i == 99 {
				r.SetRTT(40 * time.Millisecond)
			}
			calls.Go(func() {
				assert.Error(t, limitedCalls["deadline"](t.Context(), lk, 300*time.Millisecond, func(context.Context, *redislock.Lock) error { return nil }))
			})
			time.Sleep(3 * time.Millisecond)
		}
		requests := r.Requests(opAcquire) + r.Requests(opRelease)
		calls.Wait()
		require.NoError(t, lk.Drain(t.Context()))
		t.Log(requests, "requests")
		require.Less(t, requests, 150)
	})
}

func TestOverloadLeavesTimeForWorkAfterTheLock(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const limit, section, after = 300 * time.Millisecond, 5 * time.Millisecond, 30 * time.Millisecond
	for name, mode := range lockModes {
		for _, processes := range []int{1, 8} {
			t.Run(fmt.Sprint(name, ", ", processes), func(t *testing.T) {
				l := openLoad{mode: mode, processes: processes, factor: 3.5, rtt: time.Millisecond, section: section, cycles: 500}
				l.long = processes == 1 && name != "mutex"
				outcomes := l.run(t, limitedCalls["deadline"], always(limit))
				served := countOutcomes(outcomes, func(o *outcome) bool { return o.served })
				finished := countOutcomes(outcomes, func(o *outcome) bool { return o.completed && o.waited+section+after < limit })
				t.Logf("%d of %d served calls finish", finished, served)
				require.GreaterOrEqual(t, finished, served*9/10)
				require.GreaterOrEqual(t, finished, l.cycles*mode.capacity*3/4)
			})
		}
	}
}

// Redis itself is the bottleneck, so every request for a call that is about to
// give up takes a turn from one that could finish.
func TestOverloadKeepsASlowRedisUseful(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const limit, section, after = 300 * time.Millisecond, 5 * time.Millisecond, 30 * time.Millisecond
	for name, mode := range lockModes {
		t.Run(name, func(t *testing.T) {
			l := openLoad{
				mode: mode, processes: 8, factor: 3.5, rtt: time.Millisecond, section: section,
				script: 4 * time.Millisecond, cycles: 300,
			}
			finished := countOutcomes(l.run(t, limitedCalls["deadline"], always(limit)), func(o *outcome) bool {
				return o.completed && o.waited+section+after < limit
			})
			// A call needs two scripts, unless a release carries its ticket.
			capacity := l.cycles * int(l.rtt+l.section) / int(2*l.script)
			t.Logf("%d calls finish, and Redis has time for %d", finished, capacity)
			require.GreaterOrEqual(t, finished, capacity*2/5)
		})
	}
}

// A round through all processes takes longer than any call has.
func TestOverloadWastesNoTurnsAmongManyProcesses(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const warmUp, cycles = 200, 400
	for name, mode := range lockModes {
		for _, l := range []openLoad{
			{processes: 32, unequal: true}, {processes: 8, long: true}, {processes: 32, long: true}, {processes: 32, even: true, long: true},
		} {
			t.Run(fmt.Sprintf("%s, %d, unequal %t, even %t", name, l.processes, l.unequal, l.even), func(t *testing.T) {
				l.mode, l.factor, l.rtt, l.section, l.cycles = mode, 2, time.Millisecond, 50*time.Millisecond, cycles
				completed := countOutcomes(l.run(t, limitedCalls["deadline"], always(4*l.section)), func(o *outcome) bool {
					return o.completed && o.arrived > warmUp*(l.rtt+l.section)
				})
				capacity := (cycles - warmUp) * mode.capacity
				t.Logf("%d of %d sections", completed, capacity)
				require.GreaterOrEqual(t, completed, capacity*85/100)
			})
		}
	}
}

func TestOneSlowHolderIsNoOverload(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const limit = 2 * time.Second
	for name, mode := range lockModes {
		for _, processes := range []int{1, 8} {
			t.Run(fmt.Sprint(name, ", ", processes), func(t *testing.T) {
				l := openLoad{
					mode: mode, processes: processes, factor: 0.5, rtt: time.Millisecond, section: 19 * time.Millisecond,
					unequal: true, cycles: 500, stallAt: time.Second / 2, stall: 5 * time.Second,
					long: processes == 1 && name != "mutex",
				}
				outcomes := slices.DeleteFunc(l.run(t, limitedCalls["deadline"], always(limit)), func(o *outcome) bool {
					return o.arrived+limit < l.stallAt+l.stall || o.arrived > l.stallAt+l.stall+limit
				})
				failed := len(outcomes) - countOutcomes(outcomes, isCompleted)
				t.Logf("%d of %d calls that outlived the holder fail", failed, len(outcomes))
				require.Less(t, failed, len(outcomes)/10)
				last := make(map[*redislock.Locker]time.Duration)
				for _, o := range outcomes {
					if o.served {
						// Calls that are admitted together return within a round trip.
						require.GreaterOrEqual(t, o.arrived+o.waited+l.rtt, last[o.locker], "served in order of arrival")
						last[o.locker] = o.arrived + o.waited
					}
				}
			})
		}
	}
}

// Every twentieth call has more time than the others.
func TestOverloadServesPatientCalls(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const short = 200 * time.Millisecond
	for kind, call := range limitedCalls {
		for name, mode := range lockModes {
			t.Run(kind+", "+name, func(t *testing.T) {
				l := openLoad{mode: mode, processes: 2, factor: 4, rtt: time.Millisecond, section: 10 * time.Millisecond, cycles: 250}
				l.long = kind != "deadline" && name != "mutex"
				outcomes := l.run(t, call, func(arrival int) time.Duration {
					if arrival%20 == 0 {
						return 10 * short
					}
					return short
				})
				for i := 0; i < len(outcomes)*3/4; i += 20 {
					require.True(t, outcomes[i].completed, "call %d", i)
				}
			})
		}
	}
}

// overload makes lk run out of time for "a" repeatedly, between grants. The
// calls have a limit of one second.
func (r *fakeRedis) overload(lk *redislock.Locker) {
	for range 4 {
		held := r.acquire("a", time.Minute)
		_, err := lk.Acquire(r.T.Context(), "a", time.Minute, redislock.WithWait(time.Second))
		require.ErrorIs(r.T, err, redislock.ErrNotAcquired)
		require.NoError(r.T, held.Release(r.T.Context()))
		require.NoError(r.T, lk.WithLock(r.T.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error { return nil }))
	}
}

func TestLateCallLetsOtherProcessesGoFirst(t *testing.T) {
	for name, c := range map[string]struct {
		calm, held time.Duration
		yields     bool
	}{
		"late":               {0, 600 * time.Millisecond, true},
		"in time":            {0, 400 * time.Millisecond, false},
		"after the overload": {10 * time.Second, 600 * time.Millisecond, false},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				r.overload(lk)
				time.Sleep(c.calm)
				held := r.acquire("a", time.Minute)
				ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
				defer cancel()
				first := waitFor(ctx, lk, "a", time.Minute)
				time.Sleep(time.Millisecond)
				second := waitFor(t.Context(), r.locker(), "a", time.Minute)
				time.Sleep(c.held)
				if c.yields {
					first, second = second, first
				}
				require.NoError(t, held.Release(t.Context()))
				require.NoError(t, servedNow(t, first).Release(t.Context()))
				time.Sleep(50 * time.Millisecond)
				require.NoError(t, servedNow(t, second).Release(t.Context()))
			})
		})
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
