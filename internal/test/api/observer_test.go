package api

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

// eventRecorder records the events of an observer.
type eventRecorder struct {
	mu       sync.Mutex
	events   []redislock.Event
	contexts []context.Context
	before   func(ctx context.Context, e redislock.Event) // optional; runs before an event is recorded
}

func (w *eventRecorder) option() redislock.Option {
	return redislock.WithObserver(func(ctx context.Context, e redislock.Event) {
		if w.before != nil {
			w.before(ctx, e)
		}
		w.mu.Lock()
		defer w.mu.Unlock()
		w.events, w.contexts = append(w.events, e), append(w.contexts, ctx)
	})
}

// all waits until the bubble is idle and returns the events so far.
func (w *eventRecorder) all() []redislock.Event {
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]redislock.Event(nil), w.events...)
}

func (w *eventRecorder) kinds() (kinds []redislock.EventKind) {
	for _, e := range w.all() {
		kinds = append(kinds, e.Kind)
	}
	return kinds
}

// held returns the number of acquisitions without a final event.
func (w *eventRecorder) held() (n int) {
	for _, e := range w.all() {
		switch e.Kind {
		case redislock.EventAcquired:
			n++
		case redislock.EventReleased, redislock.EventNotHeld, redislock.EventLost, redislock.EventRevoked:
			n--
		}
	}
	return n
}

