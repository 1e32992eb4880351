package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// WAIT goes to the slot's owner, so it cannot confirm keys that have moved ahead.
func TestServerStrictLockFollowsItsSlot(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	c := newClusterRig(t)
	lock := hold(t, c.locker(t, redislock.WithStrictReplicas(1, patience)), "a", time.Hour)
	m := c.BeginMigration(t, lock.Key(), c.otherPrimaries(t, lock.Key())[0])
	require.NoError(t, lock.Extend(t.Context(), time.Hour))

	m.MoveKeys(t, lock.Key(), fenceOf("a"))
	until := lock.Until()
	require.ErrorContains(t, lock.Extend(t.Context(), time.Hour), "the slot has moved")
	require.Equal(t, until, lock.Until())

	m.Finish(t)
	require.NoError(t, lock.Extend(t.Context(), time.Hour))
	releaseEach(t, lock)
}
