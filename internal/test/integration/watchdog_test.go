package integration_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// If the server stops responding right after a renewal, the lock is reported
// lost before the key can expire. The subtests check a 2ms bound, so they run
// in parallel only with each other.
func TestServerOutageEndsLockBeforeKeyExpires(t *testing.T) {
	const ttl = 1500 * time.Millisecond
	for fault, silence := range map[string]struct{ begin, end func(*rig) }{
		"paused":     {func(r *rig) { r.server.Pause() }, func(r *rig) { r.server.Resume() }},
		"black hole": {func(r *rig) { r.relay.BlackHole(true) }, func(r *rig) { r.relay.BlackHole(false) }},
		"cut off":    {(*rig).disconnect, (*rig).reconnect},
	} {
		t.Run(fault, func(t *testing.T) {
			t.Parallel()
			r, name := newRig(t), t.Name()
			lk := r.locker(t, ioTimeout(300*time.Millisecond))
			lock := hold(t, lk, name, ttl, redislock.WithWatchdog())
			ctx, cancel := lock.Context(t.Context())
			defer cancel()

			first := lock.Until()
			renewal := r.nthRequest(1, r.opOn("renew", name))
			r.await(t, renewal, "renewal")
			passed := time.Now() // after the renewal was sent
			require.Eventually(t, func() bool { return lock.Until().After(first) }, soon, time.Millisecond)
			silence.begin(r)
			defer silence.end(r)

			assert.Less(t, lock.Until().Sub(passed), ttl, "the handle may outlive the key")
			deadline := make(chan time.Time, 1) // a real timer, to cancel out timer latency
			time.AfterFunc(ttl-time.Since(passed), func() { deadline <- time.Now() })
			awaitWithin(t, ctx.Done(), ttl+soon, "end of the lock")
			ended := time.Now()
			require.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)
			require.ErrorIs(t, lock.Err(), redislock.ErrLost)
			assert.Less(t, ended.Sub(<-deadline), 2*time.Millisecond, "the handle may outlive the key")
			assert.Greater(t, ended.Sub(passed), ttl-ttl/50-50*time.Millisecond, "the lock was given up early")
			silence.end(r)
			r.awaitIdle(t, 2*soon)
			assert.Len(t, r.log.matching("lock lost", name), 1)
		})
	}
}

// The lease starts when the request is sent, however late the reply arrives.
func TestServerLeaseStartsAtSendTime(t *testing.T) {
	t.Parallel()
	const ttl, late = 3 * time.Second, 400 * time.Millisecond
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	_, err := lk.Inspect(ctx, "warm up")
	require.NoError(t, err)
	r.relay.Delay(late)
	check := func(method string, begin time.Time, lock *redislock.Lock) {
		assert.GreaterOrEqual(t, time.Since(begin), late, method)
		assert.Less(t, lock.Until().Sub(begin), ttl+late/4, method)
		assert.Greater(t, lock.Until().Sub(begin), ttl-ttl/20, method)
	}
	begin := time.Now()
	lock := hold(t, lk, "a", ttl)
	check("TryAcquire", begin, lock)

	begin = time.Now()
	require.NoError(t, lock.Extend(ctx, ttl))
	check("Extend", begin, lock)

	begin = time.Now()
	resumed, err := lk.Resume(ctx, "a", lock.Token(), ttl, redislock.WithWatchdog())
	require.NoError(t, err)
	check("Resume", begin, resumed)

	before := resumed.Until()
	r.await(t, r.nthRequest(1, r.opOn("renew", "a")), "renewal")
	begin = time.Now() // after the renewal was sent
	require.Eventually(t, func() bool { return resumed.Until().After(before) }, soon, tick)
	check("renewal", begin, resumed)

	waiting := goCall(func() (*redislock.Lock, error) { return lk.Acquire(ctx, "a", ttl) })
	require.NoError(t, resumed.Release(ctx))
	lock, err = waiting(t)
	require.NoError(t, err)
	assert.Less(t, time.Until(lock.Until()), ttl-late/2, "Acquire that waited")
	require.NoError(t, lock.Release(ctx))
	r.relay.Delay(0)
}

