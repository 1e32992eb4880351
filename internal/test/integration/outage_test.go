package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A waiter outlasts an outage, and a new call does not mistake it for
// contention.
func TestServerWaiterSurvivesOutage(t *testing.T) {
	t.Parallel()
	for outage, how := range map[string]struct{ begin, end func(*rig) }{
		"killed":     {func(r *rig) { r.server.Kill() }, func(r *rig) { r.server.Restart() }},
		"paused":     {func(r *rig) { r.server.Pause() }, func(r *rig) { r.server.Resume() }},
		"cut off":    {(*rig).disconnect, (*rig).reconnect},
		"black hole": {func(r *rig) { r.relay.BlackHole(true) }, func(r *rig) { r.relay.BlackHole(false) }},
	} {
		t.Run(outage, func(t *testing.T) {
			t.Parallel()
			r := newRig(t, redisserver.WithPersistence())
			r.server.Do(t, "SET", keyOf("a"), "other")
			wait := r.startWaiter(t.Context(), t, r.poller(t, ioTimeout(time.Second)), "a", time.Hour)

			how.begin(r)
			_, err := r.locker(t, ioTimeout(100*time.Millisecond)).TryAcquire(t.Context(), "a", time.Hour)
			require.Error(t, err)
			assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
			require.True(t, eventually(func() bool { return len(r.log.matching("waiting for a lock")) > 0 }), "no warning")

			how.end(r)
			r.server.Do(t, "DEL", keyOf("a"))
			r.finishWaiter(t, wait)
		})
	}
}

// A holder and a waiter both survive an interruption that spans a renewal.
func TestServerHolderAndWaiterSurviveStalls(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const ttl, seconds = 12 * time.Second, 5
	const spin = `local began = redis.call('TIME')[1] repeat until redis.call('TIME')[1] - began > 1`
	for stall, commands := range map[string][][]any{
		"CLIENT PAUSE":       {{"CLIENT", "PAUSE", 1000 * seconds}},
		"CLIENT PAUSE WRITE": {{"CLIENT", "PAUSE", 1000 * seconds, "WRITE"}},
		"CLIENT KILL":        {{"CLIENT", "KILL", "TYPE", "normal"}},
		"BUSY":               {{"CONFIG", "SET", "lua-time-limit", 20}, {"DEBUG", "SLEEP", 3}, {"EVAL", spin, 0}},
	} {
		t.Run(stall, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			holder := hold(t, r.locker(t), "a", ttl, redislock.WithWatchdog())
			wait := r.startWaiter(t.Context(), t, r.poller(t), "a", time.Hour)
			for _, command := range commands {
				r.server.Do(t, command...)
			}
			awaitRenewal(t, holder)
			r.checkAndRelease(t, holder)
			assert.Greater(t, r.finishWaiter(t, wait).Fence(), holder.Fence())
			assert.Empty(t, r.log.losses())
		})
	}
}

func TestServerRestartWithWaiters(t *testing.T) {
	t.Parallel()
	for kind, opts := range map[string][]redisserver.Option{"with data": {redisserver.WithPersistence()}, "without data": nil} {
		for how, stop := range map[string]func(*redisserver.Server){"restarted": func(*redisserver.Server) {}, "killed": (*redisserver.Server).Kill} {
			t.Run(kind+"/"+how, func(t *testing.T) {
				t.Parallel()
				r := newRig(t, opts...)
				ctx := t.Context()
				holder := hold(t, r.locker(t), "a", time.Hour)
				lk, other := r.slowPoller(t), r.slowPoller(t)
				first := r.startWaiter(ctx, t, lk, "a", time.Minute)
				second := r.startWaiter(ctx, t, other, "a", time.Minute)
				stop(r.server)
				r.server.Restart()
				if kind == "with data" {
					back := func() bool { return len(r.inboxes()) == 2 && r.queued("a") == 2 }
					require.Eventually(t, back, soon, tick)
					assert.Equal(t, holder.Token(), r.value(t, "a"))
					require.NoError(t, holder.Release(ctx))
				}
				// If the queue was lost, the waiters retry in arbitrary order.
				serveAll(t, holder.Fence(), first, second)
				r.awaitClean(t)
			})
		}
	}
}

// Every request recovers from NOSCRIPT.
func TestServerReloadsForgottenScripts(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, lk := t.Context(), r.locker(t)
	flush := func() { require.NoError(t, r.direct.ScriptFlush(ctx).Err()) }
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
	assert.Empty(t, r.log.matching())
}

func TestServerFencesGrowWhateverHappens(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk := r.locker(t)
	last := hold(t, lk, "a", time.Hour)
	var recorded int64
	for i, event := range []func(){
		func() { releaseEach(t, last) },
		func() { r.server.Do(t, "PEXPIRE", keyOf("a"), 1) },
		func() { r.server.Do(t, "DEL", keyOf("a"), fenceOf("a")) },
		func() { r.server.Do(t, "FLUSHALL") },
		r.server.Restart, // without persistence
		func() { r.server.Kill(); r.server.Restart() },
		func() { // simulate the server's clock going back an hour
			recorded = last.Fence() + time.Hour.Microseconds()
			r.server.Do(t, "SET", fenceOf("a"), recorded, "EX", 3600)
			releaseEach(t, last)
		},
		func() { releaseEach(t, last) },
	} {
		event()
		next := holdEventually(t, lk, "a") // the pool may hold connections to the old process
		assert.Greater(t, next.Fence(), max(last.Fence(), recorded), "after event %d", i)
		last = next
	}
}
