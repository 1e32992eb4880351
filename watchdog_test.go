package redislock

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/dispatch"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/clocktest"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/waitq"
)

// The timer runs only between start and stop.
func TestWatchdogTimer(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &watchdog{lock: r.acquire("a", time.Minute)}
		w.reschedule()
		w.renewIn(0)
		require.Nil(t, w.timer)
		w.start(acquireOptions{})
		timer := w.timer
		w.start(acquireOptions{})
		require.Same(t, timer, w.timer)
		require.True(t, timer.Stop(), "start must set the timer")

		renewal, ok := w.begin()
		require.True(t, ok)
		w.reschedule()
		require.False(t, timer.Stop(), "the reply will set it")
		w.renewIn(time.Second)
		require.True(t, timer.Stop())
		w.renewIn(time.Second)
		require.False(t, timer.Stop(), "a repeated prompt adds no request")

		timer.Reset(time.Minute)
		w.stop()
		require.ErrorIs(t, renewal.ctx.Err(), context.Canceled)
		_, ok = w.begin()
		require.False(t, ok)
		w.reschedule()
		w.renewIn(0)
		require.False(t, timer.Stop())

		w = &watchdog{lock: w.lock}
		w.stop()
		w.start(acquireOptions{})
		w.startOn(timer)
		require.Nil(t, w.timer)
	})
}

func TestOverlappingRenewalsEndWithFirstSuccessOrLastFailure(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", time.Minute, WithWatchdog())
		defer lock.Detach()
		w := lock.watchdog
		first, _ := w.begin()
		second, _ := w.begin()
		w.end(first, protocol.ExtendReply{}, io.EOF)
		require.NoError(t, second.ctx.Err(), "the other request may still succeed")
		w.end(second, protocol.ExtendReply{}, io.EOF)
		require.Nil(t, w.round)

		first, _ = w.begin()
		second, _ = w.begin()
		w.end(first, protocol.ExtendReply{Held: true, Sent: time.Now()}, nil)
		require.ErrorIs(t, second.ctx.Err(), context.Canceled)

		last, ok := w.begin()
		require.True(t, ok)
		w.end(last, protocol.ExtendReply{}, redis.ErrClosed)
		require.False(t, w.timer.Stop(), "a closed client ends renewal")
	})
}

func TestSpreadAdvancesFirstRenewalByHalfAtMost(t *testing.T) {
	const ttl, interval = 30 * time.Millisecond, 10 * time.Millisecond
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		for i := range 100 {
			w := &watchdog{lock: r.acquireWith(lk, fmt.Sprint(i), ttl)}
			require.GreaterOrEqual(t, w.firstDelay(), interval/2-2*interval/renewalSlots)
		}
	})
}

func TestRenewalDetectsExpiryByWallClock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk, machine := suspendable(r.locker())
		lock, err := lk.TryAcquire(t.Context(), "a", time.Hour, WithWatchdog())
		require.NoError(t, err)
		machine.Suspend(time.Hour)
		lock.watchdog.renew()
		require.True(t, fakeredis.IsClosed(lock.Done())) // Err would check the clock itself
		require.ErrorIs(t, lock.Err(), ErrLost)
	})
}

// The lease's timer does not run during a suspension. The test uses real time
// because synctest has no monotonic clock.
func TestSuspensionExpiresLock(t *testing.T) {
	for name, notice := range map[string]func(lock *Lock){
		"Err":         func(lock *Lock) { _ = lock.Err() },
		"timer":       func(lock *Lock) { lock.checkLease() },
		"Context":     func(lock *Lock) { _, cancel := lock.Context(context.Background()); cancel() },
		"Extend":      func(lock *Lock) { require.ErrorIs(t, lock.Extend(t.Context(), time.Hour), ErrNotHeld) },
		"next second": func(lock *Lock) { require.True(t, awaitDone(lock, 10*time.Second)) },
	} {
		t.Run(name, func(t *testing.T) {
			lk, machine := suspendable(New(fakeredis.OfflineCluster(t, fakeredis.NeverDial(t))))
			lock := offlineLock(t, lk)
			require.False(t, isDone(lock))
			machine.Suspend(time.Hour)
			notice(lock)
			require.True(t, isDone(lock))
			requireFailure(t, lock.Err(), opHold, "lock:a", ErrLost)
		})
	}
}

// The lease has expired even if the wall clock is set back before the reply.
func TestSuspensionDuringRequestExpiresLock(t *testing.T) {
	const ttl = time.Hour
	for name, acquire := range map[string]func(lk *Locker) (*Lock, error){
		"Acquire":    func(lk *Locker) (*Lock, error) { return lk.Acquire(t.Context(), "a", ttl) },
		"TryAcquire": func(lk *Locker) (*Lock, error) { return lk.TryAcquire(t.Context(), "a", ttl) },
		"Resume":     func(lk *Locker) (*Lock, error) { return lk.Resume(t.Context(), "a", "token", ttl) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel() // each case waits for a periodic clock check
			server := miniredis.RunT(t)
			if name == "Resume" {
				require.NoError(t, server.Set("lock:a", "token"))
			}
			client := redis.NewClient(&redis.Options{Addr: server.Addr()})
			t.Cleanup(func() { client.Close() })
			lk, machine := suspendable(New(client))
			reply := &fakeredis.FaultHook{}
			reply.Next("*", 1, func() {
				machine.Suspend(ttl)
				assert.Eventually(t, func() bool { return lk.clocks.Jumps() > 0 }, 4*time.Second, 10*time.Millisecond)
				machine.Suspend(-ttl)
			}, true)
			client.AddHook(reply)
			lock, err := acquire(lk)
			require.NoError(t, err)
			require.ErrorIs(t, lock.Err(), ErrLost)
		})
	}
}

