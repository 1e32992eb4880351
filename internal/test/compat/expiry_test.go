package compat_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// The fourth release marks the first ticket when the holder renews. If the lease
// then ends, it grants that waiter a short lease on trial, while the working tree
// has all waiters register again. The order is not checked, since either passes
// over a waiter that a busy machine delays.
func TestFleetServesMarkedTicketAfterExpiry(t *testing.T) {
	redisserver.Long(t)
	type roles struct{ finder, waiter version }
	cases := []roles{{current, secondRelease}, {current, thirdRelease}}
	for _, old := range releasesFrom(fourthRelease) {
		cases = append(cases, roles{old, current}, roles{current, old})
	}
	for _, c := range cases {
		t.Run(fmt.Sprint(c.finder, " serves ", c.waiter), func(t *testing.T) {
			server := redisserver.Start(t)
			holder, finder := startWorker(t, fourthRelease, server), startWorker(t, c.finder, server)
			fence := holder.acquire("")
			waiters, granted := make(map[string]*worker), make(map[string]func() int64)
			for _, name := range []string{"first", "second"} {
				waiters[name] = startWorker(t, c.waiter, server)
				granted[name] = waiters[name].enqueue("Acquire", name)
			}
			require.NoError(t, holder.call("Extend", fence, nil))
			const fraction = `return tostring(redis.call('ZRANGE', KEYS[1], 0, 0, 'WITHSCORES')[2] % 1)`
			require.Equal(t, "0.5", server.Do(t, "EVAL", fraction, 1, "{lock:"+lockName+"}:queue"))

			server.Do(t, "DEL", "lock:"+lockName)
			require.Error(t, finder.call("TryAcquire", "", nil))
			for range waiters {
				info := finder.await(func(c *assert.CollectT, info redislock.Info) {
					assert.Greater(c, info.TTL, time.Minute, "a full lease")
				})
				next := granted[info.Metadata]()
				require.Greater(t, next, fence)
				waiters[info.Metadata].release(next)
				fence = next
			}
		})
	}
}

// Each version announces a minimum hold in its own way. The release falls between
// two of the waiter's own checks, about 3 and 5 s after it joined, so only the
// announcement gets it the lock promptly. Further rounds allow for a busy machine.
func TestFleetNoticesEndOfMinimumHold(t *testing.T) {
	redisserver.Long(t)
	const work, hold, prompt = 3300 * time.Millisecond, 3600 * time.Millisecond, 500 * time.Millisecond
	withFormat3Releases(t, func(t *testing.T, from, to version) {
		t.Parallel()
		server := redisserver.Start(t)
		holder, waiter := startWorker(t, from, server), startWorker(t, to, server)
		var idle time.Duration
		for range 5 {
			fence := holder.acquireBy("AcquireWithMinHold", hold)
			granted := waiter.enqueue("Acquire", "")
			time.Sleep(time.Until(time.UnixMicro(fence).Add(work)))
			holder.release(fence)
			next := granted()
			waiter.release(next)
			idle = time.Duration(next-fence)*time.Microsecond - hold
			require.GreaterOrEqual(t, idle, -tick)
			if idle < prompt {
				break
			}
		}
		require.Less(t, idle, prompt)
	})
}
