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
	"github.com/redislock/redislock/internal/test/redisserver"
)

func (r *rig) outOfMemory(t *testing.T, on bool) {
	t.Helper()
	limit := "0"
	if on {
		limit = "1"
	}
	require.NoError(t, r.direct.ConfigSet(t.Context(), "maxmemory", limit).Err())
}

func TestServerOutOfMemoryRefusesOnlyAcquisitions(t *testing.T) {
	t.Parallel()
	r := newRig(t, redisserver.WithConfig("maxmemory-policy", "noeviction"))
	ctx, lk := t.Context(), r.locker(t)
	held := hold(t, lk, "held", time.Minute)
	watched := hold(t, lk, "watched", 600*time.Millisecond, redislock.WithWatchdog())
	bare := hold(t, lk, "without fence", time.Minute)
	bareWatched := hold(t, lk, "watched without fence", 600*time.Millisecond, redislock.WithWatchdog())
	require.NoError(t, r.direct.Del(ctx, fenceOf("without fence"), fenceOf("watched without fence")).Err())
	contended := hold(t, lk, "awaited", time.Minute)
	wait := r.startWaiter(ctx, t, r.poller(t), "awaited", time.Minute)
	require.NoError(t, r.direct.Set(ctx, keyOf("other's"), "other", 0).Err())
	waitForOther := r.startWaiter(ctx, t, r.poller(t), "other's", time.Minute)

	r.outOfMemory(t, true)
	for method, acquire := range acquirers {
		t.Run(method, func(t *testing.T) {
			var err error
			took := activeTime(func() {
				err = acquire(ctx, lk, "new", func(*redislock.Lock) { t.Error("callback ran without the lock") })
			})
			require.ErrorContains(t, err, "OOM")
			require.ErrorContains(t, err, "maxmemory")
			require.ErrorContains(t, err, keyOf("new"))
			assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
			assert.LessOrEqual(t, took, 500*time.Millisecond)
			assert.Empty(t, r.value(t, "new"))
		})
	}
	t.Run("contention is still reported", func(t *testing.T) {
		_, err := lk.TryAcquire(ctx, "held", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
	})
	t.Run("Extend", func(t *testing.T) {
		for _, lock := range []*redislock.Lock{held, bare, bareWatched} {
			require.NoError(t, lock.Extend(ctx, 2*time.Minute), lock.Name())
			assert.Greater(t, r.direct.PTTL(ctx, lock.Key()).Val(), time.Minute, lock.Name())
		}
		require.NoError(t, bareWatched.Extend(ctx, 600*time.Millisecond))
	})
	t.Run("TTL and Inspect", func(t *testing.T) {
		_, err := held.TTL(ctx)
		require.NoError(t, err)
		_, err = lk.Inspect(ctx, "held")
		require.NoError(t, err)
	})
	t.Run("Resume", func(t *testing.T) {
		for _, lock := range []*redislock.Lock{held, bare} {
			resumed, err := lk.Resume(ctx, lock.Name(), lock.Token(), time.Minute)
			require.NoError(t, err, lock.Name())
			assert.GreaterOrEqual(t, resumed.Fence(), lock.Fence())
		}
	})
	t.Run("watchdog", func(t *testing.T) {
		for _, lock := range []*redislock.Lock{watched, bareWatched} {
			before := lock.Until()
			renewed := func() bool { return lock.Until().Sub(before) > 300*time.Millisecond } // two renewals
			require.Eventually(t, renewed, soon, tick, lock.Name())
			require.NoError(t, lock.Err(), lock.Name())
		}
	})
	t.Run("Release", func(t *testing.T) {
		for _, lock := range []*redislock.Lock{held, watched, bare, bareWatched} {
			require.NoError(t, lock.Release(ctx), lock.Name())
			assert.Empty(t, r.value(t, lock.Name()))
		}
	})
	t.Run("Release hands off to queued waiters", func(t *testing.T) {
		require.NoError(t, contended.Release(ctx))
		lock, err := wait(t)
		require.NoError(t, err)
		assert.Equal(t, lock.Token(), r.value(t, "awaited"))
		assert.Greater(t, lock.Fence(), contended.Fence())
		require.NoError(t, lock.Release(ctx))
		assert.Empty(t, r.value(t, "awaited"))
	})
	t.Run("polling waiter gets the error", func(t *testing.T) {
		require.NoError(t, r.direct.Del(ctx, keyOf("other's"), queueOf("other's")).Err())
		_, err := waitForOther(t)
		require.ErrorContains(t, err, "OOM")
		assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
	})
	r.outOfMemory(t, false)
	require.NoError(t, hold(t, lk, "new", time.Minute).Release(ctx))
	assert.Empty(t, r.log.matching())
}

// The first reply is lost, and Redis runs out of memory before the retry.
func TestServerOutOfMemoryDuringAcquireRetry(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lost := r.relay.Once(r.opOn("acquire", "a"), redisserver.SwallowReply)
	lk := r.locker(t, shortTimeouts)
	lock, err := during(t, lost.Hit(), func() (*redislock.Lock, error) {
		return lk.TryAcquire(t.Context(), "a", time.Minute)
	}, func() { r.outOfMemory(t, true) })
	require.NoError(t, err)
	assert.Equal(t, lock.Token(), r.value(t, "a"))
	require.NoError(t, lock.Release(t.Context()))
}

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
			watched := hold(t, lk, name+" watched", 300*time.Millisecond, redislock.WithWatchdog())
			waited := r.startWaiter(ctx, t, r.poller(t), name, time.Minute)
			for _, key := range []string{held.Key(), watched.Key()} {
				require.NoError(t, put(ctx, r.direct, "other"))
				require.NoError(t, r.direct.Rename(ctx, "other", key).Err()) // atomically, so the waiter never sees it free
			}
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
			awaitWithin(t, watched.Done(), soon, "end of the lease")
			assert.ErrorIs(t, watched.Err(), redislock.ErrLost)
			for _, key := range []string{held.Key(), watched.Key()} {
				assert.Equal(t, kind, r.direct.Type(ctx, key).Val())
				assert.Equal(t, time.Duration(-1), r.direct.PTTL(ctx, key).Val(), "the foreign key was given an expiry")
			}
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
			lock := hold(t, lk, name, 10*time.Second)
			require.NoError(t, r.direct.Del(ctx, fenceOf(name)).Err())
			require.NoError(t, put(ctx, r.direct, fenceOf(name)))
			if err := lock.Extend(ctx, time.Minute); err != nil {
				assert.ErrorContains(t, err, "WRONGTYPE")
				assert.LessOrEqual(t, r.direct.PTTL(ctx, lock.Key()).Val(), 10*time.Second, "Extend failed but changed the TTL")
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
			holder := hold(t, r.locker(t), name, time.Minute)
			wait := r.startWaiter(ctx, t, r.poller(t), name, time.Minute)
			_, err := r.direct.Pipelined(ctx, func(p redis.Pipeliner) error {
				for i, ticket := range tickets {
					p.ZAdd(ctx, queueOf(name), redis.Z{Score: float64(i), Member: ticket})
				}
				return nil
			})
			require.NoError(t, err)
			released := time.Now()
			require.NoError(t, holder.Release(ctx))
			lock, err := wait(t)
			assert.LessOrEqual(t, redisserver.Since(released), soon)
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
	const ttl = 6 * time.Second // outlasts the rejected acquisitions
	watched := hold(t, lk, "watched", ttl, redislock.WithWatchdog())
	r.server.Do(t, "REPLICAOF", "127.0.0.1", 1) // no such primary, so the data stays
	for method, acquire := range acquirers {
		t.Run(method, func(t *testing.T) {
			begin := r.relay.Requests(r.op("acquire"))
			err := acquire(ctx, lk, "new", func(*redislock.Lock) { t.Error("callback ran without the lock") })
			require.ErrorContains(t, err, "READONLY")
			require.ErrorContains(t, err, keyOf("new"))
			assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
			// A concurrent renewal may have opened one more connection.
			assert.Contains(t, []int{2, 3}, r.relay.Requests(r.op("acquire"))-begin, "one attempt per connection, and one on a new one")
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
	t.Run("renewal recovers", func(t *testing.T) {
		awaitWithin(t, r.nthRequest(1, r.opOn("renew", "watched")), ttl, "rejected renewal")
		before := watched.Until()
		r.server.Do(t, "REPLICAOF", "NO", "ONE")
		require.Eventually(t, func() bool { return watched.Until().After(before) }, soon, tick)
		require.NoError(t, watched.Err())
		require.NoError(t, watched.Release(ctx))
		require.NoError(t, held.Release(ctx), "a failed release should be retryable")
	})
	assert.Empty(t, r.log.matching())
}

// If rejected renewals lose the lock, Err includes the server's reason.
func TestServerRejectedRenewalsLoseLock(t *testing.T) {
	t.Parallel()
	const ttl = 500 * time.Millisecond
	r := newRig(t)
	for state, refusal := range map[string]string{
		"READONLY": "-READONLY You can't write against a read only replica.\r\n",
		"MISCONF":  "-MISCONF Redis is configured to save RDB snapshots, but it's unable to persist to disk.\r\n",
		"NOPERM":   "-NOPERM this user has no permissions to run the 'evalsha' command\r\n",
	} {
		t.Run(state, func(t *testing.T) {
			name := t.Name()
			lock := hold(t, r.locker(t), name, ttl, redislock.WithWatchdog())
			r.relay.Always(r.opOn("renew", name), redisserver.ReplyWith(refusal))
			awaitWithin(t, lock.Done(), ttl+soon, "end of the lock")
			require.ErrorIs(t, lock.Err(), redislock.ErrLost)
			require.ErrorContains(t, lock.Err(), state)
		})
	}
}

func TestServerTTLs(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	resumable := hold(t, lk, "resume", time.Hour)
	extended := hold(t, lk, "extend", 24*time.Hour)
	set := map[string]func(name string, ttl time.Duration) error{
		"Acquire":    func(name string, ttl time.Duration) error { _, err := lk.Acquire(ctx, name, ttl); return err },
		"TryAcquire": func(name string, ttl time.Duration) error { _, err := lk.TryAcquire(ctx, name, ttl); return err },
		"WithLock": func(name string, ttl time.Duration) error {
			return lk.WithLock(ctx, name, ttl, func(context.Context, *redislock.Lock) error { return errCallback })
		},
		"Resume": func(_ string, ttl time.Duration) error {
			_, err := lk.Resume(ctx, "resume", resumable.Token(), ttl)
			return err
		},
		"Extend": func(_ string, ttl time.Duration) error { return extended.Extend(ctx, ttl) },
	}
	for _, ttl := range []time.Duration{math.MinInt64, -1, 0, 1, 999_999, 9 * time.Millisecond, 10*time.Millisecond - 1} {
		for method, call := range set {
			before := r.relay.Requests(redisserver.Any())
			err := call("invalid", ttl)
			require.ErrorIs(t, err, redislock.ErrInvalidTTL, "%s(%d)", method, ttl)
			assert.Equal(t, before, r.relay.Requests(redisserver.Any()), "%s(%d) sent a request", method, ttl)
		}
	}
	assert.False(t, r.exists(keyOf("invalid")))
	assert.Greater(t, r.direct.PTTL(ctx, keyOf("extend")).Val(), 23*time.Hour)
	assert.Greater(t, r.direct.PTTL(ctx, keyOf("resume")).Val(), 59*time.Minute)

	// Check rounding with long TTLs, since a 10ms key may expire before the
	// test can read it.
	const century = 100 * 365 * 24 * time.Hour
	for ttl, want := range map[time.Duration]int64{
		time.Second:                    1000,
		time.Second + 1:                1001,
		10500 * time.Microsecond * 100: 1050,
		24 * time.Hour:                 86_400_000,
		century:                        century.Milliseconds(),
		century + time.Nanosecond:      century.Milliseconds(),
		math.MaxInt64:                  century.Milliseconds(),
		math.MaxInt64 - time.Hour:      century.Milliseconds(),
	} {
		for _, method := range []string{"TryAcquire", "Acquire", "Resume", "Extend"} {
			name := fmt.Sprint(method, int64(ttl))
			key := map[string]string{"Resume": keyOf("resume"), "Extend": keyOf("extend")}[method]
			if key == "" {
				key = keyOf(name)
			}
			before := r.direct.Time(ctx).Val() // server time
			require.NoError(t, set[method](name, ttl), name)
			assert.GreaterOrEqual(t, r.expiresAt(t, key), before.UnixMilli()+want, "%s: the lease is shorter than asked for", name)
			left := r.direct.PTTL(ctx, key).Val()
			assert.Greater(t, left, time.Duration(0), name)
			assert.LessOrEqual(t, left.Milliseconds(), want, name)
			assert.Greater(t, left.Milliseconds(), want-900, name)
			if fence := fenceOf(name); r.exists(fence) {
				// Redis 7.0 rereads the clock for each command in a script.
				assert.Less(t, r.expiresAt(t, key)-r.expiresAt(t, fence), int64(20), "%s: the fence key expires before the lock", name)
			}
		}
	}
	for _, ttl := range []time.Duration{10 * time.Millisecond, 10500 * time.Microsecond} {
		granted := func() bool { // the key may expire first on a slow machine
			name := fmt.Sprint("short", ttl)
			lock, err := lk.TryAcquire(ctx, name, ttl)
			left := r.direct.PTTL(ctx, keyOf(name)).Val()
			assert.NotEqual(t, time.Duration(-1), left, "the key has no expiry")
			assert.LessOrEqual(t, left, 11*time.Millisecond)
			return err == nil && lock.Err() == nil && left > 0
		}
		require.Eventually(t, granted, soon, 12*time.Millisecond)
	}
}

// expiresAt returns the expiry of key in Unix milliseconds. Redis 6 lacks
// PEXPIRETIME, so there the result is computed from PTTL and TIME and may be
// slightly late.
func (r *rig) expiresAt(t *testing.T, key string) int64 {
	t.Helper()
	const script = `local left, time = redis.call('PTTL', KEYS[1]), redis.call('TIME')
		return time[1] * 1000 + math.floor(time[2] / 1000) + left`
	ends, err := r.direct.Do(t.Context(), "PEXPIRETIME", key).Int64()
	if err != nil && strings.Contains(err.Error(), "unknown command") {
		ends, err = r.direct.Eval(t.Context(), script, []string{key}).Int64()
	}
	require.NoError(t, err)
	return ends
}
