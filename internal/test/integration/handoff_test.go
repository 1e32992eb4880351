package integration_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// Release the lock at each step between the waiter's first attempt and the
// confirmation of its ticket.
func TestServerReleaseRacingEnqueueIsNotMissed(t *testing.T) {
	t.Parallel()
	r, parent := newRig(t), t // background work needs clients that outlive the subtests
	acquire, subscribe := r.op("acquire"), redisserver.Command("subscribe")
	withTicket := redisserver.And(acquire, redisserver.ArgContains(" 60000 5 ")) // TTL and prefix length in the ticket
	for moment, how := range map[string]struct {
		match  redisserver.Match
		action redisserver.Action
		held   bool // keep the fault until the waiter acquires
	}{
		"first attempt in flight": {acquire, redisserver.Hold, false},
		"first reply in flight":   {acquire, redisserver.HoldReply, false},
		"subscription in flight":  {subscribe, redisserver.Hold, true},
		"confirmation in flight":  {subscribe, redisserver.HoldReply, true},
		"ticket in flight":        {withTicket, redisserver.Hold, false},
		"ticket reply in flight":  {withTicket, redisserver.HoldReply, true},
		"ticket reply swallowed":  {withTicket, redisserver.SwallowReply, true},
		"ticket reply dropped":    {withTicket, redisserver.DropReply, true},
	} {
		t.Run(moment, func(t *testing.T) {
			name, ctx := t.Name(), t.Context()
			holder := hold(t, r.locker(parent), name, time.Minute)
			match := how.match
			if moment != "subscription in flight" && moment != "confirmation in flight" {
				match = redisserver.And(match, forLock(name))
			}
			rule := r.relay.Once(match, how.action)
			lk := r.slowPoller(parent)
			wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, name, time.Minute) })
			r.await(t, rule.Hit(), moment)
			released := time.Now()
			require.NoError(t, holder.Release(ctx))
			if !how.held {
				rule.Release()
			}
			lock, err := wait(t)
			assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
			rule.Release()
			require.NoError(t, err)
			r.checkAndRelease(t, lock)
			r.awaitFree(t, name, cleanupTimeout)
		})
	}
	r.awaitClean(t)
}

func TestServerWaiterAcquiresOnlyAfterRelease(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	holders := r.locker(t)
	for kind, waiter := range map[string]*redislock.Locker{"same process": holders, "another process": r.slowPoller(t)} {
		t.Run(kind, func(t *testing.T) {
			name, ctx := t.Name(), t.Context()
			holder := hold(t, holders, name, 900*time.Millisecond, redislock.WithWatchdog())
			bounded, cancel := context.WithTimeout(ctx, 10*time.Second)
			defer cancel()
			wait := startLocalWaiter(bounded, t, waiter, name, time.Second)
			got := make(chan struct{})
			var lock *redislock.Lock
			var err error
			go func() { lock, err = wait(t); close(got) }()
			r.await(t, r.nthRequest(6, r.opOn("renew", name)), "renewals for two leases")
			require.False(t, isClosed(got), "mutual exclusion violated")
			released := time.Now()
			require.NoError(t, holder.Release(ctx))
			r.await(t, got, "waiter with the lock")
			assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
			assert.Greater(t, time.Until(lock.Until()), 600*time.Millisecond)
			require.NoError(t, err)
			r.checkAndRelease(t, lock)
		})
	}
	r.awaitClean(t)
}

func TestServerCanceledWaiterLeavesNoTicket(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	holder := hold(t, r.locker(t), "a", time.Minute)
	lk := r.slowPoller(t)
	for ending, end := range expiringContexts {
		t.Run(ending, func(t *testing.T) {
			ctx, cancel := end(300 * time.Millisecond)
			defer cancel()
			waits := []pendingLock{
				startLocalWaiter(ctx, t, lk, "a", time.Minute), startLocalWaiter(ctx, t, lk, "a", time.Minute),
				startLocalWaiter(ctx, t, r.slowPoller(t), "a", time.Minute),
			}
			for place, wait := range waits {
				var err error
				assert.LessOrEqual(t, overshoot(ctx, func() { _, err = wait(t) }), 10*jitter, place)
				require.ErrorIs(t, err, redislock.ErrNotAcquired, place)
				require.ErrorIs(t, err, ctx.Err(), place)
			}
			require.Eventually(t, func() bool { return r.queued("a") == 0 }, soon, tick)
		})
	}
	require.NoError(t, holder.Release(t.Context()))
	assert.Empty(t, r.value(t, "a"))
	r.awaitClean(t)
	assert.Empty(t, r.log.matching())
}

