package main

import (
	"net"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// urlsOf returns a value for REDIS_URL.
func urlsOf(userinfo string, servers []*redisserver.Server) string {
	var urls []string
	for _, s := range servers {
		urls = append(urls, "redis://"+userinfo+s.Addr())
	}
	return strings.Join(urls, " ")
}

// requireWorks checks that the subcommands work on a deployment.
func requireWorks(t *testing.T, url string, flags ...string) {
	t.Helper()
	with := func(args ...string) *process { return invoke(t, url, append(flags, args...)...) }
	inner := "redislock " + strings.Join(flags, " ") + " ls"
	p := with("run", "order:1", "order:2", "--", "sh", "-c", inner)
	require.Zero(t, p.wait(), p.stderr.String())
	require.Regexp(t, `^NAME .*\norder:1 .*\norder:2 .*\n$`, p.stdout.String())
	require.Equal(t, 1, with("show", "order:1").wait(), "the lock was released")
	require.Zero(t, with("run", oneTick, "job", "--", "true").wait())
	require.Equal(t, epoch, with("last", "job").stdout.String())

	file := "-file=" + filepath.Join(t.TempDir(), "lock")
	require.Zero(t, with("acquire", "-ttl=1h", file, "steps").wait())
	require.Zero(t, with("extend", "-ttl=3h", file, "steps").wait())
	require.Regexp(t, `\nsteps .* (3h|2h59m)`, with("ls").stdout.String())
	require.Zero(t, with("release", file, "steps").wait())
	require.Equal(t, 1, with("show", "steps").wait())
}

func TestUnixSocket(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "s")
	redisserver.Start(t, redisserver.WithConfig("unixsocket", path))
	requireWorks(t, "unix://"+path)
}

func TestQuorumNeedsMajority(t *testing.T) {
	t.Parallel()
	first, second := startMock(t, nil), startMock(t, nil)
	urls := first.Addr() + " " + second.Addr() + " " + deadAddress(t)
	requireWorks(t, urls, "-node-timeout=5s")
	require.Equal(t, 64, invoke(t, urls, "run", "-limit=2", "a", "--", "true").wait())
	urls = first.Addr() + " " + deadAddress(t) + " " + deadAddress(t)
	require.Equal(t, 69, invoke(t, urls, "run", "a", "--", "true").wait())
}

func TestCluster(t *testing.T) {
	t.Parallel()
	requireWorks(t, urlsOf("", redisserver.StartCluster(t, 3, 0).Nodes()[:2]), "-cluster")
}

func TestSentinel(t *testing.T) {
	t.Parallel()
	s := redisserver.StartSentinel(t, 1, redisserver.WithConfig("requirepass", "secret"))
	requireWorks(t, urlsOf(":secret@", s.Sentinels()), "-sentinel", redisserver.PrimaryName)
}

// deadAddress returns the address of a listener that closes every connection.
func deadAddress(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	go func() {
		for {
			conn, err := listener.Accept()
			if err != nil {
				return
			}
			_ = conn.Close()
		}
	}()
	return listener.Addr().String()
}

func TestDistantQuorum(t *testing.T) {
	t.Parallel()
	servers, url := []*mockServer{startMock(t, nil), startMock(t, nil), startMock(t, nil)}, ""
	for _, s := range servers {
		relay := redisserver.NewRelay(t, s.Addr())
		relay.Delay(70 * time.Millisecond)
		url += " redis://" + relay.Addr()
	}
	for _, c := range []struct {
		line string
		want int
	}{
		{"run -try a -- true", 0},
		{"run -try -node-timeout 30ms a -- true", 69},
	} {
		p := invoke(t, url, strings.Fields(c.line)...)
		require.Equal(t, c.want, p.wait(), "%s: %s", c.line, &p.stderr)
		for _, s := range servers {
			require.False(t, s.Exists("lock:a"), c.line)
		}
	}
}

