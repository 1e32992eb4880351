package main

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

func TestEmptyListingSaysWhatWasSearched(t *testing.T) {
	for pattern, want := range map[string]string{
		"":                     `no name is taken under the prefix "lock:"`,
		"order:*":              `no taken name matches "order:*"`,
		"order":                `no taken name matches "order"; to match the start of a name, use "order*"`,
		"lock:order:*":         `no taken name matches "lock:order:*"; leave out the prefix, as in "order:*"`,
		"redis://:secret@h/?*": `no taken name matches "redis://xxxxx@h/?*"`,
	} {
		require.Equal(t, []string{want}, newOptions().listing(nil, pattern))
	}
}

func TestKeyInPlaceOfName(t *testing.T) {
	t.Parallel()
	server := startMock(t, nil)
	require.NoError(t, server.Set("lock:order:42", "token"))
	for _, subcommand := range []string{"show", "revoke", "break -yes"} {
		p := invoke(t, server.Addr(), append(strings.Fields(subcommand), "lock:order:42")...)
		require.Equal(t, statusFree, p.wait())
		require.Contains(t, p.stderr.String(), `leave out the prefix, as in "order:42"`)
		require.NotContains(t, p.stderr.String(), "nobody")
	}
	server.CheckGet(t, "lock:order:42", "token")

	require.NoError(t, server.Set("lock:lock:a", "token"))
	require.Zero(t, invoke(t, server.Addr(), "show", "lock:a").wait(), "a name may start like the prefix")
}

func TestRevokeSaysWhatFollows(t *testing.T) {
	t.Parallel()
	server := startMock(t, nil)
	output := func(args ...string) string {
		p := invoke(t, server.Addr(), args...)
		require.Zero(t, p.wait(), "%s", &p.stderr)
		return p.stdout.String()
	}
	require.NoError(t, server.Set("lock:endless", "token"))
	require.Regexp(t, `is revoked\. Its key has no expiry, .* redislock break`, output("revoke", "endless"))
	require.Regexp(t, `was already revoked\. .* redislock break`, output("revoke", "endless"))
	output("break", "-y", "endless")
	require.False(t, server.Exists("lock:endless"))

	require.NoError(t, server.Set("lock:foreign", "token"))
	server.SetTTL("lock:foreign", time.Hour)
	require.Contains(t, output("revoke", "foreign"), "is not told; the name is free when the lease ends")

	startHolder(t, server.Addr(), "-ttl=10m", "-metadata=web", "ours")
	require.Contains(t, output("revoke", "ours"), "web is told at its next renewal; the name is free once it has stopped")

	output("run", "-min-hold=1h", "kept", "--", "true")
	require.Contains(t, output("break", "-y", "kept"), "It was kept after the end of")
}

func TestDescriptionsFitState(t *testing.T) {
	held := redislock.Info{Name: "a", Held: true, Holders: 1, TTL: time.Minute}
	require.Contains(t, describeLock(held), "unless it is renewed")
	require.Contains(t, riskOfBreak(held), "revoke prevents that")

	revoked, kept, endless, rolling := held, held, held, held
	revoked.Revoked, kept.Kept, kept.Holders, endless.TTL, rolling.Holders = true, true, 0, -1, 0
	for _, info := range []redislock.Info{revoked, kept, endless} {
		require.NotContains(t, describeLock(info), "renewed")
		require.NotContains(t, riskOfBreak(info), "revoke")
	}
	require.Equal(t, `"a" is passing to a waiter`, describeLock(rolling))
	require.Equal(t, "(passing to a waiter)", formatHolder(rolling))

	shared := held
	shared.Shared, shared.Since = true, time.Now().Add(-time.Hour)
	require.Contains(t, describeLock(shared), "has been shared for", "its present holders may have come later")
}

func TestAdviceOnRefusedCommand(t *testing.T) {
	t.Parallel()
	foreign := startMock(t, nil)
	foreign.HSet("lock:a", "field", "value")
	full := redisserver.Start(t, redisserver.WithConfig("maxmemory", "1"))
	for url, want := range map[string]string{foreign.Addr(): "choose another name", full.Addr(): "raise its maxmemory"} {
		p := invoke(t, url, "run", "-try", "a", "--", "true")
		require.NotZero(t, p.wait())
		require.Contains(t, p.stderr.String(), want)
	}
}

