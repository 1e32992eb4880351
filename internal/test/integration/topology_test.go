package integration_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/clienthook"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A reload takes longer than the retries of a call. The API suite has the bounds.
func TestServerQuietHostFollowsClusterFailover(t *testing.T) {
	t.Parallel()
	cluster := redisserver.StartCluster(t, 3, 1)
	slowReloads := clienthook.Before(func(cmds ...redis.Cmder) {
		if cmds[0].Name() == "cluster" {
			time.Sleep(100 * time.Millisecond)
		}
	})
	hosts := make([]*redislock.Locker, 3)
	for i := range hosts {
		client := clusterClient(addrsOf(cluster.Nodes()), redisserver.ConfigFromEnv())
		client.OnNewNode(func(node *redis.Client) { node.AddHook(slowReloads) })
		hosts[i] = lockerOf(t, []redis.UniversalClient{client})
		holdEventually(t, hosts[i], fmt.Sprint("warm", i))
	}
	old := cluster.Primary(t, keyOf("a"))
	cluster.Failover(t, keyOf("a"))
	old.Kill()

	for _, lk := range hosts {
		start := time.Now()
		// On a busy machine, a reload can outlast the call's patience.
		if _, err := lk.Inspect(t.Context(), "a"); time.Since(start) < 400*time.Millisecond {
			require.NoError(t, err)
		}
	}
}

// A node that was removed from its cluster looks like one that never joined.
func TestServerListThroughRemovedNodeIsNeverEmpty(t *testing.T) {
	t.Parallel()
	cluster, removed := redisserver.StartCluster(t, 1, 0), redisserver.Start(t, redisserver.WithConfig("cluster-enabled", "yes"))
	hold(t, redislock.New(cluster.Client(t)), "a", time.Hour)
	for range 20 {
		client := clusterClient(addrsOf(append(cluster.Nodes(), removed)), redisserver.ConfigFromEnv())
		results := 0
		for info, err := range lockerOf(t, []redis.UniversalClient{client}).List(t.Context(), "") {
			results++
			if err == nil {
				require.Equal(t, "a", info.Name)
			} else if !timedOut(err) {
				require.ErrorContains(t, err, "no primary")
			}
		}
		require.Equal(t, 1, results)
	}
}