func TestLockHasOneFinalEvent(t *testing.T) {
	type end struct {
		run  func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock)
		kind redislock.EventKind
		err  error
		text string
	}
	release := func(want error) func(*testing.T, *fakeRedis, *redislock.Locker, *redislock.Lock) {
		return func(t *testing.T, _ *fakeRedis, _ *redislock.Locker, lock *redislock.Lock) {
			require.ErrorIs(t, lock.Release(t.Context()), want)
		}
	}
	for name, c := range map[string]end{
		"released": {kind: redislock.EventReleased, run: release(nil)},
		"released twice": {kind: redislock.EventReleased, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			require.NoError(t, lock.Release(t.Context()))
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrReleased)
		}},
		"released concurrently": {kind: redislock.EventReleased, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			var wg sync.WaitGroup
			for range 10 {
				wg.Go(func() { _ = lock.Release(t.Context()) })
			}
			wg.Wait()
		}},
		"reply lost": {kind: redislock.EventReleased, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.Net.Fail(opRelease, memnet.CutReply, 1)
			require.NoError(t, lock.Release(t.Context()))
		}},
		"in the background": {kind: redislock.EventReleased, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			arrive := r.Net.Delay(opRelease)
			ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.ErrorIs(t, lock.Release(ctx), context.DeadlineExceeded)
			arrive()
		}},
		"not held in the background": {kind: redislock.EventNotHeld, err: redislock.ErrNotHeld, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			arrive := r.Net.Delay(opRelease)
			ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.ErrorIs(t, lock.Release(ctx), context.DeadlineExceeded)
			r.TakeOver("lock:a")
			arrive()
		}},
		"release failed": {kind: redislock.EventReleased, text: `redislock: release "lock:a": `, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.Net.Fail(opRelease, memnet.CutReply, 3)
			require.Error(t, lock.Release(t.Context()))
			require.NoError(t, lock.Release(t.Context()))
		}},
		"release not sent": {kind: redislock.EventReleased, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.Net.Down()
			require.Error(t, lock.Release(t.Context()))
			r.Net.Up()
			require.NoError(t, lock.Err())
			require.NoError(t, lock.Release(t.Context()))
		}},
		"release failed, then expired": {kind: redislock.EventLost, err: redislock.ErrLost, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.Net.Down()
			require.Error(t, lock.Release(t.Context()))
			time.Sleep(time.Hour)
			r.Net.Up()
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}},
		"nothing to release": {kind: redislock.EventNotHeld, err: redislock.ErrNotHeld, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.TakeOver("lock:a")
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}},
		"expired": {kind: redislock.EventLost, err: redislock.ErrLost, text: "its lease ended", run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			fakeredis.AwaitClosed(t, lock.Done())
		}},
		"lost, then not held": {kind: redislock.EventLost, err: redislock.ErrLost, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			time.Sleep(time.Hour)
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}},
		"lost, then released": {kind: redislock.EventLost, err: redislock.ErrLost, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			fakeredis.AwaitClosed(t, lock.Done())
			require.NoError(t, lock.Release(t.Context()))
		}},
		"found lost by Extend": {kind: redislock.EventLost, err: redislock.ErrLost, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.TakeOver("lock:a")
			require.ErrorIs(t, lock.Extend(t.Context(), time.Minute), redislock.ErrNotHeld)
		}},
		"expired during release": {kind: redislock.EventReleased, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			time.Sleep(59 * time.Second)
			arrive := r.Net.DelayReply(opRelease)
			time.AfterFunc(time.Second, arrive)
			require.NoError(t, lock.Release(t.Context()))
		}},
		"detached": {kind: redislock.EventReleased, err: redislock.ErrDetached, run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			require.NotEmpty(t, lock.Detach())
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrDetached)
		}},
		"revoked, found by Extend": {kind: redislock.EventRevoked, err: redislock.ErrLost, text: "revoked", run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.revoke("a")
			require.ErrorIs(t, lock.Extend(t.Context(), time.Minute), redislock.ErrNotHeld)
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}},
		"revoked, found by Release": {kind: redislock.EventRevoked, err: redislock.ErrLost, text: "revoked", run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.revoke("a")
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}},
		"revoked, found by Release while a context is used": {kind: redislock.EventRevoked, err: redislock.ErrLost, text: "revoked", run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			_, cancel := lock.Context(t.Context())
			defer cancel()
			r.revoke("a")
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}},
		"revoked, found in the background": {kind: redislock.EventRevoked, err: redislock.ErrLost, text: "revoked", run: func(t *testing.T, r *fakeRedis, lk *redislock.Locker, lock *redislock.Lock) {
			r.revoke("a")
			arrive := r.Net.Delay(opRelease)
			ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
			defer cancel()
			require.ErrorIs(t, lock.Release(ctx), context.DeadlineExceeded)
			arrive()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				w := &eventRecorder{}
				lk := r.locker(w.option())
				lock, err := lk.TryAcquire(t.Context(), "a", time.Minute)
				require.NoError(t, err)
				acquired := time.Now()
				c.run(t, r, lk, lock)
				took := time.Since(acquired)
				time.Sleep(time.Hour)
				got := w.all()
				require.Len(t, got, 2, "%+v", got)
				id := got[0].ID
				require.NotZero(t, id)
				require.Equal(t, redislock.Event{
					Kind: redislock.EventAcquired, Name: "a", Key: "lock:a", Token: lock.Token()[:8], Fence: lock.Fence(), ID: id,
					Via: redislock.ViaFree, Questions: 1, Asked: []time.Time{acquired},
				}, got[0])
				end := got[1]
				require.Equal(t, c.kind, end.Kind)
				require.LessOrEqual(t, end.Held, took)
				if c.err == nil && c.text == "" {
					require.NoError(t, end.Err)
				}
				if c.err != nil {
					require.ErrorIs(t, end.Err, c.err)
				}
				if c.text != "" {
					require.ErrorContains(t, end.Err, c.text)
				}
				end.Held, end.Err, end.Releasing = 0, nil, time.Time{}
				require.Equal(t, redislock.Event{Kind: c.kind, Name: "a", Key: "lock:a", Token: lock.Token()[:8], Fence: lock.Fence(), ID: id}, end)
				fakeredis.RequireNoGoroutines(t)
			})
		})
	}
}

