package integration_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

const (
	pollInterval = 300 * time.Millisecond // for tests that bound the wait
	wakeUp       = 200 * time.Millisecond // allowed wake-up latency
)

// startWaiter starts an Acquire and returns once its ticket is queued. lk must
// not already hold or be waiting for name.
func (r *rig) startWaiter(ctx context.Context, t *testing.T, lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) pendingLock {
	t.Helper()
	before := r.queued(name)
	wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, name, ttl, opts...) })
	require.Eventually(t, func() bool { return r.queued(name) > before }, soon, tick, "no ticket in the queue for %q", name)
	return wait
}

// awaitPollGap returns just after a poll that starts a gap of at least d. Each
// gap equals the time waited since joined, less up to an eighth of jitter.
func (r *rig) awaitPollGap(t testing.TB, name string, joined time.Time, d time.Duration) {
	t.Helper()
	for time.Since(joined)*7/8 < d {
		r.awaitReply(t, r.opOn("acquire", name), "poll")
	}
}

// awaitReply waits until the server has executed the next matching request. A
// request that has only reached the relay could be overtaken by the test.
func (r *rig) awaitReply(t testing.TB, match redisserver.Match, what string) {
	t.Helper()
	rule := r.relay.Once(match, redisserver.HoldReply)
	rule.Release() // observe the reply without delaying it
	r.await(t, rule.Hit(), what)
}

// startPollingWaiter starts an Acquire that cannot subscribe, and returns once
// it has made more attempts than a subscribed waiter would.
func (r *rig) startPollingWaiter(ctx context.Context, t *testing.T, lk *redislock.Locker, name string, ttl time.Duration) pendingLock {
	t.Helper()
	// Count only EVALSHA: the EVAL after a restart belongs to the same attempt.
	polled := r.nthRequest(4, redisserver.And(redisserver.Command("evalsha"), r.opOn("acquire", name)))
	wait := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, name, ttl) })
	r.await(t, polled, "polling waiter")
	assert.Zero(t, r.queued(name), "a ticket was queued without a subscription")
	return wait
}

func (r *rig) poller(t testing.TB, opts ...func(*redis.Options)) *redislock.Locker {
	return r.lockerWith(r.relay.Client(t, opts...), redislock.WithPollInterval(pollInterval))
}

// deleteIfSource is the release script that other libraries use.
const deleteIfSource = `if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) else return 0 end`

var deleteIf = redis.NewScript(deleteIfSource)

func TestServerWaiterNoticesExternalDelete(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for way, free := range map[string]func(ctx context.Context, key string) error{
		"deleted manually": func(ctx context.Context, key string) error { return r.direct.Del(ctx, key).Err() },
		"released by another library": func(ctx context.Context, key string) error {
			return deleteIf.Run(ctx, r.direct, []string{key}, "other").Err()
		},
		"flushed": func(ctx context.Context, _ string) error { return r.direct.FlushAll(ctx).Err() },
	} {
		for lease, ttl := range map[string]time.Duration{"endless": 0, "long": time.Minute} {
			t.Run(way+"/"+lease+" lease", func(t *testing.T) {
				name, ctx := t.Name(), t.Context()
				require.NoError(t, r.direct.Set(ctx, keyOf(name), "other", ttl).Err())
				wait := r.startWaiter(ctx, t, r.poller(t), name, time.Minute)
				freed := time.Now()
				require.NoError(t, free(ctx, keyOf(name)))
				lock, err := wait(t)
				require.NoError(t, err)
				assert.LessOrEqual(t, redisserver.Since(freed), pollInterval+wakeUp)
				assert.Equal(t, lock.Token(), r.value(t, name))
				require.NoError(t, lock.Release(ctx))
			})
		}
	}
}

