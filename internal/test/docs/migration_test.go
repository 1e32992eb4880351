package docs

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// counterpart returns what docs/migration.md gives in place of old.
func counterpart(t *testing.T, old string) string {
	t.Helper()
	for _, row := range tableRows("This package", readPage(t, "docs/migration.md")) {
		if strings.Contains(row[0], old) {
			return row[1]
		}
	}
	t.Fatalf("no row for %q", old)
	return ""
}

func TestRateLimitRunsOncePerPeriodWithoutLoss(t *testing.T) {
	advice := counterpart(t, "limit a job's rate")
	require.Contains(t, advice, "`TryAcquire`")
	for name, defaults := range map[string][]redislock.AcquireOption{"plain": nil, "watchdog": {redislock.WithWatchdog()}} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
				var losses atomic.Int32
				locker := redislock.New(r.Client(), redislock.WithDefaults(defaults...),
					redislock.WithObserver(func(_ context.Context, e redislock.Event) {
						if e.Kind == redislock.EventLost {
							losses.Add(1)
						}
					}))
				runs := 0
				for start := time.Now(); time.Since(start) < 5*time.Minute; time.Sleep(7 * time.Second) {
					lock, err := locker.TryAcquire(t.Context(), "digest", time.Minute)
					if err != nil {
						require.ErrorIs(t, err, redislock.ErrNotAcquired)
						continue
					}
					defer lock.Detach() // stops the watchdog if the advice does not
					if strings.Contains(advice, "`Detach`") {
						lock.Detach()
					}
					runs++
				}
				require.Equal(t, 5, runs)
				require.Zero(t, losses.Load())
			})
		})
	}
}