// By the monotonic clock, the lease has an hour left, so half an hour looks shorter.
func TestFailedExtendAfterSuspensionProlongsNoLease(t *testing.T) {
	server := miniredis.RunT(t)
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	t.Cleanup(func() { client.Close() })
	lk, machine := suspendable(New(client, WithLogger(nil)))
	lock, err := lk.TryAcquire(t.Context(), "a", time.Hour)
	require.NoError(t, err)
	defer lock.Detach()

	machine.Suspend(50 * time.Minute)
	server.SetError("NOPERM no scripts")
	require.ErrorContains(t, lock.Extend(t.Context(), 30*time.Minute), "NOPERM")
	require.NoError(t, lock.Err(), "the lock keeps the rest of its lease")
	machine.Suspend(10 * time.Minute)
	require.ErrorIs(t, lock.Err(), ErrLost)
}

// suspendable gives lk, which must hold no locks, a clock that the test
// controls.
func suspendable(lk *Locker) (*Locker, *clocktest.Clock) {
	machine := new(clocktest.Clock)
	lk.clocks.Now = machine.Now
	return lk, machine
}

// offlineLock returns a one-hour lock without contacting Redis.
func offlineLock(t *testing.T, lk *Locker) *Lock {
	a, err := lk.newAcquisition(t.Context(), opAcquire, "a", time.Hour, acquireOptions{})
	require.NoError(t, err)
	lock := lk.newLock(a, waitq.Grant{Fence: 1, Anchor: time.Now()})
	t.Cleanup(func() { lock.term.End(ErrReleased) })
	return lock
}

func awaitDone(lock *Lock, within time.Duration) bool {
	timer := time.NewTimer(within)
	defer timer.Stop()
	select {
	case <-lock.Done():
		return true
	case <-timer.C:
		return false
	}
}

// After a suspension many locks are lost at once. Their contexts must end even
// though the logger is blocked, and no log line may be lost. The test uses real
// time because synctest has no monotonic clock.
func TestBlockedLoggerDoesNotDelayContexts(t *testing.T) {
	const locks = 1000
	log, written := &fakeredis.Log{}, make(chan struct{})
	lk, machine := suspendable(New(fakeredis.OfflineCluster(t, fakeredis.NeverDial(t)), WithLogger(log.Logger(func(slog.Record) { <-written }))))
	var contexts []context.Context
	for range locks {
		lock := offlineLock(t, lk)
		ctx, cancel := lock.Context(t.Context())
		defer cancel()
		contexts = append(contexts, ctx)
	}
	machine.Suspend(time.Hour)
	timer := time.NewTimer(10 * time.Second)
	defer timer.Stop()
	for i, ctx := range contexts {
		select {
		case <-ctx.Done():
			require.ErrorIs(t, context.Cause(ctx), ErrLost)
		case <-timer.C:
			close(written)
			require.FailNow(t, "contexts wait for the logger", "%d have ended", i)
		}
	}
	require.Zero(t, log.Count())
	close(written)
	require.Eventually(t, func() bool { return log.Count() == locks }, 10*time.Second, time.Millisecond, "no line is lost")
	require.Eventually(t, func() bool { return lk.log.Drained() == nil }, 10*time.Second, time.Millisecond)
}

// While the observer is blocked, excess renewal events are dropped with a
// warning, but a lock's final event is kept.
func TestEventBacklogIsBounded(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		unblock := make(chan struct{})
		var kinds []EventKind
		lk := r.locker(WithObserver(func(_ context.Context, e Event) {
			if e.Kind == EventRenewed {
				<-unblock
			}
			kinds = append(kinds, e.Kind)
		}))
		lock, err := lk.TryAcquire(t.Context(), "a", time.Second)
		require.NoError(t, err)
		const many = 2 * maxEventBacklog
		for range many {
			lock.observed.renewed(time.Second, nil)
		}
		time.Sleep(time.Minute)
		close(unblock)
		synctest.Wait()
		require.Equal(t, EventLost, kinds[len(kinds)-1])
		require.InDelta(t, maxEventBacklog, len(kinds), 3)
		require.Len(t, r.Logged(fmt.Sprintf("events are missing here, since the observer is too slow events=%d", many-len(kinds)+2)), 1)
		require.Equal(t, []EventKind{EventAcquired, EventLost}, slices.DeleteFunc(kinds, func(k EventKind) bool { return k == EventRenewed }))
	})
}

func TestFinalEventsAreNeverDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const locks = 50_000
		unblock, lost := make(chan struct{}), 0
		o := newObserver([]func(context.Context, Event){func(_ context.Context, e Event) {
			if e.Kind == EventLost {
				<-unblock
				lost++
			}
		}}, dispatch.NewLogger(slog.New(slog.DiscardHandler)))
		for range locks {
			lock := o.observe(t.Context(), "a", "lock:a")
			lock.acquired(t.Context())
			lock.ended(EventLost, ErrLost)
		}
		close(unblock)
		synctest.Wait()
		require.Equal(t, locks, lost)
	})
}