func TestServerWaiterAcquiresAfterHolderDies(t *testing.T) {
	t.Parallel()
	const holders, ttl = 8, 1400 * time.Millisecond
	r := newRig(t)
	for vanished, vanish := range map[string]func(*redis.Client) error{
		"connections killed": func(*redis.Client) error { return r.direct.ClientKillByFilter(t.Context(), "TYPE", "normal").Err() },
		"client closed":      (*redis.Client).Close,
	} {
		t.Run(vanished, func(t *testing.T) {
			ctx, client, waiter := t.Context(), r.relay.Client(t), r.locker(t)
			gone := r.lockerWith(client)
			// Subscribe up front, since that may take longer than a lease.
			require.NoError(t, r.direct.Set(ctx, keyOf(vanished), "other", time.Minute).Err())
			subscribed, leave := context.WithCancel(ctx)
			first := r.startWaiter(subscribed, t, waiter, vanished, time.Minute)
			defer func() { leave(); _, _ = first(t) }()
			waits := make(map[string]pendingLock)
			for i := range holders { // enough to rule out lucky timing
				name := fmt.Sprint(vanished, i)
				hold(t, gone, name, ttl) // never renewed
				waits[name] = r.startWaiter(ctx, t, waiter, name, time.Minute)
			}
			_ = vanish(client)
			var served sync.WaitGroup
			for name, wait := range waits {
				due := time.Now().Add(r.direct.PTTL(ctx, keyOf(name)).Val())
				served.Go(func() {
					lock, err := wait(t)
					if !assert.NoError(t, err) {
						return
					}
					assert.LessOrEqual(t, redisserver.Since(due), 3*wakeUp) // for all eight
					assert.Greater(t, time.Until(lock.Until()), 50*time.Second, "the lease should start at the grant")
					assert.NoError(t, lock.Release(ctx))
				})
			}
			served.Wait()
		})
	}
}

// Waiters keep waiting while a foreign client repeatedly retakes the lock.
func TestServerWaiterKeepsWaitingAfterLostRace(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	require.NoError(t, r.direct.Set(ctx, keyOf("a"), "foreign", 0).Err())
	var waits []pendingLock
	for range 4 {
		waits = append(waits, r.startWaiter(ctx, t, r.poller(t), "a", time.Minute))
	}
	short, cancel := context.WithTimeout(ctx, 1500*time.Millisecond)
	defer cancel()
	shortWait := r.startWaiter(short, t, r.poller(t), "a", time.Minute)

	snatch := redis.NewScript(`redis.call("DEL", KEYS[1]) return redis.call("SET", KEYS[1], ARGV[1], "PX", 1000)`)
	for short.Err() == nil {
		require.NoError(t, snatch.Run(ctx, r.direct, []string{keyOf("a")}, "foreign").Err())
		r.await(t, r.nthRequest(1, r.opOn("acquire", "a")), "poll")
	}
	_, err := shortWait(t)
	require.ErrorIs(t, err, redislock.ErrNotAcquired)
	require.ErrorIs(t, err, context.DeadlineExceeded)
	assert.Equal(t, "foreign", r.value(t, "a"))

	require.NoError(t, r.direct.Del(ctx, keyOf("a")).Err())
	var served sync.WaitGroup
	for _, wait := range waits {
		served.Go(func() {
			lock, err := wait(t)
			if assert.NoError(t, err) {
				assert.Equal(t, lock.Token(), r.value(t, "a"))
				assert.NoError(t, lock.Release(ctx))
			}
		})
	}
	served.Wait()
}

// outages returns the ways to make the server unavailable and restore it.
func (r *rig) outages() map[string]struct{ begin, end func() } {
	return map[string]struct{ begin, end func() }{
		"killed":     {r.server.Kill, r.server.Restart},
		"paused":     {r.server.Pause, r.server.Resume},
		"cut off":    {r.disconnect, r.reconnect},
		"black hole": {func() { r.relay.BlackHole(true) }, func() { r.relay.BlackHole(false) }},
	}
}

