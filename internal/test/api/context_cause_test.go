package api

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/sibling"
)

// A siblingReply is what another goroutine's Redis has said.
type siblingReply string

func (r siblingReply) Error() string { return string(r) }
func (siblingReply) RedisError()     {}

// cancelIn returns a context that ends after d with cause, which may be nil.
func cancelIn(t *testing.T, d time.Duration, cause error) context.Context {
	ctx, cancel := context.WithCancelCause(t.Context())
	time.AfterFunc(d, func() { cancel(cause) })
	return ctx
}

// delayOnAll holds the next request for op on each node for the time d.
func delayOnAll(nodes []*fakeRedis, op string, d time.Duration) {
	for _, r := range nodes {
		time.AfterFunc(d, r.Net.Delay(op))
	}
}

// Each call is canceled while its request is on the way. Apart from the cause,
// its error must read as it does after a plain cancellation.
func TestCauseOfContextDecidesNothing(t *testing.T) {
	t.Parallel()
	names := []string{"a", "b"}
	causes := []error{
		sibling.Err, redis.ErrClosed, errors.Join(sentinels...), siblingReply("WRONGTYPE of a sibling"),
		siblingReply("NOPERM this user has no permissions to run the 'get' command"),
	}
	for name, c := range map[string]struct {
		ops  []string
		call func(ctx context.Context, lk *redislock.Locker) error
	}{
		"WithLock": {[]string{opAcquire, opRelease}, func(ctx context.Context, lk *redislock.Locker) error {
			return lk.WithLock(ctx, "a", time.Hour, doNothing)
		}},
		"TryWithLock": {[]string{opAcquire}, func(ctx context.Context, lk *redislock.Locker) error {
			_, err := lk.TryWithLock(ctx, "a", time.Hour, doNothing)
			return err
		}},
		"WithLocks": {[]string{opAcquire, opRelease}, func(ctx context.Context, lk *redislock.Locker) error {
			return lk.WithLocks(ctx, names, time.Hour, func(context.Context, *redislock.Locks) error { return nil })
		}},
		"Once": {[]string{"tick"}, func(ctx context.Context, lk *redislock.Locker) error {
			_, err := lk.Once(ctx, "a", time.Now(), time.Hour, doNothing)
			return err
		}},
		"List": {[]string{opInspect}, func(ctx context.Context, lk *redislock.Locker) error {
			for _, err := range lk.List(ctx, "a") {
				return err
			}
			return nil
		}},
	} {
		for _, op := range c.ops {
			t.Run(name+"/"+op, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					canceled := func(cause error) error {
						lk := r.locker()
						time.AfterFunc(time.Second, r.Net.Delay(op))
						err := c.call(cancelIn(t, 10*time.Millisecond, cause), lk)
						require.ErrorIs(t, err, context.Canceled, "cause %v", cause)
						require.NoError(t, lk.Drain(t.Context()))
						time.Sleep(time.Second)
						for _, name := range names {
							r.RequireFree(name)
						}
						return err
					}
					require.NoError(t, r.acquire("a", time.Hour).Release(t.Context())) // loads the scripts
					plain := canceled(nil)
					for _, cause := range causes {
						err := canceled(cause)
						require.ErrorIs(t, err, cause)
						require.Equal(t, plain.Error(), strings.ReplaceAll(err.Error(), ": "+cause.Error(), ""))
					}
				})
			})
		}
	}
}

func TestCanceledShortExtendThatArrivesLateGivesNoSecondHolder(t *testing.T) {
	onEachBackend(t, "errgroup", func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
		first, err := newLocker().TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		delayOnAll(nodes, opShorten, 100*time.Millisecond)
		require.ErrorIs(t, first.Extend(cancelIn(t, 10*time.Millisecond, sibling.Err), time.Second), sibling.Err)
		require.NoError(t, first.Extend(t.Context(), time.Minute))
		time.Sleep(2 * time.Second)
		_, err = newLocker().TryAcquire(t.Context(), "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, first.Err())
	})
}

func TestSiblingsLossDoesNotHideOwnLoss(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		ctx := cancelIn(t, time.Millisecond, fmt.Errorf("sibling: %w", redislock.ErrLost))
		var lost error
		err := r.locker().WithLock(ctx, "a", time.Second, func(ctx context.Context, lock *redislock.Lock) error {
			<-lock.Done()
			lost = lock.Err()
			return context.Cause(ctx)
		}, redislock.WithoutWatchdog())
		require.ErrorIs(t, err, lost)
	})
}
