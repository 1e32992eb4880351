package redisserver

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRequireSkipsWithInstallHint(t *testing.T) {
	t.Setenv("PATH", "")
	t.Setenv(EnvBinary, "")
	t.Setenv(EnvRequire, "")
	tb := runFake(t, func(t testing.TB) { Require(t) })
	require.True(t, tb.skipped)
	require.False(t, tb.failed)
	require.Regexp(t, `^redisserver: no redis-server.*install it.*\n$`, tb.output)
}

func TestRequireFailsWhenServerIsMandatory(t *testing.T) {
	t.Setenv("PATH", "")
	t.Setenv(EnvBinary, "")
	t.Setenv(EnvRequire, "1")
	tb := runFake(t, func(t testing.TB) { Start(t) })
	require.True(t, tb.failed)
	require.False(t, tb.skipped)
	require.Contains(t, tb.output, "install it")
}

func TestRequireTakesTheBinaryFromTheEnvironment(t *testing.T) {
	path := findServer(t)
	t.Setenv("PATH", "")
	t.Setenv(EnvBinary, path)
	require.Equal(t, path, findServer(t))
}

func TestRequirePassesWithServer(t *testing.T) {
	Require(t)
	require.False(t, t.Skipped())
}
