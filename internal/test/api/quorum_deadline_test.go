package api

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/sibling"
)

// One reader's deadline cuts its first attempt short. A second reader has seen
// the name held by then, and goes on waiting.
func TestQuorumWarnsOfOutageButNotOfReadersDeadline(t *testing.T) {
	const deadline = 200 * time.Millisecond
	for name, c := range map[string]struct {
		then     func(*fakeRedis)
		warnings int
	}{
		"name stays held": {func(*fakeRedis) {}, 0},
		"name is freed":   {func(r *fakeRedis) { r.Del("lock:a") }, 0},
		"servers go down": {func(r *fakeRedis) { r.Net.Down() }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				q.acquire("loads the scripts", time.Hour).Detach()
				for _, r := range q.nodes {
					r.AddLatency()
					r.TakeOver("lock:a")
					r.SetTTL("lock:a", 5*time.Second)
					time.AfterFunc(2*deadline, r.Net.DelayReply(opAcquire))
				}
				ctx, cancel := sibling.WithTimeout(t.Context(), deadline)
				defer cancel()
				hurried := waitFor(ctx, q.Locker, "a", time.Minute, redislock.WithShared())
				synctest.Wait()
				patient := waitFor(t.Context(), q.Locker, "a", time.Minute, redislock.WithShared())
				time.Sleep(deadline / 2)
				for _, r := range q.nodes {
					c.then(r)
				}
				require.Error(t, (<-hurried).err)

				time.Sleep(10 * time.Second)
				for _, r := range q.nodes {
					r.Net.Up()
				}
				got := <-patient
				require.NoError(t, got.err)
				require.NoError(t, got.lock.Release(t.Context()))
				time.Sleep(cleanupWindow)
				require.Len(t, q.nodes[0].Logged(outageWarning), c.warnings)
			})
		})
	}
}
