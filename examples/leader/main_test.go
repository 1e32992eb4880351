package main

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"strconv"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func build(t *testing.T) string {
	t.Helper()
	binary := filepath.Join(t.TempDir(), "leader.exe") // Windows needs the suffix
	out, err := exec.CommandContext(t.Context(), "go", "build", "-o", binary, ".").CombinedOutput()
	require.NoError(t, err, "%s", out)
	return binary
}

func TestRedisURLIsRejectedWithoutEcho(t *testing.T) {
	url := "redis://:secret@" + miniredis.RunT(t).Addr()
	out, err := exec.CommandContext(t.Context(), build(t), "-redis", url).CombinedOutput()
	require.Error(t, err)
	assert.Contains(t, string(out), "want host:port")
	assert.NotContains(t, string(out), "secret")
}

func TestReplicasTakeOver(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("requires SIGTERM")
	}
	out, err := exec.CommandContext(t.Context(), build(t)).CombinedOutput()
	require.NoError(t, err, "%s", out)

	leaders := make(map[string]bool)
	last := int64(0)
	for _, m := range regexp.MustCompile(`(?m) (replica-\d) leads, term (\d+)$`).FindAllStringSubmatch(string(out), -1) {
		term, err := strconv.ParseInt(m[2], 10, 64)
		require.NoError(t, err)
		assert.Greater(t, term, last, "%s", out)
		assert.False(t, leaders[m[1]], "a deposed leader was elected again:\n%s", out)
		leaders[m[1]], last = true, term
	}
	assert.Len(t, leaders, 4, "%s", out)
	assert.Regexp(t, `(?s)SIGTERM to .* stops leading: .*signal received\n.* leads`, string(out), "the leader did not step down")
	assert.Regexp(t, `(?s)revoke the lock of .* stops leading: .*revoked`, string(out))
}