func TestWithLockHasOneFinalEvent(t *testing.T) {
	for name, c := range map[string]struct {
		fn   func(t *testing.T, r *fakeRedis, lock *redislock.Lock) error
		want []redislock.EventKind
	}{
		"returned":       {func(*testing.T, *fakeRedis, *redislock.Lock) error { return nil }, []redislock.EventKind{redislock.EventReleased}},
		"panicked":       {func(*testing.T, *fakeRedis, *redislock.Lock) error { panic("no") }, []redislock.EventKind{redislock.EventReleased}},
		"released by fn": {func(t *testing.T, _ *fakeRedis, lock *redislock.Lock) error { return lock.Release(t.Context()) }, []redislock.EventKind{redislock.EventReleased}},
		"detached by fn": {func(_ *testing.T, _ *fakeRedis, lock *redislock.Lock) error { lock.Detach(); return nil }, []redislock.EventKind{redislock.EventReleased}},
		"taken":          {func(_ *testing.T, r *fakeRedis, _ *redislock.Lock) error { r.TakeOver("lock:a"); return nil }, []redislock.EventKind{redislock.EventNotHeld}},
		"lost": {func(t *testing.T, r *fakeRedis, lock *redislock.Lock) error {
			r.TakeOver("lock:a")
			fakeredis.AwaitClosed(t, lock.Done())
			return nil
		}, []redislock.EventKind{redislock.EventLost}},
		"no reply": {func(_ *testing.T, r *fakeRedis, _ *redislock.Lock) error {
			r.Net.Stall()
			time.AfterFunc(10*time.Second, r.Net.Unstall)
			return nil
		}, []redislock.EventKind{redislock.EventReleased}},
		"not sent": {func(_ *testing.T, r *fakeRedis, _ *redislock.Lock) error {
			r.Net.Down()
			time.AfterFunc(10*time.Second, r.Net.Up)
			return nil
		}, []redislock.EventKind{redislock.EventReleased, redislock.EventUndone}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				w := &eventRecorder{}
				func() {
					defer func() { _ = recover() }()
					_ = r.locker(w.option()).WithLock(t.Context(), "a", time.Minute, func(_ context.Context, lock *redislock.Lock) error {
						require.Equal(t, []redislock.EventKind{redislock.EventAcquired}, w.kinds(), "before fn")
						return c.fn(t, r, lock)
					})
				}()
				time.Sleep(time.Hour)
				require.Equal(t, append([]redislock.EventKind{redislock.EventAcquired}, c.want...), w.kinds())
			})
		})
	}
}

func TestSiblingHandleEndsWithEventReleased(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{}
		lk := r.locker(w.option())
		lock, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		second, err := lk.Resume(t.Context(), "a", lock.Token(), time.Minute)
		require.NoError(t, err)
		require.NoError(t, lock.Release(t.Context()))
		require.ErrorIs(t, second.Release(t.Context()), redislock.ErrNotHeld)
		time.Sleep(time.Hour)
		got := w.all()
		require.Len(t, got, 4)
		require.Equal(t, redislock.ViaResume, got[1].Via)
		require.Equal(t, lock.Token()[:8], got[1].Token)
		require.NotEqual(t, got[0].ID, got[1].ID)
		for _, end := range got[2:] {
			require.Equal(t, redislock.EventReleased, end.Kind)
		}
		require.ErrorContains(t, errors.Join(got[2].Err, got[3].Err), "another handle")
		require.Empty(t, r.Logged(""))
	})
}

func TestEventVia(t *testing.T) {
	for name, c := range map[string]struct {
		release     func(t *testing.T, r *fakeRedis, holder *redislock.Lock)
		sameLocker  bool
		via         redislock.Via
		least, most int // bounds for Event.Questions
	}{
		"local": {func(t *testing.T, _ *fakeRedis, holder *redislock.Lock) {
			require.NoError(t, holder.Release(t.Context()))
		}, true, redislock.ViaLocal, 1, 20},
		"push": {func(t *testing.T, _ *fakeRedis, holder *redislock.Lock) {
			require.NoError(t, holder.Release(t.Context()))
		}, false, redislock.ViaPush, 1, 20},
		"poll": {func(_ *testing.T, r *fakeRedis, _ *redislock.Lock) { r.Del("lock:a") }, false, redislock.ViaPoll, 2, 20},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				w := &eventRecorder{}
				lk := r.lockerOn(r.Connect(), w.option())
				holders := r.locker()
				if c.sameLocker {
					holders = lk
				}
				holder, err := holders.TryAcquire(t.Context(), "a", time.Hour)
				require.NoError(t, err)
				waiter := waitFor(t.Context(), lk, "a", time.Minute)
				time.Sleep(10 * time.Second)
				c.release(t, r, holder)
				got := <-waiter
				require.NoError(t, got.err)
				for _, e := range w.all() {
					if e.Token == got.lock.Token()[:8] {
						require.Equal(t, redislock.EventAcquired, e.Kind)
						require.Equal(t, c.via, e.Via)
						require.GreaterOrEqual(t, e.Waited, 10*time.Second)
						require.LessOrEqual(t, e.Waited, 20*time.Second)
						require.GreaterOrEqual(t, e.Questions, c.least)
						require.LessOrEqual(t, e.Questions, c.most)
						return
					}
				}
				require.Fail(t, "no event for the waiter")
			})
		})
	}
}

