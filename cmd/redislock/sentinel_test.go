package main

import (
	"crypto/tls"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRunSurvivesFrozenPrimaryAndSentinel(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	for scheme, config := range map[string]*tls.Config{"redis": nil, "rediss": serverTLS(t, dir)} {
		t.Run(scheme, func(t *testing.T) {
			t.Parallel()
			primary, replica := startMock(t, config), startMock(t, config)
			inUse, other := startMock(t, config), startMock(t, config)
			promote := monitor(t, primary, inUse, other)
			args := []string{"-sentinel=primary", "a"}
			if config != nil {
				args = append(args, "-cacert", dir+"/ca.crt")
			}
			p := startHolder(t, scheme+"://"+inUse.Addr(), args...)

			value, err := primary.Get("lock:a")
			require.NoError(t, err)
			require.NoError(t, replica.Set("lock:a", value))
			primary.frozen.Store(true)
			inUse.frozen.Store(true)
			promote(replica)

			terminated := func() bool { return strings.Contains(p.stdout.String(), "got terminated") }
			require.Eventually(t, func() bool { return replica.TTL("lock:a") > 0 || terminated() }, waitTimeout, pollInterval)
			_, _ = p.stdin.Write([]byte("end\n"))
			require.Equal(t, 3, p.wait(), "%s", &p.stderr)
			require.False(t, replica.Exists("lock:a"), "released on the new primary")
		})
	}
}
