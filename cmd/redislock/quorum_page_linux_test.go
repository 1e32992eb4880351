package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/redisserver"
)

const pagePassword = "another-password"

// quorumPageBlock returns the first block of a language in docs/quorum.md, with
// the addresses and the password of the test's servers.
func quorumPageBlock(t *testing.T, language string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/quorum.md")
	require.NoError(t, err)
	match := regexp.MustCompile("(?ms)^```" + language + "\n(.*?)^```").FindStringSubmatch(string(page))
	require.NotNil(t, match, "the page has no %s block", language)
	block := regexp.MustCompile(`redis(\d):6379`).ReplaceAllString(match[1], namespaceIP+":700$1")
	return strings.ReplaceAll(block, "YOUR-PASSWORD", pagePassword)
}

// A pageServer runs on the page's redis.conf alone. A redisserver.Server would
// add settings of its own, which could hide a missing line.
type pageServer struct {
	*redisserver.Program
	file   string
	client *redis.Client
}

func newPageServer(t *testing.T, port string) *pageServer {
	t.Helper()
	s := &pageServer{
		file:   filepath.Join(t.TempDir(), "redis.conf"),
		client: redis.NewClient(&redis.Options{Addr: net.JoinHostPort(namespaceIP, port), Password: pagePassword}),
	}
	t.Cleanup(func() { _ = s.client.Close() })
	config := regexp.MustCompile(`(?m)^dir /.*`).ReplaceAllLiteralString(quorumPageBlock(t, "conf"), fmt.Sprintf("dir %q", t.TempDir()))
	require.NoError(t, os.WriteFile(s.file, []byte(config+"port "+port+"\n"), 0o600))
	return s
}

// start starts the server from a new working directory.
func (s *pageServer) start(t *testing.T) {
	t.Helper()
	var log output
	cmd := exec.Command(redisserver.Binary(t), s.file)
	cmd.Dir, cmd.Stdout, cmd.Stderr = t.TempDir(), &log, &log
	s.Program = redisserver.StartProgram(t, cmd)
	ready := func() bool { return strings.Contains(log.String(), "Ready to accept connections") }
	require.Eventually(t, ready, waitTimeout, pollInterval, "%s", &log)
}

func TestQuorumSetUpAsPrintedSurvivesCrash(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	inOwnNetwork(t, func() {
		var servers []*pageServer
		var clients []redislock.Client
		for _, port := range []string{"7001", "7002", "7003"} {
			s := newPageServer(t, port)
			s.start(t)
			self, err := s.client.Do(t.Context(), "client", "info").Text()
			require.NoError(t, err)
			require.Contains(t, self, " addr="+namespaceIP+":", "protected mode would spare this client")
			require.Equal(t, map[string]string{"save": ""}, s.client.ConfigGet(t.Context(), "save").Val(), "a failed snapshot would stop locks")
			servers, clients = append(servers, s), append(clients, s.client)
		}
		runQuorumPageProgram(t, quorumPageBlock(t, "go"), pagePassword)
		runQuorumPageCheck(t)

		locker, err := redislock.NewQuorum(clients)
		require.NoError(t, err)
		tick := time.Now().Truncate(24 * time.Hour)
		runDailyJob := func() bool {
			ran, err := locker.Once(t.Context(), "daily", tick, time.Minute, func(context.Context, *redislock.Lock) error { return nil })
			require.NoError(t, err)
			return ran
		}
		require.True(t, runDailyJob())
		lock, err := locker.Acquire(t.Context(), "lease", time.Hour)
		require.NoError(t, err)
		require.NoError(t, locker.Drain(t.Context())) // for the last vote

		for _, s := range servers {
			s.Kill()
		}
		for _, s := range servers {
			s.start(t)
		}

		locker, err = redislock.NewQuorum(clients) // another host, which remembers nothing
		require.NoError(t, err)
		require.False(t, runDailyJob(), "the tick ran again")
		_, err = locker.TryAcquire(t.Context(), "lease", time.Minute)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		require.NoError(t, lock.Release(t.Context()))
		runQuorumPageCheck(t)
	})
}

// The distant server's vote still occupies its only connection when the lock is
// released. Without Drain, the program exits before it has a second one.
func TestQuorumProgramAsPrintedFreesDistantServer(t *testing.T) {
	t.Parallel()
	servers := redisserver.StartMany(t, 3)
	relay := redisserver.NewRelay(t, servers[2].Addr())
	source := quorumPageBlock(t, "go")
	for i, addr := range []string{servers[0].Addr(), servers[1].Addr(), relay.Addr()} {
		source = strings.ReplaceAll(source, fmt.Sprintf("%s:700%d", namespaceIP, i+1), addr)
	}
	require.NotContains(t, source, namespaceIP)
	for _, script := range protocol.Load(os.DirFS("../..")) {
		servers[2].Do(t, "SCRIPT", "LOAD", script.Source()) // so that the first request takes the lock
	}
	relay.Delay(150 * time.Millisecond)

	runQuorumPageProgram(t, source, "")
	require.Eventually(t, func() bool { return relay.Conns() == 0 }, waitTimeout, pollInterval)
	require.Equal(t, []any{"{lock:order:42}:fence"}, servers[2].Do(t, "KEYS", "*"), "only the fence outlives a lock")
}

func runQuorumPageProgram(t *testing.T, source, password string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "main.go")
	require.NoError(t, os.WriteFile(file, []byte(source), 0o600))
	cmd := exec.Command("go", "run", file)
	cmd.Env = append(os.Environ(), "REDISCLI_AUTH="+password)
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Regexp(t, `^holding order:42, fence \d+\n$`, string(out))
}

func runQuorumPageCheck(t *testing.T) {
	t.Helper()
	p := startShell(t, "", t.TempDir(), "export REDISCLI_AUTH="+pagePassword+"\n"+quorumPageBlock(t, "sh"))
	require.Zero(t, p.wait(), "%s%s", &p.stdout, &p.stderr)
	require.Equal(t, "locks work, and no risks were found\n", p.stdout.String())
}
