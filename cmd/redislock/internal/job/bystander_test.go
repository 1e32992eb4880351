package job

import (
	"bufio"
	"os"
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

// The goroutine stands for a shell whose trap is pending while it blocks in read.
func TestBystanderReportsSignalThatCameJustBeforeRead(t *testing.T) {
	input, conn, err := os.Pipe()
	require.NoError(t, err)
	defer input.Close()
	defer conn.Close()
	received := make(chan time.Time, 1)
	go func() {
		if bufio.NewScanner(input).Scan() {
			received <- time.Now()
		}
	}()
	b := &bystander{conn: conn, received: map[unix.Signal]chan time.Time{unix.SIGTERM: received}}
	require.Eventually(t, func() bool { return b.alsoGot(unix.SIGTERM) }, 30*time.Second, time.Millisecond)
}