// The lock survives a single failed renewal of any kind.
func TestServerLockSurvivesFailedRenewal(t *testing.T) {
	t.Parallel()
	const ttl = 1500 * time.Millisecond
	r := newRig(t)
	lk := r.locker(t, shortTimeouts)
	failures := map[string]redisserver.Action{
		"BUSY":              redisserver.ReplyWith("-BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.\r\n"),
		"LOADING":           redisserver.ReplyWith("-LOADING Redis is loading the dataset in memory\r\n"),
		"READONLY":          redisserver.ReplyWith("-READONLY You can't write against a read only replica.\r\n"),
		"READONLY in Lua":   redisserver.ReplyWith("-ERR Error running script (call to f_1): @user_script:1: -READONLY You can't write against a read only replica.\r\n"),
		"TRYAGAIN":          redisserver.ReplyWith("-TRYAGAIN Multiple keys request during rehashing of slot\r\n"),
		"CLUSTERDOWN":       redisserver.ReplyWith("-CLUSTERDOWN The cluster is down\r\n"),
		"MASTERDOWN":        redisserver.ReplyWith("-MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.\r\n"),
		"NOREPLICAS":        redisserver.ReplyWith("-NOREPLICAS Not enough good replicas to write.\r\n"),
		"max clients":       redisserver.ReplyWith("-ERR max number of clients reached\r\n"),
		"NOSCRIPT":          redisserver.ReplyWith("-NOSCRIPT No matching script. Please use EVAL.\r\n"),
		"EOF before":        redisserver.DropRequest,
		"EOF after":         redisserver.DropReply,
		"reply swallowed":   redisserver.SwallowReply,
		"request swallowed": redisserver.SwallowRequest,
	}
	var wg sync.WaitGroup
	for failure, action := range failures {
		wg.Go(func() {
			lock, err := lk.TryAcquire(t.Context(), failure, ttl, redislock.WithWatchdog())
			if !assert.NoError(t, err) {
				return
			}
			fault := r.relay.Once(r.opOn("renew", failure), action)
			if !assert.True(t, eventually(soon, func() bool { return fault.Count() > 0 }), "%s: no renewal, %v", failure, lock.Err()) {
				return
			}
			failedAt := lock.Until()
			renewed := func() bool { return lock.Until().Sub(failedAt) > ttl/2 } // more than one renewal later
			assert.True(t, eventually(soon, renewed), "%s: not renewed", failure)
			assert.NoError(t, lock.Err(), failure)
			assert.NoError(t, lock.Release(t.Context()), failure)
			assert.Empty(t, r.value(t, failure), failure)
		})
	}
	wg.Wait()
	r.awaitIdle(t, soon)
	for _, line := range r.log.matching() {
		assert.Contains(t, line, "renewing a lock fails", "only repeated renewal timeouts may be logged")
	}
}

func TestServerRenewalContinuesAfterDisconnect(t *testing.T) {
	t.Parallel()
	const ttl = 600 * time.Millisecond
	r := newRig(t)
	lk := r.locker(t, shortTimeouts)
	for range 2 { // repeat with a new lock of the same name
		lock := hold(t, lk, "a", ttl, redislock.WithWatchdog())
		for range 3 {
			renewals := r.nthRequest(1, r.opOn("renew", "a"))
			r.relay.Cut()
			r.await(t, renewals, "renewal after the connections were cut")
			require.NoError(t, lock.Err())
		}
		before := lock.Until()
		require.Eventually(t, func() bool { return lock.Until().After(before) }, ttl, tick)
		require.NoError(t, lock.Release(t.Context()))
	}
	r.awaitIdle(t, soon)
	assert.Empty(t, r.log.matching())
}

// losses are the ways to lose a held key, each with the value it leaves behind.
var losses = map[string]struct {
	inject func(t *testing.T, r *rig, name string)
	left   string
}{
	"taken over": {func(t *testing.T, r *rig, name string) {
		require.NoError(t, r.direct.Set(t.Context(), keyOf(name), "other", time.Minute).Err())
	}, "other"},
	"deleted": {func(t *testing.T, r *rig, name string) {
		require.NoError(t, r.direct.Del(t.Context(), keyOf(name)).Err())
	}, ""},
	"expired": {func(t *testing.T, r *rig, name string) {
		require.NoError(t, r.direct.PExpire(t.Context(), keyOf(name), time.Millisecond).Err())
		r.awaitFree(t, name, soon)
	}, ""},
	"flushed": {func(t *testing.T, r *rig, _ string) {
		require.NoError(t, r.direct.FlushAll(t.Context()).Err())
	}, ""},
	"evicted": {func(t *testing.T, r *rig, name string) {
		ctx := t.Context()
		require.NoError(t, r.direct.ConfigSet(ctx, "maxmemory-policy", "allkeys-lru").Err())
		require.NoError(t, r.direct.ConfigSet(ctx, "maxmemory", "1").Err())
		r.awaitFree(t, name, soon)
		require.NoError(t, r.direct.ConfigSet(ctx, "maxmemory", "0").Err())
	}, ""},
}

