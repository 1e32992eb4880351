package transport

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// A client without a topology tries to load one on every lookup.
func TestNodeForDoesNotBlockAfterRefusedTopology(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := new(fakeServer) // refuses CLUSTER SLOTS
		client := redis.NewClusterClient(&redis.ClusterOptions{
			Addrs: []string{"127.0.0.1:6379"}, Dialer: s.dial, Protocol: 2, DisableIdentity: true,
		})
		defer client.Close()
		conn := NewConn(NewEngine(client, Config{Cluster: client}))
		_, _, err := conn.Send(t.Context(), testRequest())
		require.ErrorContains(t, err, "unknown command")

		s.silent.Store(true)
		start := time.Now()
		_, on := conn.NodeFor("key")
		require.Nil(t, on)
		require.Zero(t, time.Since(start))
	})
}
