package integration_test

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// These tests concern go-redis 9.24 and later, which read a cluster's topology
// with CLUSTER SHARDS if they may.

// listsOnly reports whether List succeeds and finds nothing but name.
func listsOnly(t *testing.T, lk *redislock.Locker, name string) bool {
	found := 0
	for info, err := range lk.List(t.Context(), "") {
		if err != nil || info.Name != name {
			return false
		}
		found++
	}
	return found == 1
}

// With CLUSTER SHARDS, Redis 7.0 would still show the dead node as a primary.
func TestServerClusterFailsOverWithShardsDenied(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	s := startSite(t, "replicated cluster")
	s.options = new(logRecorder).options(nil) // without WithReplicas
	// One has the documented ACL. The other has all rights but that command.
	lockers := []*redislock.Locker{s.locker(t), redislock.New(s.cluster.Client(t), s.options...)}
	lock := hold(t, lockers[0], "a", time.Hour)
	s.cluster.WaitReady(t, soon) // wait for replication

	old := s.cluster.Primary(t, keyOf("a"))
	old.Kill()
	primary := s.cluster.WaitForPrimary(t, keyOf("a"), old, 2*soon)
	for _, lk := range lockers {
		assert.True(t, eventually(func() bool { return listsOnly(t, lk, "a") }), "List does not recover")
	}
	releaseEach(t, lock)
	requirePush(t, "a", lockers[0], lockers[1])
	assert.Zero(t, commandCalls(t, []*redisserver.Server{primary}, "cluster|shards"))
}

func TestServerClusterFailsOverWithShardsAllowed(t *testing.T) {
	t.Parallel()
	s := startSite(t, "replicated cluster")
	s.options = new(logRecorder).options(nil) // without WithReplicas
	s.setUser(t, "app", append(documentedACL(t), "+cluster|shards")...)
	lk := s.locker(t)
	lock := hold(t, lk, "a", time.Hour)
	// A failover could freeze a node of a later version.
	if strings.Contains(s.servers[0].Do(t, "INFO", "server").(string), "redis_version:7.0.") {
		s.cluster.Failover(t, keyOf("a"))
	}
	assert.True(t, eventually(func() bool { return listsOnly(t, lk, "a") }), "List fails")
	releaseEach(t, lock)
	requirePush(t, "a", lk, s.locker(t))
}