func TestServerLossIsReportedOnceByNextRenewal(t *testing.T) {
	t.Parallel()
	const ttl = 600 * time.Millisecond
	r := newRig(t)
	lk := r.locker(t)
	for loss, how := range losses {
		t.Run(loss, func(t *testing.T) {
			name := t.Name()
			lock := hold(t, lk, name, ttl, redislock.WithWatchdog())
			ctx, cancel := lock.Context(t.Context())
			defer cancel()
			how.inject(t, r, name)
			awaitWithin(t, ctx.Done(), ttl/3+100*time.Millisecond, "end of the lock")
			require.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)
			require.ErrorIs(t, lock.Err(), redislock.ErrLost)
			r.awaitIdle(t, soon) // renewal has stopped

			require.ErrorIs(t, lock.Extend(t.Context(), time.Minute), redislock.ErrNotHeld)
			_, err := lock.TTL(t.Context())
			require.ErrorIs(t, err, redislock.ErrNotHeld)
			assert.Equal(t, how.left, r.value(t, name))
			require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
			assert.Equal(t, how.left, r.value(t, name))
			require.ErrorIs(t, lock.Err(), redislock.ErrLost)
			assert.Len(t, r.log.matching("lock lost", name), 1)
		})
	}
}

func TestServerExtendAndReleaseOfALostLockWriteNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk := r.locker(t)
	for loss, how := range losses {
		for first, call := range map[string]func(context.Context, *redislock.Lock) error{
			"Extend":  func(ctx context.Context, l *redislock.Lock) error { return l.Extend(ctx, time.Minute) },
			"Release": func(ctx context.Context, l *redislock.Lock) error { return l.Release(ctx) },
			"TTL":     func(ctx context.Context, l *redislock.Lock) error { _, err := l.TTL(ctx); return err },
			"Resume": func(ctx context.Context, l *redislock.Lock) error {
				_, err := lk.Resume(ctx, l.Name(), l.Token(), time.Minute)
				return err
			},
		} {
			t.Run(loss+"/"+first, func(t *testing.T) {
				name := t.Name()
				lock := hold(t, lk, name, time.Minute)
				how.inject(t, r, name)
				require.ErrorIs(t, call(t.Context(), lock), redislock.ErrNotHeld)
				assert.Equal(t, how.left, r.value(t, name))
				if how.left != "" {
					assert.LessOrEqual(t, r.direct.PTTL(t.Context(), keyOf(name)).Val(), time.Minute)
				}
				if first == "Extend" || first == "Release" {
					require.ErrorIs(t, lock.Err(), redislock.ErrLost)
				}
			})
		}
	}
}

func TestServerWithLockReportsLoss(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk := r.locker(t)
	for loss, how := range losses {
		t.Run(loss+"/while fn runs", func(t *testing.T) {
			name := t.Name()
			err := lk.WithLock(t.Context(), name, 300*time.Millisecond, func(ctx context.Context, _ *redislock.Lock) error {
				how.inject(t, r, name)
				awaitWithin(t, ctx.Done(), soon, "end of fn's context")
				assert.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)
				return nil
			})
			require.ErrorIs(t, err, redislock.ErrLost)
			require.ErrorIs(t, err, redislock.ErrNotHeld)
			assert.Equal(t, how.left, r.value(t, name))
		})
		t.Run(loss+"/unnoticed until the release", func(t *testing.T) {
			name := t.Name()
			err := lk.WithLock(t.Context(), name, time.Minute, func(context.Context, *redislock.Lock) error {
				how.inject(t, r, name)
				return nil
			})
			require.ErrorIs(t, err, redislock.ErrNotHeld)
			assert.Equal(t, how.left, r.value(t, name))
		})
	}
}