// If the reply to a handoff is lost, the retried release must not disturb the
// new holder or issue a second fencing token.
func TestServerRetriedReleaseHandsOffOnce(t *testing.T) {
	t.Parallel()
	r, parent := newRig(t), t // background work needs clients that outlive the subtests
	for loss, action := range lossy {
		for kind, local := range map[string]bool{"same process": true, "another process": false} {
			t.Run(loss+"/"+kind, func(t *testing.T) {
				name, ctx := t.Name(), t.Context()
				lk := r.locker(parent, shortTimeouts)
				holder := hold(t, lk, name, time.Minute)
				var wait pendingLock
				if local {
					wait = startLocalWaiter(ctx, t, lk, name, time.Minute)
				} else {
					wait = r.startWaiter(ctx, t, r.slowPoller(parent), name, time.Minute)
				}
				rule := r.relay.Once(r.opOn("release", name), action)
				released := time.Now()
				require.NoError(t, holder.Release(ctx))
				assert.Equal(t, 1, rule.Count())
				lock, err := wait(t)
				assert.LessOrEqual(t, redisserver.Since(released), 600*time.Millisecond)
				require.NoError(t, err)
				assert.Greater(t, lock.Fence(), holder.Fence())
				r.checkAndRelease(t, lock)
			})
		}
	}
	r.awaitClean(t)
	assert.Empty(t, r.log.losses())
}

func TestServerLocalWaitersAreFIFO(t *testing.T) {
	t.Parallel()
	const goroutines = 50
	r := newRig(t)
	lk := r.slowPoller(t)
	for kind, holders := range map[string]*redislock.Locker{"behind a local holder": lk, "behind another process": r.locker(t)} {
		t.Run(kind, func(t *testing.T) {
			ctx := t.Context()
			holder := hold(t, holders, kind, time.Minute)
			waits := make([]pendingLock, goroutines)
			for i := range waits {
				waits[i] = startLocalWaiter(ctx, t, lk, kind, time.Minute)
			}
			attempts := r.relay.Requests(r.opOn("acquire", kind))
			if kind == "behind a local holder" {
				assert.LessOrEqual(t, attempts, goroutines/5, "only the first waiter should poll")
			}
			last := holder
			for _, wait := range waits {
				require.NoError(t, last.Release(ctx))
				lock, err := wait(t)
				require.NoError(t, err)
				require.Greater(t, lock.Fence(), last.Fence())
				last = lock
			}
			require.NoError(t, last.Release(ctx))
			assert.LessOrEqual(t, r.relay.Requests(r.opOn("acquire", kind))-attempts, goroutines/5)
		})
	}
	r.awaitClean(t)
}

func TestServerProcessesTakeTurns(t *testing.T) {
	t.Parallel()
	const processes, goroutines = 3, 10
	r := newRig(t)
	ctx := t.Context()
	holder := hold(t, r.locker(t), "a", time.Minute)
	var order []int // process indexes; guarded by the lock
	var wg sync.WaitGroup
	for p := range processes {
		lk := r.slowPoller(t)
		for i := range goroutines {
			var wait pendingLock
			if i == 0 {
				wait = r.startWaiter(ctx, t, lk, "a", time.Minute)
			} else {
				wait = startLocalWaiter(ctx, t, lk, "a", time.Minute)
			}
			wg.Go(func() {
				lock, err := wait(t)
				if assert.NoError(t, err) {
					order = append(order, p)
					assert.NoError(t, lock.Release(ctx))
				}
			})
		}
	}
	require.NoError(t, holder.Release(ctx))
	wg.Wait()
	require.Len(t, order, processes*goroutines)
	for i, p := range order {
		assert.Equal(t, i%processes, p, "turn %d", i)
	}
	r.awaitClean(t)
}

