package main

import (
	"bufio"
	"io"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

func build(t *testing.T) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "quickstart.exe")
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return binary
}

func TestWorkersTakeTurnsAndStaleWriteFails(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), build(t)).CombinedOutput()
	require.NoError(t, err, "%s", out)
	granted := regexp.MustCompile(`(?m)^(alice|bob) holds the lock, fence (\d+)$`).FindAllStringSubmatch(string(out), -1)
	require.Len(t, granted, 2, "%s", out)
	require.NotEqual(t, granted[0][1], granted[1][1])
	require.Regexp(t, `(?s)holds the lock.*gives it back.*holds the lock`, string(out))
	first, err := strconv.ParseInt(granted[0][2], 10, 64)
	require.NoError(t, err)
	second, err := strconv.ParseInt(granted[1][2], 10, 64)
	require.NoError(t, err)
	require.Greater(t, second, first, "fences must increase")
	require.Regexp(t, `(?m)^a paused worker's late write is rejected: fence \d+ is older than `+granted[1][2]+`$`, string(out))
	require.NotRegexp(t, `failed|<nil>`, string(out))
}

// A signal stops both the holder and the waiter.
func TestSignalStopsWorkers(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("no signals to send")
	}
	binary := build(t)
	for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
		t.Run(signal.String(), func(t *testing.T) {
			program := exec.CommandContext(t.Context(), binary)
			stdout, err := program.StdoutPipe()
			require.NoError(t, err)
			require.NoError(t, program.Start())
			lines := bufio.NewReader(stdout)
			line, err := lines.ReadString('\n')
			require.NoError(t, err)
			require.Contains(t, line, "holds the lock")
			require.NoError(t, program.Process.Signal(signal))
			rest, err := io.ReadAll(lines)
			require.NoError(t, err)
			var exit *exec.ExitError
			require.ErrorAs(t, program.Wait(), &exit)
			require.Equal(t, 1, exit.ExitCode())
			require.Regexp(t, `(?m)^(alice|bob) failed: (.* signal received|context canceled)$`, string(rest))
			require.Regexp(t, `(?m)^(alice|bob) failed: redislock: acquire "lock:order:42": `, string(rest))
		})
	}
}
