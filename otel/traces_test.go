package redislockotel

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

func TestLockSpans(t *testing.T) {
	inBubble(t, func(t *testing.T, r *redislocktest.Redis, tm *telemetry) {
		r.Hold("a")
		time.AfterFunc(10*time.Second, func() { r.Free("a") })
		began := time.Now()
		ctx, caller := tm.start(t.Context(), "caller")
		err := r.Locker().WithLock(ctx, "a", 30*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
			time.Sleep(time.Second)
			_, work := tm.start(ctx, "work")
			defer work.End()
			time.Sleep(14 * time.Second)
			return lock.Extend(ctx, time.Minute)
		})
		require.NoError(t, err)
		caller.End()
		require.Equal(t, `caller
  redislock.acquire acquired push
  redislock.hold released
    redislock.release
  work
`, tm.tree())

		acquire, hold, release := tm.ended("redislock.acquire")[0], tm.ended("redislock.hold")[0], tm.ended("redislock.release")[0]
		require.Equal(t, began, acquire.StartTime)
		require.Equal(t, began.Add(10*time.Second), acquire.EndTime)
		require.Equal(t, acquire.EndTime, hold.StartTime)
		require.Equal(t, began.Add(25*time.Second), hold.EndTime)
		require.Equal(t, hold.EndTime, release.StartTime)
		require.Equal(t, hold.EndTime, release.EndTime)

		require.Contains(t, acquire.Attributes, attribute.String("redislock.name", "a"))
		require.Contains(t, acquire.Attributes, attribute.Int("redislock.questions", len(acquire.Events)))
		require.Equal(t, "asked", acquire.Events[0].Name)
		require.Equal(t, began, acquire.Events[0].Time)

		require.Len(t, hold.Events, 2)
		require.Equal(t, "renewed", hold.Events[0].Name)
		require.WithinDuration(t, began.Add(20*time.Second), hold.Events[0].Time, 5*time.Second)
		require.Equal(t, "extended", hold.Events[1].Name)
		require.InDelta(t, 60, hold.Events[1].Attributes[0].Value.AsFloat64(), 1)
	})
}

// Without a parent span, all spans of a lock still share one trace.
func TestOneTracePerLock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *redislocktest.Redis, tm *telemetry) {
		lock, err := r.Locker().TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		ctx, caller := tm.start(t.Context(), "another")
		require.NoError(t, lock.Release(ctx))
		caller.End()
		require.Equal(t, `redislock.acquire acquired free
  redislock.hold released
    redislock.release
another
`, tm.tree())
		links := tm.ended("redislock.release")[0].Links
		require.Len(t, links, 1)
		require.Equal(t, caller.SpanContext().SpanID(), links[0].SpanContext.SpanID())
	})
}

// Failures have an error status. Ordinary contention does not, or it would
// drown them out.
func TestSpanStatus(t *testing.T) {
	type want struct{ span, class string } // class is empty on success
	for name, c := range map[string]struct {
		do   func(t *testing.T, r *redislocktest.Redis)
		want []want
	}{
		"taken": {func(t *testing.T, r *redislocktest.Redis) {
			r.Hold("a")
			_, err := r.Locker().TryAcquire(t.Context(), "a", time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
		}, []want{{"redislock.acquire", ""}}},
		"taken until the deadline": {func(t *testing.T, r *redislocktest.Redis) {
			r.Hold("a")
			ctx, cancel := context.WithTimeout(t.Context(), time.Second)
			defer cancel()
			_, err := r.Locker().Acquire(ctx, "a", time.Minute)
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}, []want{{"redislock.acquire", ""}}},
		"invalid": {func(t *testing.T, r *redislocktest.Redis) {
			_, err := r.Locker().TryAcquire(t.Context(), "", time.Minute)
			require.ErrorIs(t, err, redislock.ErrInvalidName)
		}, []want{{"redislock.acquire", "invalid"}}},
		"unsupported": {func(t *testing.T, r *redislocktest.Redis) {
			_, err := r.Locker().TryAcquire(t.Context(), "a", time.Minute, redislock.WithShared(), redislock.WithMinHold(time.Second))
			require.ErrorIs(t, err, errors.ErrUnsupported)
		}, []want{{"redislock.acquire", "invalid"}}},
		"canceled": {func(t *testing.T, r *redislocktest.Redis) {
			ctx, cancel := context.WithCancelCause(t.Context())
			cancel(redislock.ErrNotAcquired) // of a sibling in an errgroup
			_, err := r.Locker().TryAcquire(ctx, "a", time.Minute)
			require.ErrorIs(t, err, context.Canceled)
		}, []want{{"redislock.acquire", "canceled"}}},
		"late": {func(t *testing.T, r *redislocktest.Redis) {
			ctx, cancel := context.WithDeadlineCause(t.Context(), time.Now(), context.Canceled)
			defer cancel()
			_, err := r.Locker().TryAcquire(ctx, "a", time.Minute)
			require.ErrorIs(t, err, context.DeadlineExceeded)
		}, []want{{"redislock.acquire", "timeout"}}},
		"no such lock": {func(t *testing.T, r *redislocktest.Redis) {
			_, err := r.Locker().Resume(t.Context(), "a", "token", time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotHeld)
		}, []want{{"redislock.acquire", "not_held"}}},
		"outage": {func(t *testing.T, r *redislocktest.Redis) {
			r.Down()
			_, err := r.Locker().TryAcquire(t.Context(), "a", time.Minute)
			require.Error(t, err)
		}, []want{{"redislock.acquire", "error"}}},
		"detached": {func(t *testing.T, r *redislocktest.Redis) {
			acquire(t, r).Detach()
		}, []want{{"redislock.acquire", ""}, {"redislock.hold", ""}}},
		"lost": {func(t *testing.T, r *redislocktest.Redis) {
			lock := acquire(t, r)
			r.Lose("a")
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}, []want{{"redislock.acquire", ""}, {"redislock.hold", "lost"}}},
		"nothing to release": {func(t *testing.T, r *redislocktest.Redis) {
			lock := acquire(t, r)
			require.NoError(t, r.Client().Del(t.Context(), lock.Key()).Err())
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}, []want{{"redislock.acquire", ""}, {"redislock.release", "not_held"}, {"redislock.hold", "not_held"}}},
		"revoked": {func(t *testing.T, r *redislocktest.Redis) {
			lock := acquire(t, r)
			_, err := redislock.New(r.Client()).Revoke(t.Context(), "a")
			require.NoError(t, err)
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		}, []want{{"redislock.acquire", ""}, {"redislock.release", "revoked"}, {"redislock.hold", "revoked"}}},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *redislocktest.Redis, tm *telemetry) {
				c.do(t, r)
				synctest.Wait()
				var got []want
				for _, s := range tm.spans.GetSpans() {
					class := attributeOf(s, "error.type")
					require.Equal(t, class != "", s.Status.Code == codes.Error)
					require.Equal(t, class != "", s.Status.Description != "")
					got = append(got, want{s.Name, class})
				}
				require.Equal(t, c.want, got)
			})
		})
	}
}

