package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// lossy are the ways to lose one request or its reply.
var lossy = map[string]redisserver.Action{
	"reply swallowed":   redisserver.SwallowReply,
	"reply dropped":     redisserver.DropReply,
	"request swallowed": redisserver.SwallowRequest,
	"request dropped":   redisserver.DropRequest,
}

func TestServerCallsSurviveLostReplies(t *testing.T) {
	t.Parallel()
	for loss, action := range lossy {
		t.Run(loss, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			var faults []*redisserver.Rule
			for _, script := range []string{"acquire", "extend", "release"} {
				faults = append(faults, r.relay.Once(runs(script, "a"), action))
			}
			lock := hold(t, r.locker(t, ioTimeout(time.Second)), "a", time.Minute)
			require.NoError(t, lock.Extend(t.Context(), time.Hour))
			assert.Greater(t, r.direct.PTTL(t.Context(), lock.Key()).Val(), time.Minute)
			r.checkAndRelease(t, lock)
			r.awaitFree(t, "a")
			for _, fault := range faults {
				assert.Equal(t, 1, fault.Count())
			}
			assert.Empty(t, r.log.losses())
		})
	}
}
