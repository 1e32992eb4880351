package main

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/alicebob/miniredis/v2"
	bsm "github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	redsyncredis "github.com/go-redsync/redsync/v4/redis"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"
	"github.com/redis/rueidis/rueidislock"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	_ "github.com/redislock/redislock/internal/test/onethread"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/redislocktest"
)

func newClient(t *testing.T) *redis.Client {
	t.Helper()
	client, _ := newRedis(t)
	return client
}

func newRedis(t *testing.T) (*redis.Client, *miniredis.Miniredis) {
	t.Helper()
	server := miniredis.RunT(t)
	server.ClockTTL(true)
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	t.Cleanup(func() { assert.NoError(t, client.Close()) })
	return client, server
}

// inVirtualTime runs test where a busy machine cannot trigger a timeout.
// redsync, for one, gives a request only a twentieth of the TTL.
func inVirtualTime(t *testing.T, test func(t *testing.T, client *redis.Client)) {
	synctest.Test(t, func(t *testing.T) { test(t, redislocktest.New(t).Client()) })
}

func TestAllVersionsExcludeEachOther(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, client *redis.Client) {
		require.NoError(t, payConcurrently(t.Context(), client, 5))
	})
}

// Every version keeps its lock through a payment that outlasts the TTL.
func TestEachVersionRenewsItsLease(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, client *redis.Client) {
		long := func(ctx context.Context) error {
			time.Sleep(ttl + ttl/2)
			return ctx.Err()
		}
		require.NoError(t, payWithBSM(t.Context(), bsm.New(client), "bsm", long))
		require.NoError(t, payWithRedsync(t.Context(), redsync.New(goredis.NewPool(client)), "redsync", long))
		require.NoError(t, payWithLock(t.Context(), newLocker(client), "after", long))
	})
}

// patient lets a request of redsync take the whole TTL.
var patient = redsync.WithTimeoutFactor(1)

// A tryOther tries to acquire a lock with another library. It returns nil if
// the lock is taken.
type tryOther func(t *testing.T, name string) (release func())

// requireExclusion checks that locker and another library exclude each other,
// and that a waiter gets the lock even though the other library does not
// announce releases.
func requireExclusion(t *testing.T, locker *redislock.Locker, try tryOther) {
	t.Helper()
	release := try(t, "account:42")
	require.NotNil(t, release)
	_, err := locker.TryAcquire(t.Context(), "42", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)

	granted := make(chan *redislock.Lock)
	go func() {
		lock, _ := locker.Acquire(t.Context(), "42", time.Minute)
		granted <- lock
	}()
	release()
	lock := <-granted
	require.NoError(t, lock.Err())
	require.Nil(t, try(t, "account:42"))
	require.NoError(t, lock.Release(t.Context()))
	release = try(t, "account:42")
	require.NotNil(t, release)
	release()
}

func TestBSM(t *testing.T) {
	client := newClient(t)
	requireExclusion(t, newLocker(client), func(t *testing.T, name string) func() {
		lock, err := bsm.Obtain(t.Context(), client, name, time.Minute, nil)
		if errors.Is(err, bsm.ErrNotObtained) {
			return nil
		}
		require.NoError(t, err)
		return func() { assert.NoError(t, lock.Release(t.Context())) }
	})
}

func tryRedsync(pools ...redsyncredis.Pool) tryOther {
	return func(t *testing.T, name string) func() {
		mutex := redsync.New(pools...).NewMutex(name, patient)
		err := mutex.TryLockContext(t.Context())
		var taken *redsync.ErrTaken
		if errors.As(err, &taken) {
			return nil
		}
		require.NoError(t, err)
		return func() {
			unlocked, err := mutex.UnlockContext(t.Context())
			assert.NoError(t, err)
			assert.True(t, unlocked)
		}
	}
}

func TestRedsync(t *testing.T) {
	client := newClient(t)
	requireExclusion(t, newLocker(client), tryRedsync(goredis.NewPool(client)))
}