// Each waiter gets its own TTL, watchdog setting and metadata, whether the
// handoff is local or remote.
func TestServerHandoffPreservesWaiterOptions(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk, holders, ctx := r.slowPoller(t), r.locker(t), t.Context()
	type request struct {
		ttl      time.Duration
		watchdog bool
		metadata string
	}
	requests := []request{
		{time.Minute, false, "first"},
		{700 * time.Millisecond, true, "a b  c {x} \n \x00 é"},
		{500 * time.Millisecond, false, ""},
		{time.Hour, false, "60000 5 inbox"},
		{800 * time.Millisecond, true, ""},
		{2 * time.Minute, true, " "},
	}
	for kind, from := range map[string]*redislock.Locker{"from the same process": lk, "from another process": holders} {
		t.Run(kind, func(t *testing.T) {
			holder := hold(t, from, kind, time.Minute)
			var waits []pendingLock
			for _, w := range requests {
				watchdog := redislock.WithoutWatchdog()
				if w.watchdog {
					watchdog = redislock.WithWatchdog()
				}
				waits = append(waits, startLocalWaiter(ctx, t, lk, kind, w.ttl, watchdog, redislock.WithMetadata(w.metadata)))
			}
			rival := startLocalWaiter(ctx, t, holders, kind, time.Minute) // forces some handoffs through the Redis queue
			rivalServed := goCall(func() (*redislock.Lock, error) { return r.finishWaiter(t, rival), nil })
			require.NoError(t, holder.Release(ctx))
			for i, wait := range waits {
				lock, err := wait(t)
				require.NoError(t, err)
				w := requests[i]
				info, err := lk.Inspect(ctx, kind)
				require.NoError(t, err)
				assert.Equal(t, lock.Token(), info.Token, i)
				assert.Equal(t, w.metadata, info.Metadata, i)
				assert.LessOrEqual(t, info.TTL, w.ttl, i)
				assert.Greater(t, info.TTL, w.ttl-time.Second, i)
				assert.LessOrEqual(t, time.Until(lock.Until()), w.ttl, i)
				if w.ttl < time.Second {
					before := lock.Until()
					renewed := func() bool { return lock.Err() != nil || lock.Until().Sub(before) > w.ttl }
					require.Eventually(t, renewed, soon, tick, i)
					assert.Equal(t, w.watchdog, lock.Err() == nil, i)
				}
				if w.watchdog || w.ttl > time.Second {
					require.NoError(t, lock.Release(ctx), i)
				}
			}
			_, err := rivalServed(t)
			require.NoError(t, err)
		})
	}
	r.awaitClean(t)
}

func TestServerRestartWithWaiters(t *testing.T) {
	t.Parallel()
	for kind, opts := range map[string][]redisserver.Option{"with data": {redisserver.WithPersistence()}, "without data": nil} {
		for how, stop := range map[string]func(*redisserver.Server){"restarted": func(*redisserver.Server) {}, "killed": (*redisserver.Server).Kill} {
			t.Run(kind+"/"+how, func(t *testing.T) {
				t.Parallel()
				r := newRig(t, opts...)
				ctx := t.Context()
				holder := hold(t, r.locker(t), "a", time.Minute)
				lk, other := r.slowPoller(t), r.slowPoller(t)
				first := r.startWaiter(ctx, t, lk, "a", time.Minute)
				second := r.startWaiter(ctx, t, other, "a", time.Minute)
				stop(r.server)
				r.server.Restart()
				up := time.Now()
				if kind == "with data" {
					back := func() bool { return len(r.inboxes()) == 2 && r.queued("a") == 2 }
					require.Eventually(t, back, soon, tick)
					assert.Equal(t, holder.Token(), r.value(t, "a"))
					up = time.Now()
					require.NoError(t, holder.Release(ctx))
				}
				// If the queue was lost, the waiters retry in arbitrary order.
				var wg sync.WaitGroup
				for _, wait := range []pendingLock{first, second} {
					wg.Go(func() {
						lock, err := wait(t)
						if assert.NoError(t, err) {
							assert.LessOrEqual(t, redisserver.Since(up), 500*time.Millisecond+2*wakeUp)
							assert.Greater(t, lock.Fence(), holder.Fence())
							assert.Equal(t, lock.Token(), r.value(t, "a"))
							assert.NoError(t, lock.Release(ctx))
						}
					})
				}
				wg.Wait()
				r.awaitClean(t)
			})
		}
	}
}

// Cancellation races with each kind of handoff. It must leave no key or ticket
// behind, and the next waiter must wake up.
func TestServerCancelRacingHandoff(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const workers, rounds = 8, 250 // per subtest
	r := newRig(t)
	lockers := func() *redislock.Locker { return r.lockerWith(r.server.Client(t)) }
	a, b, c := lockers(), lockers(), lockers()
	for kind, of := range map[string]struct{ holder, canceled, next *redislock.Locker }{
		"one process":     {a, a, a},
		"three processes": {a, b, c},
		"two processes":   {a, a, b},
	} {
		t.Run(kind, func(t *testing.T) {
			var granted atomic.Int64
			var wg sync.WaitGroup
			for w := range workers {
				wg.Go(func() {
					window := time.Millisecond
					for range rounds {
						if r.raceHandoff(t, fmt.Sprint(kind, w), of.holder, of.canceled, of.next, window) {
							granted.Add(1)
							window = max(window*19/20, 50*time.Microsecond)
						} else {
							window = min(window*20/19, 20*time.Millisecond)
						}
					}
				})
			}
			wg.Wait()
			t.Logf("%d of %d granted", granted.Load(), workers*rounds)
			assert.Greater(t, granted.Load(), int64(workers*rounds/10), "one side won too many races")
			assert.Less(t, granted.Load(), int64(workers*rounds*9/10), "one side won too many races")
		})
	}
	r.awaitUnsubscribed(t)
	assert.Empty(t, r.log.matching())
}

