package api

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/leader"
	"github.com/redislock/redislock/schedule"
)

const (
	outageWait    = 15 * time.Second
	outageWarning = "waiting for a lock while Redis does not serve"
	readOnlyReply = "READONLY You can't write against a read only replica."
)

var withOutageWait = redislock.WithOutageWait(outageWait)

// An outageKind is a way in which a server can be unavailable.
type outageKind struct {
	name       string
	begin, end func(*fakeRedis)
	text       string        // matches the error
	attempt    time.Duration // bounds an attempt and the pause before it
}

func replying(reply string) func(*fakeRedis) {
	return func(r *fakeRedis) { r.FailWith(func(string) string { return reply }) }
}

var (
	refusing    = outageKind{"refused", func(r *fakeRedis) { r.Net.Down() }, func(r *fakeRedis) { r.Net.Up() }, "refused", time.Second}
	outageKinds = []outageKind{
		refusing,
		{"silent", func(r *fakeRedis) { r.Net.Stall() }, func(r *fakeRedis) { r.Net.Unstall() }, "within|timeout|no answer", 6 * time.Second},
		{"hanging up", func(r *fakeRedis) { r.Net.Fail(opAcquire, memnet.CutRequest, 10_000) }, func(r *fakeRedis) { r.Net.ClearFaults() }, "EOF|reset", time.Second},
		{"loading", replying(loadingReply), replying(""), "LOADING", time.Second},
		{"demoted", replying(readOnlyReply), replying(""), "READONLY", time.Second},
	}
)

// strike makes a bare majority of nodes unavailable until end is called.
func (k outageKind) strike(nodes []*fakeRedis) (end func()) {
	nodes = nodes[:len(nodes)/2+1]
	for _, r := range nodes {
		k.begin(r)
	}
	return func() {
		for _, r := range nodes {
			k.end(r)
		}
	}
}

// A coveredCall is a kind of call that WithOutageWait covers.
type coveredCall struct {
	holders int32 // the most that a name may have
	run     func(ctx context.Context, lk *redislock.Locker, name string, fn lockFunc, opts ...redislock.AcquireOption) error
}

func withLockIn(holders int32, mode redislock.AcquireOption) coveredCall {
	return coveredCall{holders, func(ctx context.Context, lk *redislock.Locker, name string, fn lockFunc, opts ...redislock.AcquireOption) error {
		return lk.WithLock(ctx, name, time.Minute, fn, append(opts, mode)...)
	}}
}

var coveredCalls = map[string]coveredCall{
	"reader": withLockIn(1000, redislock.WithShared()),
	"permit": withLockIn(2, redislock.WithLimit(2)),
	"exclusive": {1, func(ctx context.Context, lk *redislock.Locker, name string, fn lockFunc, opts ...redislock.AcquireOption) error {
		lock, err := lk.Acquire(ctx, name, time.Minute, opts...)
		if err != nil {
			return err
		}
		defer func() {
			for failure.IsTransient(lock.Release(ctx)) && time.Now().Before(lock.Until()) {
				time.Sleep(time.Second)
			}
		}()
		return fn(ctx, lock)
	}},
	"set": {1, func(ctx context.Context, lk *redislock.Locker, name string, fn lockFunc, opts ...redislock.AcquireOption) error {
		return lk.WithLocks(ctx, []string{name, name + "'"}, time.Minute,
			func(ctx context.Context, locks *redislock.Locks) error { return fn(ctx, locks.Lock(name)) }, opts...)
	}},
	"once": {1, func(ctx context.Context, lk *redislock.Locker, name string, fn lockFunc, opts ...redislock.AcquireOption) error {
		return errorOf(lk.Once(ctx, name, time.Now(), time.Minute, fn, opts...))
	}},
}

func errorOf[T any](_ T, err error) error { return err }

func onEachCoveredCall(t *testing.T, name string, test func(t *testing.T, call coveredCall, nodes []*fakeRedis, newLocker lockerFunc)) {
	for kind, call := range coveredCalls {
		onEachBackendFor(t, kind, name+"/"+kind, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
			test(t, call, nodes, newLocker)
			time.Sleep(time.Minute) // for cleanup
		})
	}
}

// countEvents returns an option that counts the events of one kind in n.
func countEvents(kind redislock.EventKind, n *atomic.Int32) redislock.Option {
	return redislock.WithObserver(func(_ context.Context, e redislock.Event) {
		if e.Kind == kind {
			n.Add(1)
		}
	})
}

