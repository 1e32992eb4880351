package api

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
)

// rejectLogins returns a Locker on a cluster client whose connections have
// expired, and whose next n logins fail.
func (r *fakeRedis) rejectLogins(n int32) *redislock.Locker {
	client := r.cluster()
	client.Options().Password = "secret"
	client.Options().ConnMaxIdleTime = time.Second
	lk := r.lockerOn(client)
	lock, err := lk.TryAcquire(r.T.Context(), "first", time.Minute)
	require.NoError(r.T, err)
	require.NoError(r.T, lock.Release(r.T.Context()))

	var rejected atomic.Int32
	r.OnCommand(func(cmd string, _ ...string) string {
		// go-redis falls back to AUTH after a failed HELLO.
		if cmd == "HELLO" && rejected.Load() < n || cmd == "AUTH" && rejected.Add(1) <= n {
			return "WRONGPASS invalid username-password pair or user is disabled."
		}
		return ""
	})
	time.Sleep(2 * time.Second)
	return lk
}

// A cluster client resends a batch after a rejected login. The commands get that
// error after one rejection in go-redis 9.22, and after two in 9.24.
func TestBatchSurvivesLostReplyAfterRejectedLogin(t *testing.T) {
	for _, logins := range []int32{1, 2} {
		t.Run(fmt.Sprint(logins), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.rejectLogins(logins)
				r.Net.Fail(opAcquire, memnet.CutReply, 1)
				locks, err := lk.AcquireAll(t.Context(), []string{"a", "b", "c"}, time.Minute)
				if err == nil {
					err = locks.Release(t.Context())
				}
				require.NoError(t, lk.Drain(t.Context()))
				require.Empty(t, r.LockKeys())
				require.NoError(t, err)
			})
		})
	}
}

func TestUnwrittenBatchReportsRejectedLogin(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.rejectLogins(1000)
		_, err := lk.AcquireAll(t.Context(), []string{"a", "b", "c"}, time.Minute)
		require.ErrorContains(t, err, "WRONGPASS")

		start := time.Now()
		require.NoError(t, lk.Drain(t.Context()))
		require.Zero(t, time.Since(start), "there should be nothing to undo")
	})
}
