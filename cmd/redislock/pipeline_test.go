package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// A site is a directory and real servers, where pipelines lock the name "a".
type site struct {
	t       *testing.T
	dir     string
	url     string
	servers []*redisserver.Server
}

func newSite(t *testing.T, servers ...*redisserver.Server) *site {
	return &site{t: t, dir: t.TempDir(), url: urlsOf("", servers), servers: servers}
}

// onEachSite runs test on one server and on a quorum.
func onEachSite(t *testing.T, test func(t *testing.T, s *site)) {
	t.Parallel()
	for name, n := range map[string]int{"one server": 1, "quorum": 3} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, newSite(t, redisserver.StartMany(t, n)...))
		})
	}
}

// behindRelays returns s as a process sees it through a relay to each server.
func (s *site) behindRelays() (*site, []*redisserver.Relay) {
	view := *s
	view.url = ""
	var relays []*redisserver.Relay
	for _, server := range s.servers {
		relay := redisserver.NewRelay(s.t, server.Addr())
		relays, view.url = append(relays, relay), view.url+" "+relay.Addr()
	}
	return &view, relays
}

// inject applies a fault to each matching request on all relays.
func inject(relays []*redisserver.Relay, match redisserver.Match, fault redisserver.Action) (rules []*redisserver.Rule) {
	for _, relay := range relays {
		rules = append(rules, relay.Always(match, fault))
	}
	return rules
}

// withArgument matches the requests that have this argument.
func withArgument(arg string) redisserver.Match {
	return func(args []string) bool { return slices.Contains(args, arg) }
}

// start starts redislock. A busy machine must not make a server count as slow.
func (s *site) start(line string) *process {
	s.t.Helper()
	return startShell(s.t, s.url, s.dir, "exec redislock -node-timeout 10s "+line)
}

// exits runs redislock, and returns what it has printed.
func (s *site) exits(status int, line string) string {
	s.t.Helper()
	return s.start(line).requireExit(status)
}

// requireExit returns the output of p, which must not have a token.
func (p *process) requireExit(status int) string {
	p.t.Helper()
	require.Equal(p.t, status, p.wait(), "%v: %s", p.Args, &p.stderr)
	text := p.stdout.String() + p.stderr.String()
	require.NotRegexp(p.t, `[0-9a-f]{8}-[0-9a-f]{4}-`, text)
	return text
}

// enqueue starts a process that waits, and returns once it is in the queue.
func (s *site) enqueue(metadata, line string) *process {
	s.t.Helper()
	p := s.start(strings.Replace(line, " ", " -metadata "+metadata+" ", 1))
	s.eventually(func() bool { return strings.Contains(s.exits(0, "show a"), ". "+metadata+"\n") })
	return p
}

// eventually is like require.Eventually, but condition may fail the test.
func (s *site) eventually(condition func() bool) {
	s.t.Helper()
	for began := time.Now(); !condition(); time.Sleep(pollInterval) {
		require.Less(s.t, time.Since(began), waitTimeout)
	}
}

func (s *site) read(file string) string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(s.dir, file))
	require.NoError(s.t, err)
	return string(text)
}

// leases returns the lease on each server, which is negative without a key.
func (s *site) leases() (all []time.Duration) {
	for _, server := range s.servers {
		all = append(all, time.Duration(server.Do(s.t, "pttl", "lock:a").(int64))*time.Millisecond)
	}
	return all
}

// requireLease checks that every server has a lease of about want.
func (s *site) requireLease(want time.Duration) {
	s.t.Helper()
	for i, lease := range s.leases() {
		require.InDelta(s.t, want.Seconds(), lease.Seconds(), 120, "server %d", i)
	}
}

// requireHolder checks that a majority has the token in file.
func (s *site) requireHolder(file string) {
	s.t.Helper()
	token, err := parseLockFile(s.read(file))
	require.NoError(s.t, err)
	votes := 0
	for _, server := range s.servers {
		if value, _ := server.Do(s.t, "get", "lock:a").(string); strings.HasPrefix(value, token) {
			votes++
		}
	}
	require.Greater(s.t, 2*votes, len(s.servers), "%s does not hold the name", file)
}

func (s *site) requireFree() {
	s.t.Helper()
	require.Negative(s.t, slices.Max(s.leases()), "a server still has the key")
}

// expire ends the lease now.
func (s *site) expire() {
	for _, server := range s.servers {
		server.Do(s.t, "pexpire", "lock:a", 0)
	}
}