// The attempt that waits for replicas must not turn a push into a poll.
func TestEventViaPushWithReplicas(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.AckWait = true
		w := &eventRecorder{}
		lk := r.lockerOn(r.Connect(), w.option(), redislock.WithReplicas(1, time.Second))
		holder := r.acquire("a", time.Hour)
		waiter := waitFor(t.Context(), lk, "a", time.Minute)
		time.Sleep(10 * time.Second)
		require.NoError(t, holder.Release(t.Context()))
		require.NoError(t, (<-waiter).err)
		require.Equal(t, redislock.ViaPush, w.all()[0].Via)
	})
}

func TestEventRefused(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{}
		lk := r.locker(w.option())
		r.TakeOver("lock:a")
		ctx, cancel := sibling.WithTimeout(t.Context(), time.Second)
		defer cancel()
		calls := map[error]func() error{
			redislock.ErrNotAcquired: func() error { _, err := lk.TryAcquire(t.Context(), "a", time.Minute); return err },
			context.DeadlineExceeded: func() error { _, err := lk.Acquire(ctx, "a", time.Minute); return err },
			redislock.ErrInvalidTTL:  func() error { _, err := lk.Acquire(t.Context(), "a", 0); return err },
			redislock.ErrInvalidName: func() error { return lk.WithLock(t.Context(), "", time.Minute, doNothing) },
			redislock.ErrNotHeld:     func() error { _, err := lk.Resume(t.Context(), "a", "0123456789", time.Minute); return err },
		}
		for want, call := range calls {
			before, began := len(w.all()), time.Now()
			err := call()
			require.ErrorIs(t, err, want)
			got := w.all()[before:]
			require.Len(t, got, 1)
			require.Equal(t, redislock.EventRefused, got[0].Kind)
			require.Same(t, err, got[0].Err)
			require.Equal(t, time.Since(began), got[0].Waited)
			if errors.Is(want, redislock.ErrNotHeld) {
				require.Equal(t, "01234567", got[0].Token)
			}
		}
		require.Zero(t, w.held())
	})
}

type valueKey struct{}

// The events of a call get its context. Background events get the values of the
// acquiring call's context.
func TestObserverContext(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{}
		lk := r.locker(w.option())
		ctx, cancel := sibling.WithCancel(context.WithValue(t.Context(), valueKey{}, "acquire"))
		lock, err := lk.Acquire(ctx, "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, lock.Extend(context.WithValue(t.Context(), valueKey{}, "extend"), time.Minute))
		require.NoError(t, lock.Release(context.WithValue(t.Context(), valueKey{}, "release")))
		_, err = lk.Acquire(ctx, "b", time.Minute)
		require.NoError(t, err)
		cancel()
		time.Sleep(time.Hour)
		require.Equal(t, []redislock.EventKind{redislock.EventAcquired, redislock.EventExtended, redislock.EventReleased, redislock.EventAcquired, redislock.EventLost}, w.kinds())
		require.Equal(t, fakeredis.Validity(time.Minute), w.events[1].Left)
		for i, want := range []string{"acquire", "extend", "release", "acquire", "acquire"} {
			require.Equal(t, want, w.contexts[i].Value(valueKey{}))
		}
		require.ErrorIs(t, w.contexts[3].Err(), context.Canceled)
		require.NoError(t, w.contexts[4].Err())
	})
}