// An outage is never reported as ErrNotAcquired.
func TestServerOutageIsNotContention(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	r := newRig(t)
	for outage, how := range r.outages() {
		t.Run(outage, func(t *testing.T) {
			how.begin()
			defer how.end()
			for method, acquire := range acquirers {
				for bounded, bound := range map[string]time.Duration{"no deadline": 0, "short deadline": 50 * time.Millisecond} {
					t.Run(method+"/"+bounded, func(t *testing.T) {
						ctx, cancel := context.WithCancel(t.Context())
						if bound > 0 {
							ctx, cancel = context.WithTimeout(t.Context(), bound)
						}
						defer cancel()
						var err error
						lk := r.locker(t, shortTimeouts)
						var tooLate time.Duration
						took := activeTime(func() {
							tooLate = overshoot(ctx, func() {
								err = acquire(ctx, lk, t.Name(), func(*redislock.Lock) { t.Error("callback ran without the lock") })
							})
						})
						require.Error(t, err)
						assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
						assert.LessOrEqual(t, took, 2*time.Second, "a failed first attempt should return promptly")
						if ctx.Err() != nil {
							assert.ErrorIs(t, err, ctx.Err())
							assert.LessOrEqual(t, tooLate, jitter)
						}
					})
				}
			}
		})
	}
	r.awaitIdle(t, cleanupTimeout+soon)
}

func TestServerWaiterSurvivesOutage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for outage, how := range r.outages() {
		t.Run(outage, func(t *testing.T) {
			name, ctx := t.Name(), t.Context()
			require.NoError(t, r.direct.Set(ctx, keyOf(name), "other", 0).Err())
			lk := r.poller(t, shortTimeouts)
			wait := r.startWaiter(ctx, t, lk, name, time.Minute)
			how.begin()
			warned := func() bool { return len(r.log.matching("waiting for a lock", name)) > 0 }
			require.Eventually(t, warned, soon, tick)
			select {
			case <-r.nthRequest(3, r.opOn("acquire", name)): // attempts may not reach the relay
			case <-time.After(500 * time.Millisecond):
			}
			// The outage logs one warning. With such short timeouts, a slow
			// reply before or after it may log another.
			assert.LessOrEqual(t, len(r.log.matching("waiting for a lock", name)), 2)
			how.end()
			r.await(t, r.nthRequest(2, r.opOn("acquire", name)), "attempt after the outage")
			r.server.Do(t, "EVAL", deleteIfSource, 1, keyOf(name), "other") // a no-op if the server was killed
			lock, err := wait(t)
			require.NoError(t, err)
			assert.Equal(t, lock.Token(), r.value(t, name))
			released := func() bool { return lock.Release(ctx) == nil } // may time out right after the outage
			require.Eventually(t, released, soon, tick)
		})
	}
	r.awaitIdle(t, soon)
}

func TestServerCancelDuringOutageIsNotContention(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for outage, how := range r.outages() {
		t.Run(outage, func(t *testing.T) {
			name := t.Name()
			require.NoError(t, r.direct.Set(t.Context(), keyOf(name), "other", 0).Err())
			lk := r.locker(t, shortTimeouts)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			first := r.startWaiter(ctx, t, lk, name, time.Minute)
			second := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, name, time.Minute) }) // queues behind first
			how.begin()
			defer how.end()
			warned := func() bool { return len(r.log.matching("waiting for a lock", name)) > 0 }
			require.Eventually(t, warned, soon, tick)
			cancel()
			for place, wait := range map[string]pendingLock{"first": first, "second": second} {
				var err error
				took := activeTime(func() { _, err = wait(t) })
				require.ErrorIs(t, err, context.Canceled, place)
				assert.LessOrEqual(t, took, 100*time.Millisecond, place)
				assert.NotErrorIs(t, err, redislock.ErrNotAcquired, place)
				var transport net.Error
				assert.True(t, errors.Is(err, io.EOF) || errors.As(err, &transport), "%s: the transport's error is missing: %v", place, err)
			}
		})
	}
	r.awaitIdle(t, cleanupTimeout+soon)
}

// An attempt sent to a paused server may succeed after the waiter has left.
func TestServerCancelDuringOutageLeavesNoLock(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, options := range []func(*redis.Options){defaultOptions, shortTimeouts} {
		require.NoError(t, r.direct.Set(t.Context(), keyOf("a"), "other", 400*time.Millisecond).Err())
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		wait := r.startWaiter(ctx, t, r.locker(t, options), "a", time.Minute)
		r.server.Pause()
		time.Sleep(500 * time.Millisecond) // the key expires and the waiter polls
		cancel()
		_, err := wait(t)
		require.ErrorIs(t, err, context.Canceled)
		r.server.Resume()
		r.awaitFree(t, "a", cleanupTimeout)
		r.awaitIdle(t, cleanupTimeout)
		r.awaitFree(t, "a", cleanupTimeout)
	}
}