func TestOutageWaitOutlastsRandomOutages(t *testing.T) {
	seeds := 2 * len(outageKinds)
	if testing.Short() {
		seeds = 1
	}
	for seed := range seeds {
		outage := outageKinds[seed%len(outageKinds)]
		onEachCoveredCall(t, fmt.Sprint(outage.name, seed), func(t *testing.T, call coveredCall, nodes []*fakeRedis, newLocker lockerFunc) {
			rng := rand.New(rand.NewPCG(uint64(seed), 0))
			upTo := func(d time.Duration) time.Duration { return time.Duration(rng.Int64N(int64(d))) }
			var refusals atomic.Int32
			counted := countEvents(redislock.EventRefused, &refusals)
			lockers := []*redislock.Locker{newLocker(withOutageWait, counted), newLocker(withOutageWait, counted)}
			for _, r := range nodes {
				r.SetRTT(time.Millisecond + upTo(5*time.Millisecond))
			}
			start, length := upTo(time.Second), upTo(outageWait-2*time.Second)
			time.AfterFunc(start, func() { time.AfterFunc(length, outage.strike(nodes)) })

			var calls sync.WaitGroup
			var inside [16]atomic.Int32
			for i := range inside {
				lk, name := lockers[rng.IntN(2)], i*rng.IntN(2) // half of the calls take name 0
				delay, hold := upTo(start+length+time.Second), upTo(200*time.Millisecond)
				calls.Go(func() {
					time.Sleep(delay)
					err := call.run(t.Context(), lk, fmt.Sprint(name), func(context.Context, *redislock.Lock) error {
						assert.LessOrEqual(t, inside[name].Add(1), call.holders)
						defer inside[name].Add(-1)
						time.Sleep(hold)
						return nil
					})
					heldAtStart := delay < start && errors.Is(err, redislock.ErrNotReleased)
					if !heldAtStart {
						assert.NoError(t, err)
					}
				})
			}
			require.Less(t, fakeredis.Elapsed(calls.Wait), time.Minute, "a call has waited for a lease to end")
			require.Zero(t, refusals.Load())
			time.Sleep(cleanupWindow)
			for _, r := range nodes {
				require.Empty(t, r.LockKeys())
			}
		})
	}
}

// The calls queue behind each other, and those of two processes compete for what
// is left of a quorum.
func TestOutageWaitEndsInLongOutage(t *testing.T) {
	for _, outage := range outageKinds {
		if testing.Short() && outage.name != refusing.name {
			continue
		}
		onEachCoveredCall(t, outage.name, func(t *testing.T, call coveredCall, nodes []*fakeRedis, newLocker lockerFunc) {
			const calls = 8
			var refusals atomic.Int32
			counted := countEvents(redislock.EventRefused, &refusals)
			lockers := []*redislock.Locker{newLocker(withOutageWait, counted), newLocker(withOutageWait, counted)}
			nodes[len(nodes)-1].AddLatency()
			end := outage.strike(nodes)
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			fakeredis.Concurrently(calls, func(i int) {
				time.Sleep(time.Duration(i/4) * 7 * time.Second)
				began := time.Now()
				err := call.run(ctx, lockers[i%2], "a", doNothing)
				assert.WithinRange(t, time.Now(), began.Add(outageWait), began.Add(outageWait+3*outage.attempt))
				assert.Regexp(t, outage.text, err)
				assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
				assert.NotErrorIs(t, err, context.DeadlineExceeded)
			})
			assert.EqualValues(t, calls, refusals.Load())
			end()
			require.NoError(t, call.run(ctx, lockers[0], "a", doNothing))
		})
	}
}

func TestOutageWaitYieldsToLimitsOfCall(t *testing.T) {
	const limit = 3 * time.Second
	onEachCoveredCall(t, "refused", func(t *testing.T, call coveredCall, nodes []*fakeRedis, newLocker lockerFunc) {
		lk := newLocker(withOutageWait)
		defer refusing.strike(nodes)()
		run := func(ctx context.Context, opts ...redislock.AcquireOption) error {
			end := time.Now().Add(limit)
			err := call.run(ctx, lk, "a", doNothing, opts...)
			require.WithinRange(t, time.Now(), end, end.Add(50*time.Millisecond))
			require.ErrorContains(t, err, refusing.text)
			require.NotErrorIs(t, err, redislock.ErrNotAcquired)
			return err
		}
		fakeredis.RequireNotContextError(t, run(t.Context(), redislock.WithWait(limit)))
		ctx, cancel := context.WithTimeout(t.Context(), limit)
		defer cancel()
		require.ErrorIs(t, run(ctx), context.DeadlineExceeded)
	})
}