// raceHandoff releases a lock while the first of two waiters is being canceled.
// It reports whether that waiter acquired the lock.
func (r *rig) raceHandoff(t *testing.T, name string, holders, canceled, next *redislock.Locker, window time.Duration) (granted bool) {
	ctx := context.Background()
	holder, err := holders.Acquire(ctx, name, time.Minute) // the previous round's cleanup may be in flight
	if !assert.NoError(t, err) {
		return false
	}
	leaving, cancel := context.WithCancel(ctx)
	defer cancel()
	first := &spyContext{Context: leaving, waiting: make(chan struct{})}
	second := &spyContext{Context: ctx, waiting: make(chan struct{})}
	var wg sync.WaitGroup
	wg.Go(func() {
		lock, err := canceled.Acquire(first, name, time.Minute)
		if err != nil {
			assert.ErrorIs(t, err, context.Canceled)
			return
		}
		granted = true
		assert.Equal(t, lock.Token(), r.value(t, name))
		assert.NoError(t, lock.Release(ctx))
	})
	<-first.waiting
	var released time.Time
	wg.Go(func() {
		lock, err := next.Acquire(second, name, time.Minute)
		if assert.NoError(t, err) {
			assert.Less(t, redisserver.Since(released), 2500*time.Millisecond, "a wake-up was lost")
			assert.NoError(t, lock.Release(ctx))
		}
	})
	<-second.waiting
	timer := time.AfterFunc(rand.N(window), cancel)
	defer timer.Stop()
	pause := rand.N(window / 2)
	<-time.After(pause)
	released = time.Now()
	assert.NoError(t, holder.Release(ctx))
	wg.Wait()
	return granted
}

func TestServerNoSubscriptionWithoutWaiters(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk, ctx := r.locker(t), t.Context()
	for range 20 {
		lock, err := lk.Acquire(ctx, "a", time.Minute)
		require.NoError(t, err)
		_, err = lk.TryAcquire(ctx, "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		r.awaitIdle(t, soon)
		require.NoError(t, lock.Release(ctx))
	}
	r.awaitIdle(t, soon)
	assert.Zero(t, r.relay.Requests(redisserver.Command("subscribe", "ping")))
	assert.Empty(t, r.inboxes())
	assert.Zero(t, r.subscribers())
	assert.Empty(t, r.goroutines())
	assert.Zero(t, r.queued("a"))
}

// When another library releases its lock, all of our waiters acquire it in
// turn.
func TestServerForeignLockBetweenHandoffs(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	theirs := r.server.Client(t)
	for round := range 3 {
		require.True(t, theirs.SetNX(ctx, keyOf("a"), "theirs", time.Minute).Val(), round)
		var waits []pendingLock
		for range 3 {
			lk := r.poller(t)
			waits = append(waits, r.startWaiter(ctx, t, lk, "a", time.Minute), startLocalWaiter(ctx, t, lk, "a", time.Minute))
		}
		assert.Equal(t, "theirs", r.value(t, "a"))
		require.Equal(t, int64(1), deleteIf.Run(ctx, theirs, []string{keyOf("a")}, "theirs").Val())
		freed := time.Now()
		var fences sync.Map
		var wg sync.WaitGroup
		for _, wait := range waits {
			wg.Go(func() {
				lock, err := wait(t)
				if assert.NoError(t, err) {
					_, taken := fences.LoadOrStore(lock.Fence(), true)
					assert.False(t, taken, "duplicate fencing token")
					assert.Equal(t, lock.Token(), r.value(t, "a"))
					assert.NoError(t, lock.Release(ctx))
				}
			})
		}
		wg.Wait()
		assert.LessOrEqual(t, redisserver.Since(freed), pollInterval+3*wakeUp) // for all six
	}
	r.awaitClean(t)
}
