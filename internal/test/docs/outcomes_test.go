package docs

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// docs/usage.md quotes the bodies of outcomeOf and sendInvoice.

func outcomeOf(err error) string {
	switch {
	case err == nil:
		return "done"
	case errors.Is(err, redislock.ErrNotRun):
		return "not started"
	case errors.Is(err, redislock.ErrLost), errors.Is(err, redislock.ErrNotHeld):
		return "may have run twice"
	case errors.Is(err, redislock.ErrNotReleased):
		return "done, but not released"
	default:
		return "failed"
	}
}

func sendInvoice(ctx context.Context, locker *redislock.Locker, send func(context.Context) error) (outcome string, err error) {
	var started bool
	var workErr error
	lockErr := locker.WithLock(ctx, "invoice:7", 30*time.Second,
		func(ctx context.Context, _ *redislock.Lock) error {
			started = true
			workErr = send(ctx)
			return nil // so that lockErr is about this lock alone
		})
	switch {
	case !started:
		return "not started", lockErr
	case errors.Is(lockErr, redislock.ErrLost), errors.Is(lockErr, redislock.ErrNotHeld):
		return "may have run twice", errors.Join(lockErr, workErr)
	case workErr != nil:
		return "failed", workErr
	case lockErr != nil:
		return "done, but not released", lockErr
	default:
		return "done", nil
	}
}

// An invoiceScene is what a case of TestOutcomesOfWithLock can act on.
type invoiceScene struct {
	*redislocktest.Redis
	t      *testing.T
	cancel context.CancelFunc // of the caller's context
}

func setUpScene(t *testing.T, r *redislocktest.Redis, before func(invoiceScene)) (context.Context, invoiceScene) {
	ctx, cancel := context.WithCancel(t.Context())
	scene := invoiceScene{r, t, cancel}
	if before != nil {
		before(scene)
	}
	return ctx, scene
}

// deleteKey removes the lock without telling its holder.
func (s invoiceScene) deleteKey() {
	require.EqualValues(s.t, 1, s.Client().Del(s.t.Context(), "lock:invoice:7").Val())
}

// nested calls during under a second lock, and returns the error of that lock.
func (s invoiceScene) nested(ctx context.Context, during func()) error {
	return s.Locker().WithLock(ctx, "ledger", time.Minute, func(context.Context, *redislock.Lock) error {
		during()
		return nil
	}, redislock.WithWait(time.Second))
}

func TestOutcomesOfWithLock(t *testing.T) {
	bounced := errors.New("the mail bounced")
	for name, c := range map[string]struct {
		before  func(invoiceScene)
		work    func(context.Context, invoiceScene) error // nil if it must not be called
		outcome string
		is      []error // the sentinels that the error matches; it matches no other
	}{
		"success": {
			work:    func(context.Context, invoiceScene) error { return nil },
			outcome: "done",
		},
		"canceled as the work ends": {
			work:    func(_ context.Context, s invoiceScene) error { s.cancel(); return nil },
			outcome: "done",
		},
		"name taken": {
			before:  func(s invoiceScene) { s.Hold("invoice:7"); time.AfterFunc(time.Minute, s.cancel) },
			outcome: "not started", is: []error{redislock.ErrNotRun, redislock.ErrNotAcquired},
		},
		"outage at the start": {
			before:  invoiceScene.Down,
			outcome: "not started", is: []error{redislock.ErrNotRun},
		},
		"work fails": {
			work:    func(context.Context, invoiceScene) error { return bounced },
			outcome: "failed", is: []error{bounced},
		},
		"work and release fail": {
			work:    func(_ context.Context, s invoiceScene) error { s.Down(); return bounced },
			outcome: "failed", is: []error{bounced},
		},
		"nested lock taken": {
			before:  func(s invoiceScene) { s.Hold("ledger") },
			work:    func(ctx context.Context, s invoiceScene) error { return s.nested(ctx, nil) },
			outcome: "failed", is: []error{redislock.ErrNotRun, redislock.ErrNotAcquired},
		},
		"nested lock lost": {
			work: func(ctx context.Context, s invoiceScene) error {
				return s.nested(ctx, func() { s.Lose("ledger") })
			},
			outcome: "failed", is: []error{redislock.ErrLost, redislock.ErrNotHeld},
		},
		"loss stops the work": {
			work: func(ctx context.Context, s invoiceScene) error {
				s.deleteKey()
				<-ctx.Done()
				return bounced
			},
			outcome: "may have run twice", is: []error{redislock.ErrLost, redislock.ErrNotHeld, bounced},
		},
		"outage outlasts the lease": {
			work:    func(ctx context.Context, s invoiceScene) error { s.Down(); <-ctx.Done(); return nil },
			outcome: "may have run twice", is: []error{redislock.ErrLost},
		},
		"release finds the loss": {
			work:    func(_ context.Context, s invoiceScene) error { s.deleteKey(); return nil },
			outcome: "may have run twice", is: []error{redislock.ErrNotHeld},
		},
		"release fails": {
			work:    func(_ context.Context, s invoiceScene) error { s.Down(); return nil },
			outcome: "done, but not released",
		},
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
				ctx, scene := setUpScene(t, r, c.before)
				outcome, err := sendInvoice(ctx, r.Locker(), func(ctx context.Context) error { return c.work(ctx, scene) })
				require.Equal(t, c.outcome, outcome, "%v", err)
				require.Equal(t, outcome == "done", err == nil, "%v", err)

				var matched []error
				for _, target := range []error{redislock.ErrNotRun, redislock.ErrNotAcquired, redislock.ErrLost, redislock.ErrNotHeld, bounced} {
					if errors.Is(err, target) {
						matched = append(matched, target)
					}
				}
				require.ElementsMatch(t, c.is, matched, "%v", err)
			})
			if strings.HasPrefix(name, "nested") { // only the longer form tells those apart
				return
			}
			inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
				ctx, scene := setUpScene(t, r, c.before)
				err := r.Locker().WithLock(ctx, "invoice:7", 30*time.Second,
					func(ctx context.Context, _ *redislock.Lock) error { return c.work(ctx, scene) })
				require.Equal(t, c.outcome, outcomeOf(err), "%v", err)
			})
		})
	}
}

func TestOutcomeAfterSiblingThatDidNotRelease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(redislock.ErrNotReleased)
		err := r.Locker().WithLock(ctx, "invoice:7", time.Minute, func(context.Context, *redislock.Lock) error { return nil })
		require.Equal(t, "not started", outcomeOf(err))
	})
}

func TestUnreleasedLockIsFreedWhenRedisReturns(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		outcome, _ := sendInvoice(t.Context(), r.Locker(), func(context.Context) error { r.Down(); return nil })
		require.Equal(t, "done, but not released", outcome)
		r.Up()
		time.Sleep(5 * time.Second) // well within the lease
		requireFree(t, r, "invoice:7")
	})
}

// Only the context of a function that WithLock calls knows its lock.
func TestNestingUnderLockContextWaits(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		lock, err := r.Locker().Acquire(t.Context(), "report", time.Minute)
		require.NoError(t, err)
		held, cancel := lock.Context(t.Context())
		defer cancel()
		_, err = r.Locker().Acquire(held, "report", time.Minute, redislock.WithWait(time.Second))
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NotErrorIs(t, err, redislock.ErrDeadlock)
	})
}
