package integration_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// wrongTypes store non-string values at a key.
var wrongTypes = map[string]func(ctx context.Context, c *redis.Client, key string) error{
	"list": func(ctx context.Context, c *redis.Client, key string) error { return c.RPush(ctx, key, "v").Err() },
	"hash": func(ctx context.Context, c *redis.Client, key string) error { return c.HSet(ctx, key, "f", "v").Err() },
	"zset": func(ctx context.Context, c *redis.Client, key string) error { return c.ZAdd(ctx, key, redis.Z{}).Err() },
	"stream": func(ctx context.Context, c *redis.Client, key string) error {
		return c.XAdd(ctx, &redis.XAddArgs{Stream: key, Values: []string{"f", "v"}}).Err()
	},
}

func TestServerWrongTypeSurfacesAndNothingIsDeleted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	for kind, put := range wrongTypes {
		t.Run(kind+" at the lock key", func(t *testing.T) {
			name := t.Name()
			held := hold(t, lk, name, time.Minute)
			waited := r.startWaiter(ctx, t, r.poller(t), name, time.Minute)
			require.NoError(t, put(ctx, r.direct, "other"))
			require.NoError(t, r.direct.Rename(ctx, "other", held.Key()).Err()) // atomically, so the waiter never sees it free
			check := func(method string, err error) {
				assert.ErrorContains(t, err, "WRONGTYPE", method)
				assert.ErrorContains(t, err, name, method)
				assert.NotErrorIs(t, err, redislock.ErrNotAcquired, method)
				assert.NotErrorIs(t, err, redislock.ErrNotHeld, method)
			}
			_, err := held.TTL(ctx)
			check("TTL", err)
			check("Extend", held.Extend(ctx, time.Minute))
			check("Release", held.Release(ctx))
			for method, acquire := range acquirers {
				check(method, acquire(ctx, lk, name, func(*redislock.Lock) { t.Error("callback ran without the lock") }))
			}
			_, err = lk.Resume(ctx, name, held.Token(), time.Minute)
			check("Resume", err)
			_, err = lk.Inspect(ctx, name)
			check("Inspect", err)
			_, err = waited(t)
			check("waiting Acquire", err)
			assert.Equal(t, kind, r.direct.Type(ctx, held.Key()).Val())
			assert.Equal(t, time.Duration(-1), r.direct.PTTL(ctx, held.Key()).Val(), "the foreign key was given an expiry")
		})
		t.Run(kind+" at the fence key", func(t *testing.T) {
			name := t.Name()
			require.NoError(t, put(ctx, r.direct, fenceOf(name)))
			for method, acquire := range acquirers {
				err := acquire(ctx, lk, name, func(*redislock.Lock) { t.Error("callback ran without the lock") })
				require.ErrorContains(t, err, "WRONGTYPE", method)
				require.ErrorContains(t, err, name, method)
				assert.NotErrorIs(t, err, redislock.ErrNotAcquired, method)
				assert.Empty(t, r.value(t, name), "a lock without a fence")
			}
			assert.Equal(t, kind, r.direct.Type(ctx, fenceOf(name)).Val())
		})
		t.Run(kind+" at the fence key of a held lock", func(t *testing.T) {
			name := t.Name()
			lock := hold(t, lk, name, time.Minute)
			require.NoError(t, r.direct.Del(ctx, fenceOf(name)).Err())
			require.NoError(t, put(ctx, r.direct, fenceOf(name)))
			if err := lock.Extend(ctx, time.Hour); err != nil {
				assert.ErrorContains(t, err, "WRONGTYPE")
				assert.LessOrEqual(t, r.direct.PTTL(ctx, lock.Key()).Val(), time.Minute, "Extend failed but changed the TTL")
			}
			require.NoError(t, lock.Release(ctx), "a release needs no fence")
			assert.Empty(t, r.value(t, name))
			assert.Equal(t, kind, r.direct.Type(ctx, fenceOf(name)).Val())
		})
	}
}

// A foreign value can have any length. The reply to a failed attempt includes
// at most MaxMetadata bytes of it.
func TestServerLongValueIsTruncated(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	require.NoError(t, r.direct.Set(ctx, keyOf("a"), "theirs "+strings.Repeat("x", 4<<20), time.Minute).Err())
	_, err := lk.TryAcquire(ctx, "a", time.Minute)
	var refused *redislock.Error
	require.ErrorAs(t, err, &refused)
	assert.Len(t, refused.Holder.Metadata, redislock.MaxMetadata)
	assert.Less(t, len(err.Error()), 300)
}

