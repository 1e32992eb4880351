package integration_test

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// lossy are the ways to lose one request or its reply.
var lossy = map[string]redisserver.Action{
	"reply swallowed":   redisserver.SwallowReply,
	"reply dropped":     redisserver.DropReply,
	"request swallowed": redisserver.SwallowRequest,
	"request dropped":   redisserver.DropRequest,
}

var retries = map[string]func(*redis.Options){
	"client with retries":    defaultOptions,
	"client without retries": noRetries,
}

// acquirers are the ways to acquire a lock. Each runs use while it holds it,
// and releases it.
var acquirers = map[string]func(ctx context.Context, lk *redislock.Locker, name string, use func(*redislock.Lock)) error{
	"Acquire": func(ctx context.Context, lk *redislock.Locker, name string, use func(*redislock.Lock)) error {
		lock, err := lk.Acquire(ctx, name, time.Minute)
		if err != nil {
			return err
		}
		use(lock)
		return lock.Release(ctx)
	},
	"TryAcquire": func(ctx context.Context, lk *redislock.Locker, name string, use func(*redislock.Lock)) error {
		lock, err := lk.TryAcquire(ctx, name, time.Minute)
		if err != nil {
			return err
		}
		use(lock)
		return lock.Release(ctx)
	},
	"WithLock": func(ctx context.Context, lk *redislock.Locker, name string, use func(*redislock.Lock)) error {
		return lk.WithLock(ctx, name, time.Minute, func(_ context.Context, lock *redislock.Lock) error {
			use(lock)
			return nil
		})
	},
}

func TestServerAcquireSurvivesLostReply(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for loss, action := range lossy {
		for client, options := range retries {
			for method, acquire := range acquirers {
				t.Run(loss+"/"+client+"/"+method, func(t *testing.T) {
					name := t.Name()
					lk := r.locker(t, shortTimeouts, options)
					r.relay.Once(r.opOn("acquire", name), action)
					used := false
					ctx, cancel := context.WithTimeout(t.Context(), soon)
					defer cancel()
					err := acquire(ctx, lk, name, func(lock *redislock.Lock) {
						used = true
						assert.Equal(t, lock.Token(), r.value(t, name))
						assert.Equal(t, lock.Fence(), r.fence(t, name), "two fences were minted")
						assert.NoError(t, lock.Extend(t.Context(), time.Minute))
						assert.NoError(t, lock.Err())
					})
					require.NoError(t, err)
					assert.True(t, used)
					assert.Equal(t, 2, r.relay.Requests(r.opOn("acquire", name)), "expected the lost attempt and one retry")
					assert.Empty(t, r.value(t, name))
				})
			}
		}
	}
	r.awaitIdle(t, soon)
	assert.Empty(t, r.log.matching())
}

func TestServerUnansweredAcquireLeavesNoLock(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for loss, action := range map[string]redisserver.Action{
		"replies swallowed": redisserver.SwallowReply,
		"replies dropped":   redisserver.DropReply,
	} {
		for client, options := range retries {
			for method, acquire := range acquirers {
				t.Run(loss+"/"+client+"/"+method, func(t *testing.T) {
					name := t.Name()
					lk := r.locker(t, ioTimeout(80*time.Millisecond), options)
					executed := r.relay.Always(r.opOn("acquire", name), action)
					err := acquire(t.Context(), lk, name, func(*redislock.Lock) { t.Error("callback ran without the lock") })
					r.awaitFree(t, name, soon)
					require.Error(t, err)
					assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
					var e *redislock.Error
					require.ErrorAs(t, err, &e)
					assert.Equal(t, "acquire", e.Op)
					assert.Equal(t, keyOf(name), e.Key)
					assert.Positive(t, executed.Count())
				})
			}
		}
	}
	r.awaitIdle(t, cleanupTimeout)
	r.awaitNoLocks(t)
}

func TestServerRetriedAcquireLeavesAnotherHoldersLeaseAlone(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	// taken lets another client take the key while the first reply is
	// outstanding.
	taken := func(t *testing.T, lease time.Duration, acquire func(lk *redislock.Locker, name string) (*redislock.Lock, error)) (*redislock.Lock, error) {
		name, lk := t.Name(), r.locker(t, shortTimeouts)
		lost := r.relay.Once(r.opOn("acquire", name), redisserver.SwallowReply)
		return during(t, lost.Hit(), func() (*redislock.Lock, error) { return acquire(lk, name) }, func() {
			require.NoError(t, r.direct.Set(t.Context(), keyOf(name), "other", lease).Err())
		})
	}
	t.Run("TryAcquire", func(t *testing.T) {
		name := t.Name()
		_, err := taken(t, time.Minute, func(lk *redislock.Locker, name string) (*redislock.Lock, error) {
			return lk.TryAcquire(t.Context(), name, time.Hour)
		})
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		r.awaitIdle(t, cleanupTimeout) // wait for cleanup of the lost request
		assert.Equal(t, "other", r.value(t, name))
		left := r.direct.PTTL(t.Context(), keyOf(name)).Val()
		assert.Greater(t, left, time.Duration(0))
		assert.LessOrEqual(t, left, time.Minute)
	})
	t.Run("Acquire", func(t *testing.T) {
		name := t.Name()
		lock, err := taken(t, 700*time.Millisecond, func(lk *redislock.Locker, name string) (*redislock.Lock, error) {
			return lk.Acquire(t.Context(), name, time.Minute)
		})
		require.NoError(t, err)
		assert.Equal(t, lock.Token(), r.value(t, name))
		assert.Equal(t, lock.Fence(), r.fence(t, name))
		require.NoError(t, lock.Release(t.Context()))
	})
}