func acquire(t *testing.T, r *redislocktest.Redis) *redislock.Lock {
	t.Helper()
	lock, err := r.Locker().TryAcquire(t.Context(), "a", time.Minute)
	require.NoError(t, err)
	return lock
}

// The hold span shows why a lock was lost.
func TestFailedRenewalsAreEvents(t *testing.T) {
	inBubble(t, func(t *testing.T, r *redislocktest.Redis, tm *telemetry) {
		lock, err := r.Locker().Acquire(t.Context(), "a", 30*time.Second, redislock.WithWatchdog())
		require.NoError(t, err)
		r.Down()
		<-lock.Done()
		synctest.Wait()
		hold := tm.ended("redislock.hold")[0]
		require.NotEmpty(t, hold.Events)
		for _, e := range hold.Events {
			require.Equal(t, "renewal failed", e.Name)
			require.Equal(t, attribute.Key("exception.message"), e.Attributes[1].Key)
		}
		require.InDelta(t, 30*time.Second, hold.EndTime.Sub(hold.StartTime), float64(time.Second))
		require.Equal(t, codes.Error, hold.Status.Code)
	})
}

func TestLongHoldKeepsOnlyLastRenewals(t *testing.T) {
	inBubble(t, func(t *testing.T, r *redislocktest.Redis, tm *telemetry) {
		lock := acquire(t, r)
		for range 200 {
			time.Sleep(time.Second)
			require.NoError(t, lock.Extend(t.Context(), time.Minute))
		}
		require.NoError(t, lock.Release(t.Context()))
		hold := tm.ended("redislock.hold")[0]
		require.Equal(t, "200", attributeOf(hold, renewalsKey))
		require.Len(t, hold.Events, keptRenewals)
		for i, e := range hold.Events {
			require.Equal(t, time.Duration(keptRenewals-1-i)*time.Second, hold.EndTime.Sub(e.Time))
		}
	})
}

// Unsampled locks produce no spans and retain no state.
func TestUnsampledLocksTakeNoMemory(t *testing.T) {
	tm := newTelemetry(sdktrace.WithSampler(sdktrace.NeverSample()))
	c := newConfig([]Option{WithTracerProvider(tm.tracers)})
	traces := newTraces(c)
	traces.observe(t.Context(), redislock.Event{Kind: redislock.EventAcquired, ID: 1})
	require.Empty(t, traces.holds)
	for _, kind := range kinds() {
		traces.observe(t.Context(), redislock.Event{Kind: kind, ID: 1, Err: errors.New("why")})
	}
	require.Empty(t, tm.tree())
}

func TestSpanAttributes(t *testing.T) {
	tm := newTelemetry()
	observe := tm.observer(WithAttributes(attribute.String("shop", "1")))
	observe(t.Context(), redislock.Event{Kind: redislock.EventAcquired, ID: 1, Name: "\xff", Fence: 7})
	observe(t.Context(), redislock.Event{Kind: redislock.EventReleased, ID: 1, Name: "\xff", Releasing: time.Now()})
	spans := tm.spans.GetSpans()
	require.Len(t, spans, 3)
	for _, s := range spans {
		require.Equal(t, "1", attributeOf(s, "shop"))
		require.Equal(t, "\uFFFD", attributeOf(s, nameKey), "invalid UTF-8 cannot be exported")
	}
	require.Equal(t, "7", attributeOf(tm.ended("redislock.hold")[0], fenceKey))
}