func TestOutageWaitLeavesOtherFailuresPrompt(t *testing.T) {
	requirePrompt := func(t *testing.T, reply string, call func() error) {
		t.Helper()
		require.Less(t, fakeredis.Elapsed(func() { require.ErrorContains(t, call(), reply) }), time.Second, reply)
	}
	onEachCoveredCall(t, "final", func(t *testing.T, call coveredCall, nodes []*fakeRedis, newLocker lockerFunc) {
		lk := newLocker(withOutageWait)
		for _, reply := range []string{"WRONGTYPE", "NOPERM", "OOM", "WRONGPASS", unfamiliarReply} {
			failFor(nodes, opAcquire, reply+" as it happens", time.Minute)
			requirePrompt(t, reply, func() error { return call.run(t.Context(), lk, "a", doNothing) })
		}
		failFor(nodes, opAcquire, loadingReply, time.Minute)
		requirePrompt(t, loadingReply, func() error { return call.run(t.Context(), lk, "a", doNothing, redislock.WithWait(0)) })
		require.Empty(t, nodes[0].Logged(outageWarning))
	})
	for _, method := range []string{"TryAcquire", "Resume", "Inspect", "Extend", "TTL", "Release"} {
		onEachBackend(t, method, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
			lk := newLocker(withOutageWait)
			lock := nodes[0].acquireWith(lk, "held", time.Minute)
			failFor(nodes, "", loadingReply, outageWait/2)
			requirePrompt(t, loadingReply, func() error { return calls[method](t.Context(), lk, lock) })
			time.Sleep(2 * time.Minute) // for cleanup
		})
	}
}

func TestOutageWaitDoesNotLimitWaiterThatSawLockHeld(t *testing.T) {
	onEachCoveredCall(t, "refused", func(t *testing.T, call coveredCall, nodes []*fakeRedis, newLocker lockerFunc) {
		nodes[0].acquireWith(newLocker(), "a", 2*outageWait)
		synctest.Wait()
		time.AfterFunc(time.Second, func() { time.AfterFunc(2*outageWait, refusing.strike(nodes)) })
		require.NoError(t, call.run(t.Context(), newLocker(withOutageWait), "a", doNothing))
	})
}

func TestShortOutageWaitKeepsUsualAttempts(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.Net.Fail(opAcquire, memnet.LoseReply, 2)
		require.NoError(t, r.locker(redislock.WithOutageWait(time.Second)).WithLock(t.Context(), "a", time.Minute, doNothing))
		time.Sleep(time.Minute) // for cleanup
	})
}

func TestOutageWaitKeepsOrderOfCalls(t *testing.T) {
	onEachBackend(t, "refused", func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
		lk := newLocker(withOutageWait)
		time.AfterFunc(outageWait+3*time.Second, refusing.strike(nodes))
		served := make(chan int, 5)
		fakeredis.Concurrently(5, func(i int) {
			if i > 0 { // only the first runs out of time
				time.Sleep(outageWait/2 + time.Duration(i)*time.Second)
			}
			err := lk.WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error { served <- i; return nil })
			assert.Equal(t, i == 0, err != nil, "call %d: %v", i, err)
		})
		close(served)
		require.Equal(t, []int{1, 2, 3, 4}, []int{<-served, <-served, <-served, <-served})
		time.Sleep(time.Minute) // for cleanup
	})
}

func TestCallsThatPileUpInOutageCostNoLockAndFewWarnings(t *testing.T) {
	redisserver.SkipIfShort(t)
	const calls, length = 500, 8 * time.Second
	for _, outage := range outageKinds[:2] {
		onEachBackend(t, outage.name, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
			lk := newLocker(withOutageWait)
			held := nodes[0].acquireWith(lk, "held", 12*time.Second, redislock.WithWatchdog())
			for _, r := range nodes {
				r.AddLatency()
			}
			time.AfterFunc(length, outage.strike(nodes))
			took := fakeredis.Elapsed(func() {
				fakeredis.Concurrently(calls, func(i int) {
					time.Sleep(time.Duration(i) * length / calls)
					assert.NoError(t, lk.WithLock(t.Context(), fmt.Sprint(i), time.Minute, doNothing))
				})
			})
			assert.Less(t, took, length+3*time.Second)
			time.Sleep(time.Minute)
			require.NoError(t, held.Release(t.Context()))
			require.Len(t, nodes[0].Logged(outageWarning), 1)
		})
	}
}