func TestServerMaxHoldStopsRenewal(t *testing.T) {
	t.Parallel()
	const maxHold, ttl = 500 * time.Millisecond, 600 * time.Millisecond
	r := newRig(t)
	lk, other := r.locker(t), r.locker(t)
	begin := time.Now()
	bounded, cancel := context.WithTimeout(t.Context(), 2*soon)
	defer cancel()
	endless := make(chan error, 1)
	inside := make(chan struct{})
	go func() {
		endless <- lk.WithLock(bounded, "a", ttl, func(ctx context.Context, _ *redislock.Lock) error {
			close(inside)
			<-ctx.Done()
			assert.ErrorIs(t, context.Cause(ctx), redislock.ErrLost)
			assert.Greater(t, time.Since(begin), maxHold, "renewal stopped before the maximum hold")
			return nil
		}, redislock.WithMaxHold(maxHold))
	}()
	r.await(t, inside, "acquisition")
	ctx, stop := context.WithTimeout(t.Context(), soon)
	defer stop()
	lock, err := other.Acquire(ctx, "a", time.Minute)
	require.NoError(t, err)
	assert.LessOrEqual(t, redisserver.Since(begin), maxHold+ttl+200*time.Millisecond)
	require.ErrorIs(t, <-endless, redislock.ErrLost)
	assert.Equal(t, lock.Token(), r.value(t, "a"))
	require.NoError(t, lock.Release(t.Context()))
}

// Every request, including a renewal, recovers from NOSCRIPT.
func TestServerReloadsForgottenScripts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	flush := func() { require.NoError(t, r.direct.ScriptFlush(ctx).Err()) }
	for range 3 {
		flush()
		lock, err := lk.Acquire(ctx, "a", time.Minute)
		require.NoError(t, err)
		flush()
		_, err = lk.TryAcquire(ctx, "a", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		flush()
		require.NoError(t, lock.Extend(ctx, time.Minute))
		flush()
		_, err = lock.TTL(ctx)
		require.NoError(t, err)
		flush()
		info, err := lk.Inspect(ctx, "a")
		require.NoError(t, err)
		assert.Equal(t, lock.Token(), info.Token)
		flush()
		resumed, err := lk.Resume(ctx, "a", lock.Token(), time.Minute)
		require.NoError(t, err)
		assert.Equal(t, lock.Fence(), resumed.Fence())
		flush()
		require.NoError(t, lock.Release(ctx))
		assert.Empty(t, r.value(t, "a"))
	}
	t.Run("renewal", func(t *testing.T) {
		evalsha := redisserver.And(redisserver.Command("evalsha"), r.opOn("renew", "b"))
		forgotten := r.relay.Always(evalsha, redisserver.ReplyWith("-NOSCRIPT No matching script. Please use EVAL.\r\n"))
		lock := hold(t, lk, "b", 300*time.Millisecond, redislock.WithWatchdog())
		r.await(t, r.nthRequest(4, evalsha), "renewals")
		require.NoError(t, lock.Err())
		require.Eventually(t, func() bool { return forgotten.Count() >= 4 }, soon, tick)
		require.NoError(t, lock.Release(ctx))
	})
	assert.Empty(t, r.log.matching())
}

func TestServerConcurrentScriptFlush(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, stop := context.WithCancel(t.Context())
	var storm, work sync.WaitGroup
	for range 2 {
		storm.Go(func() {
			for ctx.Err() == nil {
				_ = r.direct.ScriptFlush(ctx).Err()
			}
		})
	}
	lk := r.locker(t)
	watched := hold(t, lk, "watched", time.Second, redislock.WithWatchdog())
	for range 4 {
		work.Go(func() {
			for range 60 {
				err := lk.WithLock(ctx, "a", time.Minute, func(ctx context.Context, lock *redislock.Lock) error {
					return lock.Extend(ctx, time.Minute)
				})
				assert.NoError(t, err)
			}
		})
	}
	work.Wait()
	assert.NoError(t, watched.Err())
	assert.NoError(t, watched.Release(ctx))
	stop()
	storm.Wait()
	assert.Empty(t, r.log.matching())
	calls := r.direct.Info(t.Context(), "commandstats").Val()
	assert.True(t, strings.Contains(calls, "cmdstat_eval:"), "flushing never forced an EVAL")
}
