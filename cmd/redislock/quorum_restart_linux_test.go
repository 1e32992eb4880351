package main

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// findInPage returns the first group of a pattern's first match in a page of
// the manual.
func findInPage(t *testing.T, page, pattern string) string {
	t.Helper()
	text, err := os.ReadFile("../../" + page)
	require.NoError(t, err)
	match := regexp.MustCompile(pattern).FindSubmatch(text)
	require.NotNil(t, match, "%s has no match for %s", page, pattern)
	return string(match[1])
}

// checkAsApp starts the second check of the steps for restarting a quorum.
func checkAsApp(t *testing.T) *process {
	t.Helper()
	block := findInPage(t, "docs/quorum.md", "(?s)## Restarting the servers.*?```sh\n(.*?)```")
	block = regexp.MustCompile(`redis(\d):6379`).ReplaceAllString(block, namespaceIP+":700$1")
	return startShell(t, "", t.TempDir(), "set -eu; APP_PASSWORD=secret\n"+block)
}

func TestQuorumRestartedAsPrintedKeepsItsUser(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	inOwnNetwork(t, func() {
		acl := findInPage(t, "docs/deployments.md", "(?s)## ACL.*?```\\w*\n(.*?)```")
		var servers []*pageServer
		var clients []redislock.Client
		for _, port := range []string{"7001", "7002", "7003"} {
			s := newPageServer(t, port)
			s.editConfig(t, func(config string) string { return config + acl })
			s.start(t)
			client := redis.NewClient(&redis.Options{Addr: s.client.Options().Addr, Username: "app", Password: "secret"})
			defer client.Close()
			servers, clients = append(servers, s), append(clients, client)
		}
		locker, err := redislock.NewQuorum(clients)
		require.NoError(t, err)
		lock, err := locker.Acquire(t.Context(), "lease", time.Hour)
		require.NoError(t, err)
		require.NoError(t, locker.Drain(t.Context())) // for the last vote

		for _, s := range servers {
			s.Kill()
			s.start(t)
			runQuorumPageCheck(t)
			p := checkAsApp(t)
			require.Zero(t, p.wait(), "%s%s", &p.stdout, &p.stderr)
			require.NoError(t, lock.Extend(t.Context(), time.Hour))
		}
		require.NoError(t, lock.Release(t.Context()))

		s := servers[0]
		anonymous := redis.NewClient(&redis.Options{Addr: s.client.Options().Addr})
		defer anonymous.Close()
		require.ErrorContains(t, anonymous.Ping(t.Context()).Err(), "NOAUTH", "the line must not override requirepass")

		// Without the line, the server forgets the user, and the steps must stop.
		s.editConfig(t, func(config string) string { return strings.TrimSuffix(config, acl) })
		s.Kill()
		s.start(t)
		runQuorumPageCheck(t)
		p := checkAsApp(t)
		require.NotZero(t, p.wait())
		require.Contains(t, p.stdout.String()+p.stderr.String(), s.client.Options().Addr)
	})
}

func (s *pageServer) editConfig(t *testing.T, edit func(string) string) {
	t.Helper()
	config, err := os.ReadFile(s.file)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(s.file, []byte(edit(string(config))), 0o600))
}