func TestRenewalEvents(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{}
		lk := r.locker(w.option())
		lock, err := lk.TryAcquire(t.Context(), "a", 30*time.Second, redislock.WithWatchdog())
		require.NoError(t, err)
		r.FailOnce(opExtend, loadingReply)
		time.Sleep(25 * time.Second)
		require.NoError(t, lock.Release(t.Context()))
		require.Equal(t, []redislock.EventKind{redislock.EventAcquired, redislock.EventRenewalFailed, redislock.EventRenewed, redislock.EventRenewed, redislock.EventReleased}, w.kinds())
		failed, renewed := w.events[1], w.events[2]
		require.ErrorContains(t, failed.Err, `redislock: extend "lock:a": `)
		require.InDelta(t, 20*time.Second, failed.Left, float64(time.Second))
		require.NoError(t, renewed.Err)
		require.InDelta(t, 30*time.Second, renewed.Left, float64(time.Second))
		require.Equal(t, lock.Token()[:8], renewed.Token)
	})
}

func TestEventUndone(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{}
		lk := r.locker(w.option(), redislock.WithPrefix("p:"))
		arrive := r.Net.DelayReply(opAcquire)
		ctx, cancel := sibling.WithTimeout(context.WithValue(t.Context(), valueKey{}, "acquire"), time.Second)
		defer cancel()
		_, err := lk.Acquire(ctx, "a", time.Minute)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(time.Minute)
		arrive()
		require.ElementsMatch(t, []redislock.EventKind{redislock.EventRefused, redislock.EventUndone}, w.kinds()) // in either order
		i := slices.Index(w.kinds(), redislock.EventUndone)
		require.Equal(t, redislock.Event{Kind: redislock.EventUndone, Name: "a", Key: "p:a", Token: w.events[1-i].Token}, w.events[i])
		require.Equal(t, "acquire", w.contexts[i].Value(valueKey{}))
		require.NoError(t, w.contexts[i].Err())
	})
}

func TestEventTimestamps(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{}
		lk := r.lockerOn(r.Connect(), w.option(), redislock.WithPollInterval(10*time.Millisecond))
		r.acquire("a", 5*time.Second)
		began := time.Now()
		lock, err := lk.Acquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		acquired := w.all()[0]
		require.Greater(t, acquired.Questions, maxAttemptTimes)
		require.Len(t, acquired.Asked, maxAttemptTimes)
		require.Equal(t, began, acquired.Asked[0])
		require.True(t, slices.IsSortedFunc(acquired.Asked, time.Time.Compare))

		time.Sleep(time.Second)
		time.AfterFunc(time.Second, r.Net.DelayReply(opRelease))
		began = time.Now()
		require.NoError(t, lock.Release(t.Context()))
		require.Equal(t, began, w.all()[1].Releasing)
		require.Equal(t, began.Add(time.Second), time.Now())

		lock, err = lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		lock.Detach()
		require.Zero(t, w.all()[3].Releasing, "Detach is not a release")
	})
}

func TestQuorumEvents(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		w := &eventRecorder{}
		lk := q.locker(w.option())
		q.nodes[2].Net.Down()
		holder := q.acquire("a", time.Minute)
		_, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		waiter := waitFor(t.Context(), lk, "a", 3*time.Second, redislock.WithWatchdog())
		time.Sleep(5 * time.Second)
		require.NoError(t, holder.Release(t.Context()))
		got := <-waiter
		require.NoError(t, got.err)
		time.Sleep(1500 * time.Millisecond)
		require.NoError(t, got.lock.Release(t.Context()))
		require.Equal(t, []redislock.EventKind{redislock.EventRefused, redislock.EventAcquired, redislock.EventRenewed, redislock.EventReleased}, w.kinds())
		require.Equal(t, redislock.ViaPush, w.events[1].Via)
		require.Greater(t, w.events[1].Questions, 5)

		lock := q.nodes[0].acquireWith(lk, "b", time.Minute)
		_, err = q.Revoke(t.Context(), "b")
		require.NoError(t, err)
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		require.Equal(t, []redislock.EventKind{redislock.EventAcquired, redislock.EventRevoked}, w.kinds()[4:])
	})
}