// A deadline that a healthy, distant quorum cannot meet is no outage.
func TestOutageWaitLogsNothingForShortDeadline(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lk := q.locker(withOutageWait)
		for _, r := range q.nodes {
			r.AddLatency()
		}
		ctx, cancel := context.WithTimeout(t.Context(), fakeredis.RTT/2)
		defer cancel()
		require.ErrorIs(t, lk.WithLock(ctx, "a", time.Minute, doNothing), context.DeadlineExceeded)
		time.Sleep(time.Minute) // for cleanup
		require.Empty(t, q.nodes[0].Logged(""))
	})
}

func TestOutageWaitDoesNotHideOutageFromLoops(t *testing.T) {
	for warning, run := range map[string]func(ctx context.Context, lk *redislock.Locker, work func()) error{
		"a campaign fails": func(ctx context.Context, lk *redislock.Locker, work func()) error {
			return leader.New(lk, "a", time.Minute).Run(ctx, func(context.Context, int64) error { work(); return nil })
		},
		"a scheduled job cannot start": func(ctx context.Context, lk *redislock.Locker, work func()) error {
			return schedule.Run(ctx, lk, "a", schedule.Every(time.Minute), time.Minute,
				func(context.Context, time.Time, *redislock.Lock) error { work(); return nil })
		},
	} {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			var refusals atomic.Int32
			lk := r.locker(redislock.WithOutageWait(time.Hour), countEvents(redislock.EventRefused, &refusals))
			failFor([]*fakeRedis{r}, opAcquire, loadingReply, 70*time.Second)
			ctx, cancel := context.WithTimeout(t.Context(), 80*time.Second)
			defer cancel()
			require.ErrorIs(t, run(ctx, lk, cancel), context.Canceled)
			require.NotZero(t, refusals.Load())
			require.Len(t, r.Logged(warning), 1)
			require.Empty(t, r.Logged(outageWarning))
		})
	}
}

// One name fails at once. The other is granted, but only after the limit.
func TestOutageWaitOfSetCountsUntilItsFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		began := time.Now()
		r.FailWith(func(string) string {
			switch {
			case time.Since(began) > 0:
				return ""
			case r.Requests(opAcquire) == 2:
				return loadingReply // a try repeats this one
			}
			return readOnlyReply
		})
		time.AfterFunc(time.Millisecond, func() { r.SetRTT(time.Second) })
		lk := r.locker(redislock.WithOutageWait(time.Second / 2))
		require.NoError(t, coveredCalls["set"].run(t.Context(), lk, "a", doNothing))
	})
}

// A vote on the last server may be that of another call, and shows no holder.
func TestOutageWaitEndsDespiteVoteOnMinority(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		lk := q.locker(withOutageWait)
		q.nodes[2].TakeOver("lock:a")
		for _, r := range q.nodes[:2] {
			r.AddLatency() // the vote arrives before their errors
		}
		failFor(q.nodes[:2], "", loadingReply, 3*outageWait)
		end := time.Now().Add(outageWait)
		require.ErrorContains(t, lk.WithLock(t.Context(), "a", time.Minute, doNothing), loadingReply)
		require.WithinRange(t, time.Now(), end, end.Add(outageWait/2))
		time.Sleep(2 * time.Minute) // for cleanup
	})
}

// Slow replies let the set's first tries use up much of the limit.
func TestOutageWaitOfSetIncludesItsFirstTries(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const rtt = 2 * time.Second
		r.SetRTT(rtt)
		failFor([]*fakeRedis{r}, opAcquire, loadingReply, 3*outageWait)
		end := time.Now().Add(outageWait)
		require.ErrorContains(t, coveredCalls["set"].run(t.Context(), r.locker(withOutageWait), "a", doNothing), loadingReply)
		require.WithinRange(t, time.Now(), end, end.Add(2*rtt))
		time.Sleep(2 * time.Minute) // for cleanup
	})
}
