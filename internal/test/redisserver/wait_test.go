package redisserver

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestEventuallyTimeoutShowsErrorAndLogs(t *testing.T) {
	t.Parallel()
	up, down := Start(t, WithConfig("loglevel", "notice")), Start(t)
	down.Pause()
	tb := runFake(t, func(t testing.TB) {
		eventually(t, 3*pollInterval, "miracle", []*Server{up, down}, func() error { return errors.New("none yet") })
	})
	require.True(t, tb.failed)
	require.Contains(t, tb.output, "miracle: not within 30ms: none yet")
	require.Contains(t, tb.output, "end of the log of "+up.Addr()+" (running):")
	require.Contains(t, tb.output, "Ready to accept connections")
	require.Contains(t, tb.output, "end of the log of "+down.Addr()+" (paused or dead):")
}

func TestEventuallyRetriesUntilSuccess(t *testing.T) {
	t.Parallel()
	left := 3
	eventually(t, time.Minute, "", nil, func() error {
		if left--; left > 0 {
			return errors.New("not yet")
		}
		return nil
	})
	require.Zero(t, left)
}

func TestAgreedIgnoresStoppedServers(t *testing.T) {
	t.Parallel()
	servers := StartMany(t, 3)
	output := map[*Server]string{servers[0]: "a", servers[1]: "a", servers[2]: "b"}
	query := func(s *Server) (string, error) { return output[s], nil }
	_, err := agreed(servers, query)
	require.ErrorContains(t, err, servers[2].Addr()+" says b")
	servers[2].Pause()
	answer, err := agreed(servers, query)
	require.NoError(t, err)
	require.Equal(t, "a", answer)
	servers[2].Resume()
	_, err = agreed(servers, query)
	require.Error(t, err)
	servers[2].Kill()
	_, err = agreed(servers, query)
	require.NoError(t, err)
	_, err = agreed(servers[2:], query)
	require.ErrorContains(t, err, "no server is running")
}
