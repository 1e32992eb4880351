package redlock

import (
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// Other goroutines read the Spec without the claim's mutex.
func TestReleaseLeavesSpecUnchanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := func(id string) *fakeServer { return &fakeServer{id: id, reply: transport.ReplyDone} }
		q, err := newQuorum(server("a"), server("b"), server("c"))
		require.NoError(t, err)
		q.cfg.Scripts = protocol.Load(os.DirFS("../.."))
		keys, err := protocol.Naming{}.KeysFor("a")
		require.NoError(t, err)
		spec := protocol.Spec{Keys: keys, TTL: time.Second}
		c := q.Claim(spec).(*claim)

		reply, err := c.Release(t.Context(), backend.ReleaseAttempt{TTL: time.Hour})
		require.NoError(t, err)
		require.True(t, reply.Found)
		require.Equal(t, spec, *c.LockSpec())
		c.mu.Lock() // the slowest server's vote may still be counted
		defer c.mu.Unlock()
		require.Equal(t, time.Hour, c.cleanupTask(t.Context(), q.nodes[0], c.states[0].State).TTL, "cleanup outlasts an extended lease")
	})
}
