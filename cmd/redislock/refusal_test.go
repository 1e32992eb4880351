package main

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestRunDoesWithoutMinorityThatRefuses(t *testing.T) {
	t.Parallel()
	servers, url := []*mockServer{startMock(t, nil), startMock(t, nil), startMock(t, nil)}, ""
	for _, s := range servers {
		url += " redis://:hunter2@" + s.Addr()
	}
	servers[0].rejecting.Store(true)
	p := invoke(t, url, "run", "a", "--", "true")
	require.Zero(t, p.wait(), "%s", &p.stderr)
	require.Regexp(t, "^redislock: going on without the quorum's server "+servers[0].Addr()+": .*WRONGPASS.*\n$", p.stderr.String())
	require.NotContains(t, p.stderr.String(), "hunter2")

	servers[1].rejecting.Store(true)
	p = invoke(t, url, "run", "a", "--", "true")
	require.Equal(t, 69, p.wait(), "%s", &p.stderr)
}
