package redisserver

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
)

// otherNode returns a node other than s.
func otherNode(c *Cluster, s *Server) *Server {
	for _, node := range c.nodes {
		if node != s {
			return node
		}
	}
	panic("unreachable")
}

func TestMigratingSlotRepliesAskAndTryAgain(t *testing.T) {
	t.Parallel()
	c := StartCluster(t, 3, 0)
	client := c.Client(t)
	for _, key := range []string{"{slot}moved", "{slot}left"} {
		require.NoError(t, client.Set(testContext(t), key, key, 0).Err())
	}
	m := c.BeginMigration(t, "{slot}", otherNode(c, c.Primary(t, "{slot}")))
	m.MoveKeys(t)
	m.MoveKeys(t, "{slot}moved", "{slot}none")
	require.Same(t, m.From, c.Primary(t, "{slot}"))

	from := m.From.Client(t, NoRetry)
	require.NoError(t, from.Get(testContext(t), "{slot}left").Err())
	require.ErrorContains(t, from.Get(testContext(t), "{slot}moved").Err(), fmt.Sprintf("ASK %d %s", c.Slot(t, "{slot}"), m.To.Addr()))
	// In Redis 6 it is the target node that rejects a command on split keys.
	require.Regexp(t, "TRYAGAIN|ASK", from.MGet(testContext(t), "{slot}left", "{slot}moved").Err().Error())
	to := m.To.Client(t, NoRetry).Conn()
	defer to.Close()
	require.NoError(t, to.Do(testContext(t), "asking").Err())
	require.ErrorContains(t, to.MGet(testContext(t), "{slot}left", "{slot}moved").Err(), "TRYAGAIN")
	require.Equal(t, "{slot}moved", client.Get(testContext(t), "{slot}moved").Val())

	m.Finish(t)
	require.Same(t, m.To, c.Primary(t, "{slot}"))
	require.Len(t, client.MGet(testContext(t), "{slot}left", "{slot}moved").Val(), 2)
	require.ErrorContains(t, from.Get(testContext(t), "{slot}left").Err(), "MOVED")
}
