package integration_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// checkHeldBy checks HeldBy for each state of a name, in every call that
// reports it. The order is left to the tests in virtual time, since a slow server
// of a quorum can change it.
func checkHeldBy(t *testing.T, lk, admin *redislock.Locker) {
	ctx := t.Context()
	hold(t, lk, "exclusive", time.Hour, redislock.WithMetadata("writer"))
	hold(t, lk, "shared", 2*time.Hour, redislock.WithShared(), redislock.WithMetadata("first reader"))
	hold(t, lk, "shared", time.Hour, redislock.WithShared())
	hold(t, lk, "shared", 3*time.Hour, redislock.WithShared(), redislock.WithMetadata("third"))
	require.NoError(t, hold(t, lk, "kept", time.Hour, redislock.WithMinHold(time.Hour), redislock.WithMetadata("done")).Release(ctx))
	want := map[string][]string{"exclusive": {"writer"}, "shared": {"", "first reader", "third"}, "kept": nil}

	listed := make(map[string][]string)
	for info, err := range admin.List(ctx, "") {
		require.NoError(t, err)
		listed[info.Name] = slices.Sorted(slices.Values(info.HeldBy))
	}
	assert.Equal(t, want, listed)

	type call func(context.Context, string) (redislock.Info, error)
	for name, heldBy := range want {
		calls := []call{admin.Inspect, admin.Revoke, admin.Inspect, admin.Break}
		if name == "kept" {
			calls = calls[:2] // Revoke frees it
		}
		for i, call := range calls {
			info, err := call(ctx, name)
			require.NoError(t, err)
			assert.ElementsMatch(t, heldBy, info.HeldBy, "%s, call %d", name, i)
			assert.Equal(t, len(heldBy), info.Holders, "%s, call %d", name, i)
			assert.Equal(t, i >= 2, info.Revoked, "%s, call %d", name, i)
		}
		info, err := admin.Inspect(ctx, name)
		require.NoError(t, err)
		assert.Nil(t, info.HeldBy, name)
	}
}

func TestServerHeldBy(t *testing.T) {
	t.Parallel()
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, _ *logRecorder) {
		checkHeldBy(t, locker(), locker())
	})
}

func TestServerHeldByNeedsNoOtherPermission(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk := r.lockerWith(r.relay.Client(t))
	t.Run("user of shared locks", func(t *testing.T) {
		checkHeldBy(t, lk, r.user(t, append(aclRules(), "+hset", "+hget", "+hdel", "+zscore", "+zcount")...))
		assert.Empty(t, aclDenials(t, r.direct, "info"))
	})
	t.Run("user of exclusive locks", func(t *testing.T) {
		hold(t, lk, "a", time.Hour, redislock.WithShared(), redislock.WithMetadata("reader"))
		info, err := r.user(t, aclRules()...).Inspect(t.Context(), "a")
		require.NoError(t, err)
		assert.True(t, info.Shared)
		assert.Equal(t, []string{""}, info.HeldBy)
	})
}