// A waiting Acquire retries transient server errors and returns all others
// immediately.
func TestServerErrorsWhileWaiting(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for reply, transient := range map[string]bool{
		"LOADING Redis is loading the dataset in memory":                                   true,
		"BUSY Redis is busy running a script. You can only call SCRIPT KILL.":              true,
		"READONLY You can't write against a read only replica.":                            true,
		"TRYAGAIN Multiple keys request during rehashing of slot":                          true,
		"CLUSTERDOWN The cluster is down":                                                  true,
		"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.": true,
		"NOREPLICAS Not enough good replicas to write.":                                    true,
		"MISCONF Redis is configured to save RDB snapshots, but it's unable to persist":    false,
		"OOM command not allowed when used memory > 'maxmemory'.":                          false,
		"WRONGTYPE Operation against a key holding the wrong kind of value":                false,
		"NOPERM this user has no permissions to run the 'evalsha' command":                 false,
		"NOAUTH Authentication required.":                                                  true, // the password is being rotated
		"ERR unknown command 'evalsha'":                                                    false,
		"EXECABORT Transaction discarded because of previous errors.":                      false,
		"CROSSSLOT Keys in request don't hash to the same slot":                            false,
		"UNKILLABLE Sorry the script already executed write commands against the dataset.": false,
	} {
		t.Run(reply, func(t *testing.T) {
			name, ctx := t.Name(), t.Context()
			require.NoError(t, r.direct.Set(ctx, keyOf(name), "other", 0).Err())
			wait := r.startWaiter(ctx, t, r.poller(t), name, time.Minute)
			failing := r.relay.Always(r.opOn("acquire", name), redisserver.ReplyWith("-"+reply+"\r\n"))
			if transient {
				r.await(t, r.nthRequest(3, r.opOn("acquire", name)), "retries")
				failing.Remove()
				require.NoError(t, r.direct.Del(ctx, keyOf(name)).Err())
				lock, err := wait(t)
				require.NoError(t, err)
				require.NoError(t, lock.Release(ctx))
				assert.Len(t, r.log.matching("waiting for a lock", name), 1)
				return
			}
			_, err := wait(t)
			require.ErrorContains(t, err, reply)
			require.ErrorContains(t, err, name)
			assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
			assert.Equal(t, 1, failing.Count(), "the error should not be retried")
			assert.Equal(t, "other", r.value(t, name))
		})
	}
	r.awaitIdle(t, soon)
}

func TestServerErrorsOnFirstAttempt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for reply, tries := range map[string]int{
		"LOADING Redis is loading the dataset in memory":                                3,
		"BUSY Redis is busy running a script. You can only call SCRIPT KILL.":           3,
		"READONLY You can't write against a read only replica.":                         2, // once more, on a new connection
		"MISCONF Redis is configured to save RDB snapshots, but it's unable to persist": 1,
		"OOM command not allowed when used memory > 'maxmemory'.":                       1,
		"NOPERM this user has no permissions to run the 'evalsha' command":              1,
	} {
		for method, acquire := range acquirers {
			t.Run(reply+"/"+method, func(t *testing.T) {
				name := t.Name()
				failing := r.relay.Always(r.opOn("acquire", name), redisserver.ReplyWith("-"+reply+"\r\n"))
				err := acquire(t.Context(), r.locker(t), name, func(*redislock.Lock) { t.Error("callback ran without the lock") })
				require.ErrorContains(t, err, reply)
				require.ErrorContains(t, err, name)
				var e *redislock.Error
				require.ErrorAs(t, err, &e)
				assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
				assert.Equal(t, tries, failing.Count())
			})
		}
	}
	r.awaitIdle(t, soon)
}

