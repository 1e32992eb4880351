package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// Raising a record is a write, which a full server allows only after the lease is set.
// The quorum has two servers, so that each of them must count.
func TestServerQuorumRaisesRecordsWhileOutOfMemory(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 2)
	ctx, lk, full := t.Context(), q.locker(t), q.nodes[0]
	writer, reader := hold(t, lk, "writer", time.Minute), hold(t, lk, "reader", time.Minute, redislock.WithShared())
	for _, lock := range []*redislock.Lock{writer, reader} {
		for method, extend := range map[string]func() error{
			"Extend": func() error { return lock.Extend(ctx, time.Minute) },
			"Resume, which renews": func() error {
				resumed, err := lk.Resume(ctx, lock.Name(), lock.Token(), time.Minute)
				resumed.Detach()
				return err
			},
		} {
			full.outOfMemory(t, false)
			require.NoError(t, full.direct.Set(ctx, fenceOf(lock.Name()), 1, time.Hour).Err())
			if lock == reader {
				require.NoError(t, full.direct.HSet(ctx, "{"+lock.Key()+"}:holders:fence:queue", lock.Token(), 1).Err())
			}
			full.outOfMemory(t, true)
			require.NoError(t, extend(), "%s of the %s", method, lock.Name())
			record, err := full.direct.Get(ctx, fenceOf(lock.Name())).Int64()
			require.NoError(t, err)
			require.Equal(t, lock.Fence(), record, "%s of the %s", method, lock.Name())
		}
		require.NoError(t, lock.Release(ctx))
	}
}
