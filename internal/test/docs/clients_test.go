package docs

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// docs/usage.md gives this name as an example.
func TestClusterRefusesTheExampleName(t *testing.T) {
	_, err := redislock.New(fakeredis.OfflineCluster(t, fakeredis.NeverDial(t))).TryAcquire(t.Context(), "sync:{}", time.Minute)
	require.ErrorIs(t, err, redislock.ErrInvalidName)
}