func TestShowListsEveryHolder(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	startHolder(t, url, "-shared", "-ttl=20m", "-metadata=first", "a")
	startHolder(t, url, "-shared", "-ttl=10m", "-metadata=second", "a")
	require.Regexp(t, `\nheld by +\(shared, holders: 2\)\n +1\. first\n +2\. second\nsince `, invoke(t, url, "show", "a").stdout.String())
	for _, subcommand := range []string{"show", "inspect", "ls", "list"} {
		require.Regexp(t, `"held_by": \[\s+"first",\s+"second"\s+\]`, invoke(t, url, subcommand, "-json", "a").stdout.String())
	}
	invoke(t, url, "run", "-min-hold=1h", "kept", "--", "true")
	require.Contains(t, invoke(t, url, "show", "-json", "kept").stdout.String(), `"held_by": []`)

	var page strings.Builder
	many := redislock.Info{Held: true, Shared: true, Holders: 3, HeldBy: []string{"x"}, Waiters: 5, Queue: []string{"y"}}
	require.NoError(t, printDetails(&page, many, time.Now()))
	require.Regexp(t, `(?s)1\. x\n +\.\.\. and 2 more\n.*1\. y\n +\.\.\. and 4 more\n$`, page.String())
}

func TestReaderIsNotSaidToWaitForReaders(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	startHolder(t, url, "-shared", "-ttl=10m", "a")
	startHolder(t, url, "-ttl=10m", "b")
	require.Contains(t, invoke(t, url, "run", "-shared", "-try", "a", "b", "--", "true").stderr.String(), `"b" is held by`)
	start(t, url, "run", "a", "--", "true")
	waitForQueue(t, url, "a")
	require.Contains(t, invoke(t, url, "run", "-shared", "-try", "a", "--", "true").stderr.String(), "waiters that came earlier go first")
}

// A server has one second to say what it is, so this test runs alone.
func TestAdviceOnWrongDeployment(t *testing.T) {
	sentinel, cluster := redisserver.StartSentinel(t, 1), redisserver.StartCluster(t, 3, 0)
	elsewhere := cluster.Nodes()[0]
	if elsewhere == cluster.Primary(t, "lock:a") {
		elsewhere = cluster.Nodes()[1]
	}
	expand := strings.NewReplacer(
		"SENTINEL", sentinel.Sentinels()[0].Addr(), "PRIMARY", sentinel.Servers()[0].Addr(), "REPLICA", sentinel.Servers()[1].Addr(),
		"NODE", elsewhere.Addr(), "LOCKED", redisserver.Start(t, redisserver.WithConfig("requirepass", "secret")).Addr(),
		"DOWN1", deadAddress(t), "DOWN2", deadAddress(t),
	).Replace
	const all = "ls,check,show a,run a -- true"
	for _, c := range []struct {
		urls, lines string
		status      int
		want        string
	}{
		{"SENTINEL", all, 69, "SENTINEL is a sentinel: use -sentinel NAME"},
		{"SENTINEL", "-sentinel typo ls", 69, "compare -sentinel with"},
		{"PRIMARY", "-sentinel primary ls", 69, "PRIMARY is not a sentinel"},
		{"PRIMARY", "-cluster ls,-cluster check", 69, "leave out -cluster"},
		{"NODE", "check,show a,run a -- true", 69, "use -cluster"},
		{"NODE", "ls", 0, "the list may be incomplete"},
		{"REPLICA", "check,run a -- true", 69, "REPLICA is a replica"},
		{"LOCKED", all, 69, "set REDISCLI_AUTH"},
		{"redis://:secret2@LOCKED", "ls", 69, "check the user and password"},
		{"PRIMARY LOCKED", "-node-timeout 10s run a -- true", 69, "set REDISCLI_AUTH"},
		{"PRIMARY DOWN1 DOWN2", "show a", 69, "DOWN1 DOWN2: set REDIS_URL"},
		{"PRIMARY NODE", "run -limit 2 a -- true", 64, "-limit on a quorum"},
	} {
		for line := range strings.SplitSeq(c.lines, ",") {
			p := invoke(t, expand(c.urls), strings.Fields(line)...)
			require.Equal(t, c.status, p.wait(), "%s: %s: %s", c.urls, line, &p.stderr)
			require.Contains(t, p.stderr.String(), expand(c.want), line)
			require.NotRegexp(t, `redis\.New|NewQuorum|With[A-Z]|announced|secret|no answer from `+expand("(PRIMARY|SENTINEL)"), p.stderr.String(), line)
		}
	}
}

func TestPasswordVariables(t *testing.T) {
	t.Parallel()
	server := startMock(t, nil)
	server.RequireAuth("secret")
	for variables, want := range map[string]int{
		"VALKEYCLI_AUTH=secret":                     0,
		"VALKEYCLI_AUTH=secret REDISCLI_AUTH=":      0,
		"VALKEYCLI_AUTH=wrong REDISCLI_AUTH=secret": 0,
		"VALKEYCLI_AUTH=secret REDISCLI_AUTH=wrong": 69,
	} {
		require.Equal(t, want, startShell(t, server.Addr(), "", variables+" redislock ls").wait(), variables)
	}
}
