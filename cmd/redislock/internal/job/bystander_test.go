package job

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

func TestBystanderMatchesEachRecentSignalOnce(t *testing.T) {
	b := startBystander()
	require.NotNil(t, b)
	defer b.stop()
	require.NoError(t, unix.Kill(b.pid, unix.SIGTERM))
	require.Eventually(t, func() bool { return b.alsoGot(unix.SIGTERM) }, 30*time.Second, time.Millisecond)
	require.False(t, b.alsoGot(unix.SIGTERM), "it was matched already")

	b.received[unix.SIGTERM] <- time.Now().Add(-bystanderMemory)
	require.False(t, b.alsoGot(unix.SIGTERM), "it is too old")
}