// The near servers disagree, so the distant one decides.
func TestTryOnQuorumAwaitsDistantServer(t *testing.T) {
	t.Parallel()
	taken, free, distant := startMock(t, nil), startMock(t, nil), startMock(t, nil)
	require.NoError(t, taken.Set("lock:a", "other"))
	require.NoError(t, distant.Set("lock:a", "other"))
	relay := redisserver.NewRelay(t, distant.Addr())
	relay.Delay(120 * time.Millisecond)
	p := invoke(t, taken.Addr()+" "+free.Addr()+" "+relay.Addr(), "run", "-try", "a", "--", "true")
	require.Equal(t, 75, p.wait(), "%s", &p.stderr)
}

func TestRunReportsLostServerOfQuorum(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	lost := deadAddress(t)
	p := start(t, startMock(t, nil).Addr()+" "+startMock(t, nil).Addr()+" "+lost, "run", "-ttl", "15s", "a", "--", "sleep", "600")
	reported := func() bool {
		return strings.Contains(p.stderr.String(), "the quorum's server "+lost+" keeps failing: ")
	}
	require.Eventually(t, reported, time.Minute+waitTimeout, pollInterval)
	require.NoError(t, p.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 143, p.wait())
}

func TestQuorumOutlastsStallOfEveryServer(t *testing.T) {
	t.Parallel()
	var replies []*redisserver.Rule
	url := ""
	for range 3 {
		relay := redisserver.NewRelay(t, startMock(t, nil).Addr())
		replies = append(replies, relay.Always(anyScript, redisserver.HoldReply))
		url += " " + relay.Addr()
	}
	p := start(t, url, "run", "-try", "a", "--", "true")
	require.Eventually(t, func() bool { return replies[0].Count() > 0 }, waitTimeout, pollInterval)
	time.Sleep(3 * time.Second) // within the read timeout of a single server
	for _, reply := range replies {
		reply.Release()
	}
	require.Zero(t, p.wait(), "%s", &p.stderr)
}

func TestSignalDuringAcquisitionLeavesNoLock(t *testing.T) {
	t.Parallel()
	server := startMock(t, nil)
	relay := redisserver.NewRelay(t, server.Addr())
	relay.Delay(200 * time.Millisecond)
	p := start(t, "redis://"+relay.Addr(), "run", "a", "--", "sleep", "60")
	require.Eventually(t, func() bool { return server.Exists("lock:a") }, waitTimeout, pollInterval)
	require.NoError(t, p.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 143, p.wait())
	require.False(t, server.Exists("lock:a"))
}

// These cases depend on how a real server answers AUTH. The others are in
// settingCases.
func TestCredentialsOnRealServer(t *testing.T) {
	t.Parallel()
	s := redisserver.Start(t, redisserver.WithConfig("requirepass", "secret"))
	s.Do(t, "acl", "setuser", "open", "on", "nopass", "~*", "+@all")
	s.Do(t, "acl", "setuser", "alice", "on", ">secret2", "~*", "+@all")
	for _, c := range []struct {
		userinfo, variable string
		refusal            string
	}{
		{"secret@", "wrong", ""}, {"open@", "", ""}, {"open:@", "", ""},
		{"", "", "NOAUTH"}, {"alice@", "", "WRONGPASS"}, {"secret3@", "", "WRONGPASS"}, {"", "secret3", "WRONGPASS"},
	} {
		p := startShell(t, "redis://"+c.userinfo+s.Addr(), "", "REDISCLI_AUTH="+c.variable+" redislock ls")
		want := statusOK
		if c.refusal != "" {
			want = statusNoRedis
		}
		require.Equal(t, want, p.wait(), "%+v: %s", c, &p.stderr)
		require.Contains(t, p.stderr.String(), c.refusal)
		require.NotContains(t, p.stderr.String(), "secret")
	}
	requireWorks(t, "redis://anyone@"+redisserver.Start(t).Addr())
}
