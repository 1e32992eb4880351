package docs

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// docs/deployments.md recommends these clients. Package integration tests the
// timeouts under Sentinel against real servers.
func recommendedClients() (*redis.Client, *redis.ClusterClient, *redis.Client) {
	// One server, or each server of a quorum.
	single := redis.NewClient(&redis.Options{
		Addr:          "redis1:6379",
		DialerRetries: 1,
		DialTimeout:   time.Second,
	})

	cluster := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs:         []string{"node1:6379", "node2:6379", "node3:6379"},
		DialerRetries: 1,
		DialTimeout:   time.Second,
	})

	// Under Sentinel, keep DialTimeout (5 s by default) above ReadTimeout.
	sentinel := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:    "primary",
		SentinelAddrs: []string{"sentinel1:26379", "sentinel2:26379", "sentinel3:26379"},
		ReadTimeout:   time.Second,
	})
	return single, cluster, sentinel
}

// Nothing is sent, so the addresses need not exist.
func TestRecommendedClients(t *testing.T) {
	single, cluster, sentinel := recommendedClients()
	defer single.Close()
	defer cluster.Close()
	defer sentinel.Close()

	require.Greater(t, sentinel.Options().DialTimeout, sentinel.Options().ReadTimeout)
	_, err := redislock.New(cluster).TryAcquire(t.Context(), "sync:{}", time.Minute)
	require.ErrorIs(t, err, redislock.ErrInvalidName, "docs/usage.md gives this name as an example")
}