// Malformed tickets and tickets of dead processes do not block real waiters.
func TestServerForgedTickets(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	monitor := r.direct.Subscribe(ctx, "lock:inbox:live")
	defer func() { _ = monitor.Close() }()
	_, err := monitor.Receive(ctx)
	require.NoError(t, err)
	huge := strings.Repeat("9", 30)
	for kind, tickets := range map[string][]string{
		"garbage":    {"", " ", "x", "\x00", "a b c d e", "t 1000 5 1", "t 1000 5 1 ", "t -1 5 1 live", "t 1000 -5 1 live", "t 1e3 5 1 live", strings.Repeat("x", 1<<20)},
		"lengths":    {"t 100 " + huge + " 1 live", "t 100 5 " + huge + " live", "t 100 0 0 live", "t 100 1000 1000 live"},
		"no lease":   {"t 0 5 1 live"},
		"huge lease": {"t " + huge + " 5 1 live"},
		"dead":       manyTickets(3000),
	} {
		t.Run(kind, func(t *testing.T) {
			const name = "a" // the tickets encode its length
			holder := hold(t, r.locker(t), name, time.Hour)
			wait := r.startWaiter(ctx, t, r.poller(t), name, time.Minute)
			_, err := r.direct.Pipelined(ctx, func(p redis.Pipeliner) error {
				for i, ticket := range tickets {
					p.ZAdd(ctx, queueOf(name), redis.Z{Score: float64(i), Member: ticket})
				}
				return nil
			})
			require.NoError(t, err)
			require.NoError(t, holder.Release(ctx))
			lock, err := wait(t)
			require.NoError(t, err)
			r.checkAndRelease(t, lock)
			require.NoError(t, r.direct.Del(ctx, queueOf(name)).Err())
		})
	}
}

func manyTickets(n int) (tickets []string) {
	for i := range n {
		tickets = append(tickets, fmt.Sprintf("token%d 60000 5 1 dead", i))
	}
	return tickets
}

// invalidFences are foreign values for the fence key. Lua numbers lose
// precision from 2^53.
var invalidFences = []string{
	"", "x", "-5", "1e3", "9e15", "0x10", "nan", "inf", "1e300", " 7 ", "7 7", strings.Repeat("x", 16), "0x" + strings.Repeat("f", 14),
	"9007199254740992", strings.Repeat("9", 16), strings.Repeat("9", 17), "9223372036854775807", "9223372036854775808",
	strings.Repeat("9", 1000),
}

// An invalid fence key is treated as missing.
func TestServerGarbageInFenceKeyIsIgnored(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk := r.locker(t)
	for _, garbage := range invalidFences {
		t.Run(fmt.Sprintf("%.20q", garbage), func(t *testing.T) {
			name := t.Name()
			corrupt := func() { require.NoError(t, r.direct.Set(t.Context(), fenceOf(name), garbage, time.Minute).Err()) }
			corrupt()
			begin := time.Now().Add(-time.Second).UnixMicro()
			for range 2 {
				lock := hold(t, lk, name, time.Minute)
				assert.Greater(t, lock.Fence(), begin)
				assert.Less(t, lock.Fence(), begin+int64(time.Hour/time.Microsecond))
				assert.Equal(t, lock.Fence(), r.fence(t, name))
				begin = lock.Fence()
				require.NoError(t, lock.Release(t.Context()))
			}
		})
	}
}

// Corrupting the fence key of a held lock breaks no operation.
func TestServerGarbageInFenceKeyWhileHeld(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk, other := t.Context(), r.locker(t), r.locker(t)
	for _, garbage := range invalidFences {
		t.Run(fmt.Sprintf("%.20q", garbage), func(t *testing.T) {
			name := t.Name()
			corrupt := func() { require.NoError(t, r.direct.Set(ctx, fenceOf(name), garbage, time.Minute).Err()) }
			lock := hold(t, lk, name, time.Minute)
			corrupt()
			_, err := other.TryAcquire(ctx, name, time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotAcquired)
			info, err := other.Inspect(ctx, name)
			require.NoError(t, err)
			assert.Equal(t, lock.Token(), info.Token)
			require.NoError(t, lock.Extend(ctx, time.Minute))
			corrupt()
			_, err = other.Resume(ctx, name, lock.Token(), time.Minute)
			require.NoError(t, err)
			wait := r.startWaiter(ctx, t, other, name, time.Minute)
			corrupt()
			require.NoError(t, lock.Release(ctx))
			next := r.finishWaiter(t, wait)
			assert.Greater(t, next.Fence(), lock.Fence())
			assert.Less(t, next.Fence(), lock.Fence()+int64(time.Hour/time.Microsecond))

			lost := hold(t, lk, name, time.Minute)
			corrupt()
			require.NoError(t, r.direct.Del(ctx, keyOf(name)).Err())
			require.ErrorIs(t, lost.Extend(ctx, time.Minute), redislock.ErrNotHeld)
		})
	}
}