func TestEventPolling(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.refuseSubscriptions()
		w := &eventRecorder{}
		lk := r.lockerOn(r.Connect(), w.option())
		r.acquire("a", time.Hour)
		for range 2 {
			ctx, cancel := sibling.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			_, err := lk.Acquire(ctx, "a", time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
		}
		require.Equal(t, []redislock.EventKind{redislock.EventPolling, redislock.EventRefused, redislock.EventRefused}, w.kinds())
		require.ErrorContains(t, w.events[0].Err, "NOPERM")
		require.Len(t, r.Logged("waiting by polling"), 1)
	})
}

func TestObserverPanicIsContained(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{}
		lk := r.locker(redislock.WithObserver(func(context.Context, redislock.Event) { panic("boom") }), w.option())
		lock, err := lk.TryAcquire(t.Context(), "a", time.Second)
		require.NoError(t, err)
		require.NoError(t, lock.Extend(t.Context(), time.Minute))
		require.NoError(t, lock.Release(t.Context()))
		_, err = lk.TryAcquire(t.Context(), "a", time.Second)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.Equal(t, []redislock.EventKind{redislock.EventAcquired, redislock.EventExtended, redislock.EventReleased, redislock.EventAcquired, redislock.EventLost}, w.kinds(), "other observers must still run")
		require.Len(t, r.Logged("ERROR redislock: the observer panicked error=boom"), 5)
		fakeredis.RequireNoGoroutines(t)
	})
}

// A failed assertion in an observer exits the goroutine that would have
// received the lock.
func TestObserverGoexitReleasesLock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{before: func(context.Context, redislock.Event) { runtime.Goexit() }}
		lk := r.locker(w.option())
		for range 3 {
			done := make(chan struct{})
			go func() {
				defer close(done)
				_, _ = lk.Acquire(t.Context(), "a", time.Minute, redislock.WithWatchdog())
				t.Error("Acquire must not return")
			}()
			<-done
			synctest.Wait()
			require.False(t, r.Exists("lock:a"))
		}
		fakeredis.RequireNoGoroutines(t)
	})
}

func TestBlockedObserverDelaysOnlyItsCall(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		unblock := make(chan struct{})
		w := &eventRecorder{}
		w.before = func(_ context.Context, e redislock.Event) {
			if e.Name == "a" || e.Kind == redislock.EventLost {
				<-unblock
			}
		}
		lk := r.locker(w.option())
		first := waitFor(t.Context(), lk, "a", time.Second, redislock.WithWatchdog())
		_, err := lk.TryAcquire(t.Context(), "lost", time.Second)
		require.NoError(t, err)
		for range 100 {
			time.Sleep(time.Second)
			require.True(t, r.Exists("lock:a"), "renewal must continue")
			lock, err := lk.TryAcquire(t.Context(), "b", time.Second)
			require.NoError(t, err)
			require.NoError(t, lock.Release(t.Context()))
		}
		require.Empty(t, first)
		close(unblock)
		got := <-first
		require.NoError(t, got.lock.Release(t.Context()))
		require.Zero(t, w.held())
		fakeredis.RequireNoGoroutines(t)
	})
}

func TestBlockedObserverDoesNotDelayHandoff(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		unblock := make(chan struct{})
		w := &eventRecorder{before: func(_ context.Context, e redislock.Event) {
			if e.Kind == redislock.EventReleased {
				<-unblock
			}
		}}
		lk := r.locker(w.option())
		holder, err := lk.TryAcquire(t.Context(), "a", time.Hour)
		require.NoError(t, err)
		waiter := waitFor(t.Context(), lk, "a", time.Hour)
		time.Sleep(time.Minute)
		released := make(chan error, 1)
		go func() { released <- holder.Release(t.Context()) }()
		synctest.Wait()
		require.NoError(t, (<-waiter).err)
		require.Empty(t, released)
		close(unblock)
		require.NoError(t, <-released)
	})
}