// stalls returns the ways to interrupt a real server's service briefly.
func (r *rig) stalls(t *testing.T) map[string]func() {
	do := func(args ...any) { r.server.Do(t, args...) }
	return map[string]func(){
		"DEBUG SLEEP":        func() { do("DEBUG", "SLEEP", "0.5") },
		"CLIENT PAUSE":       func() { do("CLIENT", "PAUSE", 500) },
		"CLIENT PAUSE WRITE": func() { do("CLIENT", "PAUSE", 500, "WRITE") },
		"CLIENT KILL":        func() { do("CLIENT", "KILL", "TYPE", "normal") },
		"BUSY": func() {
			do("CONFIG", "SET", "lua-time-limit", 20)
			do("EVAL", `local s = redis.call('TIME') repeat local n = redis.call('TIME') until (n[1]-s[1])*1000000+n[2]-s[2] > 500000`, 0)
		},
		"READONLY": func() {
			do("REPLICAOF", "127.0.0.1", 1)
			<-time.After(500 * time.Millisecond) // as long as the other stalls
			do("REPLICAOF", "NO", "ONE")
		},
	}
}

// A holder and a waiter both survive a brief stall.
func TestServerHolderAndWaiterSurviveStalls(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	r := newRig(t)
	for stall, inject := range r.stalls(t) {
		t.Run(stall, func(t *testing.T) {
			name, ctx := t.Name(), t.Context()
			holder := hold(t, r.locker(t), name, 1500*time.Millisecond, redislock.WithWatchdog())
			wait := r.startWaiter(ctx, t, r.locker(t), name, time.Minute)
			inject()
			before := holder.Until()
			renewed := func() bool { return holder.Until().After(before) }
			require.Eventually(t, renewed, soon, tick)
			require.NoError(t, holder.Err())
			assert.Equal(t, holder.Token(), r.value(t, name))
			require.NoError(t, holder.Release(ctx))
			lock, err := wait(t)
			require.NoError(t, err)
			assert.Greater(t, lock.Fence(), holder.Fence())
			require.NoError(t, lock.Release(ctx))
		})
	}
	r.awaitIdle(t, soon)
	assert.Empty(t, r.log.matching("lock lost"))
}

func TestServerClosedClientEndsWaitingAtOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	client := r.relay.Client(t)
	lk := r.lockerWith(client)
	require.NoError(t, r.direct.Set(t.Context(), keyOf("a"), "other", 0).Err())
	first := r.startWaiter(t.Context(), t, lk, "a", time.Minute)
	second := goCall(func() (*redislock.Lock, error) { return lk.Acquire(t.Context(), "a", time.Minute) })
	require.NoError(t, client.Close())
	closed := time.Now()
	for _, wait := range []pendingLock{first, second} {
		_, err := wait(t)
		require.ErrorIs(t, err, redis.ErrClosed)
		assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
	}
	assert.LessOrEqual(t, redisserver.Since(closed), time.Second)
	r.awaitIdle(t, soon)
}

func TestServerClosedClientWhileHeld(t *testing.T) {
	t.Parallel()
	const ttl = 600 * time.Millisecond
	r := newRig(t)
	client := r.relay.Client(t)
	lk := r.lockerWith(client)
	held := hold(t, lk, "a", ttl, redislock.WithWatchdog())
	require.NoError(t, client.Close())
	for method, call := range map[string]func(context.Context) error{
		"Extend":     func(ctx context.Context) error { return held.Extend(ctx, ttl) },
		"TTL":        func(ctx context.Context) error { _, err := held.TTL(ctx); return err },
		"TryAcquire": func(ctx context.Context) error { _, err := lk.TryAcquire(ctx, "b", ttl); return err },
		"Acquire":    func(ctx context.Context) error { _, err := lk.Acquire(ctx, "b", ttl); return err },
		"Inspect":    func(ctx context.Context) error { _, err := lk.Inspect(ctx, "b"); return err },
	} {
		var err error
		took := activeTime(func() { err = call(t.Context()) })
		require.ErrorIs(t, err, redis.ErrClosed, method)
		assert.LessOrEqual(t, took, 100*time.Millisecond, method)
	}
	awaitWithin(t, held.Done(), ttl+soon, "end of the lock")
	require.ErrorIs(t, held.Err(), redislock.ErrLost)
	require.ErrorIs(t, held.Release(t.Context()), redis.ErrClosed)
	r.awaitIdle(t, soon)
}
