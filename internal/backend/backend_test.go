package backend

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	_ "github.com/redislock/redislock/internal/test/onethread"
)

// A release hands the lock over at once, and its retry finds the next holder.
func TestCoarseClockShowsNoLossThatDidNotHappen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for i := range 100 {
			sent := time.Now()
			time.Sleep(5*time.Millisecond + time.Duration(i)*37*time.Microsecond)
			r := protocol.ReleaseReply{LastFence: sent.UnixMilli() * 1000, Server: time.Now().UnixMilli() * 1000}
			require.False(t, TakenBefore(sent, r, 1, false))
			r.LastFence -= 3000
			require.True(t, TakenBefore(sent, r, 1, false))
		}
	})
}