// A releasing call delivers the final event ahead of the queue, so the lock's
// queued events must be dropped.
func TestNoEventFollowsFinalEvent(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		unblock := make(chan struct{})
		w := &eventRecorder{before: func(_ context.Context, e redislock.Event) {
			if e.Name == "first" && e.Kind == redislock.EventLost {
				<-unblock
			}
		}}
		lk := r.locker(w.option())
		_, err := lk.TryAcquire(t.Context(), "first", time.Second)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		renewed, err := lk.TryAcquire(t.Context(), "renewed", time.Second, redislock.WithWatchdog())
		require.NoError(t, err)
		lost, err := lk.TryAcquire(t.Context(), "lost", time.Second)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.NoError(t, renewed.Release(t.Context()))
		require.ErrorIs(t, lost.Release(t.Context()), redislock.ErrNotHeld)
		close(unblock)
		require.Equal(t, []redislock.EventKind{redislock.EventAcquired, redislock.EventAcquired, redislock.EventAcquired, redislock.EventReleased, redislock.EventLost, redislock.EventLost}, w.kinds())
	})
}

func TestObserverMayUseTheLocker(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		var lk *redislock.Locker
		w := &eventRecorder{before: func(ctx context.Context, e redislock.Event) {
			if e.Name != "inner" {
				require.NoError(t, lk.WithLock(ctx, "inner", time.Minute, doNothing))
			}
		}}
		lk = r.locker(w.option())
		_, err := lk.TryAcquire(t.Context(), "a", time.Second)
		require.NoError(t, err)
		require.NoError(t, lk.WithLock(t.Context(), "b", time.Second, doNothing))
		time.Sleep(time.Minute)
		require.Zero(t, w.held())
		require.Len(t, w.kinds(), 4+4*2)
	})
}

// Acquisitions and final events balance under any interleaving.
func TestObserverCountsHeldLocks(t *testing.T) {
	t.Parallel()
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		w := &eventRecorder{}
		lk := r.locker(w.option())
		ends := []func(ctx context.Context, lock *redislock.Lock){
			func(ctx context.Context, lock *redislock.Lock) { _ = lock.Release(ctx) },
			func(_ context.Context, lock *redislock.Lock) { lock.Detach() },
			func(ctx context.Context, lock *redislock.Lock) { _ = lock.Extend(ctx, 20*time.Millisecond) },
			func(_ context.Context, lock *redislock.Lock) { r.Del(lock.Key()) },
			func(_ context.Context, lock *redislock.Lock) { _ = lock.Err() },
			func(context.Context, *redislock.Lock) {
				r.Net.Fail(opRelease, []memnet.Kind{memnet.LoseReply, memnet.CutReply, memnet.CutRequest}[rand.N(3)], 1)
			},
			func(ctx context.Context, lock *redislock.Lock) {
				_, _ = lk.Resume(ctx, lock.Name(), lock.Token(), 20*time.Millisecond)
			},
		}
		var wg sync.WaitGroup
		for name := range 8 {
			wg.Go(func() {
				for range 20 {
					ctx, cancel := sibling.WithTimeout(t.Context(), time.Millisecond+rand.N(100*time.Millisecond))
					if lock, err := lk.Acquire(ctx, fmt.Sprint(name%4), 20*time.Millisecond, redislock.WithWatchdog(), redislock.WithMaxHold(50*time.Millisecond)); err == nil {
						var both sync.WaitGroup
						for range 2 {
							end := ends[rand.N(len(ends))]
							both.Go(func() { time.Sleep(rand.N(10 * time.Millisecond)); end(ctx, lock) })
						}
						both.Wait()
					}
					cancel()
				}
			})
		}
		wg.Wait()
		time.Sleep(time.Hour)
		require.Zero(t, w.held())
		open := make(map[string]int) // by token
		for _, e := range w.all() {
			switch e.Kind {
			case redislock.EventRefused, redislock.EventUndone:
				continue
			case redislock.EventAcquired:
				open[e.Token]++
			case redislock.EventReleased, redislock.EventNotHeld, redislock.EventLost:
				open[e.Token]--
			default:
				require.Positive(t, open[e.Token], "%+v", e)
			}
			require.GreaterOrEqual(t, open[e.Token], 0, "%+v", e)
		}
	})
}