func TestRedsyncOnSeveralServers(t *testing.T) {
	var clients []redislock.Client
	var pools []redsyncredis.Pool
	for range 3 {
		client := newClient(t)
		clients, pools = append(clients, client), append(pools, goredis.NewPool(client))
	}
	locker, err := redislock.NewQuorum(clients, redislock.WithPrefix("account:"), redislock.WithNodeTimeout(10*time.Second))
	require.NoError(t, err)
	requireExclusion(t, locker, tryRedsync(pools...))
}

// With the default KeyMajority of 2, rueidislock takes three keys. The first is
// the one the Locker uses.
func TestRueidislock(t *testing.T) {
	server := redisserver.Start(t)
	for _, majority := range []int32{1, 2} {
		theirs, err := rueidislock.NewLocker(rueidislock.LockerOption{
			ClientOption: rueidis.ClientOption{InitAddress: []string{server.Addr()}},
			KeyMajority:  majority,
			KeyValidity:  time.Minute,
			TryNextAfter: 10 * time.Second, // a busy machine may need more than the default
		})
		require.NoError(t, err)
		defer theirs.Close()
		ours := redislock.New(server.Client(t), redislock.WithPrefix("rueidislock:0:account:"))
		requireExclusion(t, ours, func(t *testing.T, name string) func() {
			_, cancel, err := theirs.TryWithContext(t.Context(), name)
			if errors.Is(err, rueidislock.ErrNotLocked) {
				return nil
			}
			require.NoError(t, err)
			return cancel
		})
	}
}

// Inspect also reports locks held through another library.
func TestInspectShowsAForeignHolder(t *testing.T) {
	client := newClient(t)
	lock, err := bsm.Obtain(t.Context(), client, "account:42", time.Minute, &bsm.Options{Metadata: "host-1"})
	require.NoError(t, err)
	info, err := newLocker(client).Inspect(t.Context(), "42")
	require.NoError(t, err)
	require.True(t, info.Held)
	require.Equal(t, lock.Token()+"host-1", info.Token)
	require.Empty(t, info.Metadata)
}

// These are the errors compared in docs/migration.md.
func TestLostLockErrors(t *testing.T) {
	client, server := newRedis(t)
	theirs, err := bsm.Obtain(t.Context(), client, "bsm", time.Minute, nil)
	require.NoError(t, err)
	mutex := redsync.New(goredis.NewPool(client)).NewMutex("redsync", patient)
	require.NoError(t, mutex.TryLockContext(t.Context()))
	ours, err := newLocker(client).TryAcquire(t.Context(), "ours", time.Minute)
	require.NoError(t, err)
	server.FlushAll()

	require.ErrorIs(t, theirs.Refresh(t.Context(), time.Minute, nil), bsm.ErrNotObtained)
	require.ErrorIs(t, theirs.Release(t.Context()), bsm.ErrLockNotHeld)
	left, err := theirs.TTL(t.Context())
	require.NoError(t, err)
	require.Zero(t, left)

	unlocked, err := mutex.UnlockContext(t.Context())
	require.ErrorIs(t, err, redsync.ErrLockAlreadyExpired)
	require.False(t, unlocked)

	_, err = ours.TTL(t.Context())
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	require.ErrorIs(t, ours.Extend(t.Context(), time.Minute), redislock.ErrNotHeld)
	require.ErrorIs(t, ours.Release(t.Context()), redislock.ErrNotHeld)
}

// redislock has no caller-chosen tokens and no extension that recreates a lock,
// because either can produce two holders.
func TestOmittedFeaturesBreakExclusion(t *testing.T) {
	client, server := newRedis(t)
	for range 2 {
		_, err := bsm.Obtain(t.Context(), client, "bsm", time.Minute, &bsm.Options{Token: "host-1"})
		require.NoError(t, err)
	}

	pool := goredis.NewPool(client)
	late := redsync.New(pool).NewMutex("redsync", patient, redsync.WithSetNXOnExtend())
	require.NoError(t, late.TryLockContext(t.Context()))
	server.FastForward(time.Minute)
	next := redsync.New(pool).NewMutex("redsync", patient)
	require.NoError(t, next.TryLockContext(t.Context()))
	_, err := next.UnlockContext(t.Context())
	require.NoError(t, err)
	extended, err := late.ExtendContext(t.Context())
	require.NoError(t, err)
	require.True(t, extended, "the extension hides the intervening holder")
}
