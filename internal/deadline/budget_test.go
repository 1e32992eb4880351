package deadline

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	_ "github.com/redislock/redislock/internal/test/onethread"
)

// after returns a channel that is closed after d.
func after(d time.Duration) <-chan struct{} {
	c := make(chan struct{})
	time.AfterFunc(d, func() { close(c) })
	return c
}

func TestBudget(t *testing.T) {
	const s = time.Second
	type wait struct {
		event  time.Duration // when the awaited channel is closed
		ok     bool
		waited time.Duration
	}
	for name, c := range map[string]struct {
		limit, cancel time.Duration
		waits         []wait
	}{
		"waits share the limit": {3 * s, time.Hour, []wait{{s, true, s}, {s, true, s}, {2 * s, false, s}, {s, false, 0}, {0, true, 0}}},
		"no limit":              {0, time.Hour, []wait{{time.Minute, true, time.Minute}}},
		"grace after cancel":    {time.Minute, s, []wait{{time.Hour, false, 3 * s}, {s, false, 0}}},
		"waits share the grace": {0, s, []wait{{2 * s, true, 2 * s}, {s / 2, true, s / 2}, {s, false, s / 2}}},
		"limit within grace":    {2 * s, s, []wait{{time.Hour, false, 2 * s}}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				b, start := Budget{Limit: c.limit, Cancel: after(c.cancel), Grace: 2 * s}, time.Now()
				for _, w := range c.waits {
					done, before := after(w.event), time.Now()
					synctest.Wait()
					require.Equal(t, w.ok, b.Wait(done))
					require.Equal(t, w.waited, time.Since(before))
					if !w.ok {
						require.Equal(t, time.Since(start), b.Waited())
					}
				}
			})
		})
	}
}