func TestServerRetriedAcquireMintsNoSecondFence(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk := r.locker(t, shortTimeouts)
	lost := r.relay.Times(2, r.opOn("acquire", "a"), redisserver.DropReply)
	var minted int64
	lock, err := during(t, lost.Hit(), func() (*redislock.Lock, error) {
		return lk.TryAcquire(t.Context(), "a", time.Minute)
	}, func() { minted = r.fence(t, "a") })
	require.NoError(t, err)
	assert.Equal(t, 2, lost.Count())
	assert.Equal(t, minted, lock.Fence())
	assert.Equal(t, lock.Fence(), r.fence(t, "a"))
	require.NoError(t, lock.Release(t.Context()))
	next := hold(t, lk, "a", time.Minute)
	assert.Greater(t, next.Fence(), lock.Fence())
	require.NoError(t, next.Release(t.Context()))
}

func TestServerReleaseSurvivesLostReply(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for loss, action := range lossy {
		for client, options := range retries {
			t.Run(loss+"/"+client+"/Release", func(t *testing.T) {
				name := t.Name()
				lock := hold(t, r.locker(t, shortTimeouts, options), name, time.Minute)
				lost := r.relay.Once(r.opOn("release", name), action)
				require.NoError(t, lock.Release(t.Context()))
				assert.Equal(t, 1, lost.Count())
				assert.Empty(t, r.value(t, name))
				require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrReleased)
				require.ErrorIs(t, lock.Err(), redislock.ErrReleased)
			})
			t.Run(loss+"/"+client+"/WithLock", func(t *testing.T) {
				name := t.Name()
				lost := r.relay.Once(r.opOn("release", name), action)
				lk := r.locker(t, shortTimeouts, options)
				require.NoError(t, lk.WithLock(t.Context(), name, time.Minute, func(context.Context, *redislock.Lock) error { return nil }))
				assert.Equal(t, 1, lost.Count())
				assert.Empty(t, r.value(t, name))
			})
		}
	}
	assert.Empty(t, r.log.matching(), "unexpected warnings")
}

// A release sent while the lock was held succeeds, even if the client notices
// the lost reply only after the lease has expired.
func TestServerReleaseRetriedAfterExpirySucceeds(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for loss, action := range map[string]redisserver.Action{
		"reply swallowed":   redisserver.SwallowReply,
		"request swallowed": redisserver.SwallowRequest,
	} {
		t.Run(loss+"/Release", func(t *testing.T) {
			name := t.Name()
			lock := hold(t, r.locker(t, ioTimeout(400*time.Millisecond)), name, 200*time.Millisecond)
			r.relay.Once(r.opOn("release", name), action)
			require.NoError(t, lock.Release(t.Context()))
			assert.True(t, time.Now().After(lock.Until()), "the lease should have expired")
			assert.Empty(t, r.value(t, name))
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrReleased)
		})
	}
}

// A lost reply counts as success only if the release was sent during the lease.
func TestServerReleaseSentAfterExpiryFails(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lock := hold(t, r.locker(t, shortTimeouts), "a", 400*time.Millisecond)
	r.await(t, lock.Done(), "end of the lease")
	r.awaitFree(t, "a", soon)
	r.relay.Once(r.opOn("release", "a"), redisserver.DropReply)
	require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
}

func TestServerFailedReleaseCanBeRetried(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, watchdog := range []redislock.AcquireOption{redislock.WithoutWatchdog(), redislock.WithWatchdog()} {
		client := r.relay.Client(t, shortTimeouts)
		lock := hold(t, r.lockerWith(client), "a", time.Minute, watchdog)
		r.disconnect()
		for client.PoolStats().TotalConns > 0 { // drain the dead connections
			require.Error(t, client.Ping(t.Context()).Err())
		}
		err := lock.Release(t.Context())
		require.Error(t, err)
		assert.NotErrorIs(t, err, redislock.ErrNotHeld)
		assert.NotErrorIs(t, err, redislock.ErrReleased)
		assert.NoError(t, lock.Err())
		assert.Equal(t, lock.Token(), r.value(t, "a"))
		r.reconnect()
		require.NoError(t, lock.Release(t.Context()))
		assert.Empty(t, r.value(t, "a"))
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrReleased)
	}
	r.awaitIdle(t, soon)
}

func TestServerExtendSurvivesLostReply(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for loss, action := range lossy {
		t.Run(loss, func(t *testing.T) {
			name := t.Name()
			lock := hold(t, r.locker(t, shortTimeouts), name, 5*time.Second)
			r.relay.Once(r.opOn("extend", name), action)
			require.NoError(t, lock.Extend(t.Context(), time.Minute))
			assert.Greater(t, r.direct.PTTL(t.Context(), keyOf(name)).Val(), 50*time.Second)
			require.NoError(t, lock.Release(t.Context()))
		})
	}
}