func TestServerReplicaRefusesAcquisitionsAtOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	held := hold(t, lk, "held", time.Minute)
	r.server.Do(t, "REPLICAOF", "127.0.0.1", 1) // no such primary, so the data stays
	for method, acquire := range acquirers {
		t.Run(method, func(t *testing.T) {
			err := acquire(ctx, lk, "new", func(*redislock.Lock) { t.Error("callback ran without the lock") })
			require.ErrorContains(t, err, "READONLY")
			require.ErrorContains(t, err, keyOf("new"))
			assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
		})
	}
	t.Run("Extend and Release", func(t *testing.T) {
		err := held.Extend(ctx, time.Minute)
		require.ErrorContains(t, err, "READONLY")
		assert.NotErrorIs(t, err, redislock.ErrNotHeld)
		err = held.Release(ctx)
		require.ErrorContains(t, err, "READONLY")
		assert.NotErrorIs(t, err, redislock.ErrNotHeld)
	})
	r.server.Do(t, "REPLICAOF", "NO", "ONE")
	require.NoError(t, held.Release(ctx), "a failed release should be retryable")
	assert.Empty(t, r.log.matching())
}

// Lua formats large numbers with an exponent, which Redis rejects as a TTL.
func TestServerTTLs(t *testing.T) {
	t.Parallel()
	const century = 100 * 365 * 24 * time.Hour
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	for _, ttl := range []time.Duration{time.Hour + 1, 24 * time.Hour, century, math.MaxInt64} {
		name := ttl.String()
		check := func(method string) {
			t.Helper()
			left := r.direct.PTTL(ctx, keyOf(name)).Val()
			assert.LessOrEqual(t, left, min(ttl, century)+time.Millisecond, "%s(%s)", method, ttl)
			assert.Greater(t, left, min(ttl, century)-soon, "%s(%s)", method, ttl)
			assert.Greater(t, r.direct.PTTL(ctx, fenceOf(name)).Val(), left-soon, "%s(%s): the fence key expires first", method, ttl)
			require.True(t, r.direct.Expire(ctx, keyOf(name), time.Minute).Val())
		}
		lock := hold(t, lk, name, ttl)
		check("TryAcquire")
		require.NoError(t, lock.Extend(ctx, ttl))
		check("Extend")
		_, err := lk.Resume(ctx, name, lock.Token(), ttl)
		require.NoError(t, err)
		check("Resume")
		wait := r.startWaiter(ctx, t, r.slowPoller(t), name, ttl)
		releaseEach(t, lock)
		_, err = wait(t)
		require.NoError(t, err)
		check("Acquire")
	}
}

// One script call notifies a bounded number of waiters. The rest find out by
// polling.
func TestServerLongQueueDrainsInBoundedTime(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	monitor := r.direct.Subscribe(ctx, "lock:inbox:elsewhere")
	defer func() { _ = monitor.Close() }()
	_, err := monitor.Receive(ctx)
	require.NoError(t, err)
	_, err = r.direct.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i := range 3000 {
			p.ZAdd(ctx, queueOf("a"), redis.Z{Score: float64(i), Member: fmt.Sprintf("token%d 60000 5 1 elsewhere", i)})
		}
		return nil
	})
	require.NoError(t, err)
	lk := r.locker(t)
	_, err = lk.TryAcquire(ctx, "a", time.Minute)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	assert.Zero(t, r.queued("a"))
	for i := range 1000 {
		message, err := monitor.ReceiveTimeout(ctx, soon)
		require.NoError(t, err)
		assert.Equal(t, fmt.Sprintf("token%d 0 -1", i), message.(*redis.Message).Payload)
	}
}

// A ticket carries its waiter's TTL and metadata through the scripts, whether
// the handoff is local or remote.
func TestServerHandoffPreservesWaiterOptions(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.slowPoller(t)
	for i, metadata := range []string{"", " ", "a b  c {x} \n \x00 é", "60000 5 inbox"} {
		name, ttl := fmt.Sprint(i), time.Duration(i+1)*time.Hour
		holder := hold(t, r.locker(t), name, time.Minute)
		remote := r.startWaiter(ctx, t, lk, name, ttl, redislock.WithMetadata(metadata))
		local := startLocalWaiter(ctx, t, lk, name, ttl, redislock.WithMetadata(metadata))
		for _, wait := range []pendingLock{remote, local} {
			releaseEach(t, holder)
			var err error
			holder, err = wait(t)
			require.NoError(t, err)
			info := inspect(t, lk, name)
			assert.Equal(t, holder.Token(), info.Token)
			assert.Equal(t, metadata, info.Metadata)
			assert.InDelta(t, ttl, info.TTL, float64(soon))
		}
	}
}
