package integration_test

import (
	"testing"
	"time"

	"github.com/redislock/redislock"
)

// forEachDeployment runs test against a single server, a cluster, a replicated
// primary and a quorum. Each call to locker returns an independent Locker that
// writes its warnings to log.
func forEachDeployment(t *testing.T, test func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, log *logRecorder)) {
	t.Run("single", func(t *testing.T) {
		t.Parallel()
		r := newRig(t)
		test(t, func(opts ...redislock.Option) *redislock.Locker {
			return r.lockerWith(r.relay.Client(t), opts...)
		}, r.log)
	})
	t.Run("cluster", func(t *testing.T) {
		t.Parallel()
		c := newClusterRig(t)
		test(t, func(opts ...redislock.Option) *redislock.Locker { return c.locker(t, opts...) }, c.log)
	})
	t.Run("replicas", func(t *testing.T) {
		t.Parallel()
		r := newReplicaRig(t, 1)
		test(t, func(opts ...redislock.Option) *redislock.Locker {
			return r.lockerWith(r.relay.Client(t), append(opts, redislock.WithReplicas(1, soon))...)
		}, r.log)
	})
	t.Run("quorum", func(t *testing.T) {
		t.Parallel()
		q := newQuorumRig(t, 3)
		test(t, func(opts ...redislock.Option) *redislock.Locker {
			return q.locker(t, append(opts, redislock.WithNodeTimeout(time.Second))...)
		}, q.nodes[0].log)
	})
}
