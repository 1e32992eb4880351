package main

import (
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

const outageNotice = "the job cannot start; trying again"

var anyScript = redisserver.Command("eval", "evalsha")

// requireOneRun starts the manual's crontab line on three hosts during an
// outage. It calls restore once each of them has reported that.
func requireOneRun(t *testing.T, url, flags string, restore func()) {
	t.Helper()
	line := regexp.MustCompile(`redislock (run -once .*/srv/report)`).FindStringSubmatch(docBlock(t, "REDIS_URL="))[1]
	line = strings.NewReplacer("/srv/report", "printenv LOCK_TICK", "-once 1m", oneTick).Replace(line)
	var hosts []*process
	for range 3 {
		hosts = append(hosts, start(t, url, strings.Fields(flags+" "+line)...))
	}
	for _, p := range hosts {
		p.waitFor(&p.stderr, outageNotice)
	}
	restore()
	runs := ""
	for _, p := range hosts {
		require.Zero(t, p.wait(), "%s", &p.stderr)
		require.Equal(t, 1, strings.Count(p.stderr.String(), outageNotice))
		runs += p.stdout.String()
	}
	require.Equal(t, epoch, runs)
	require.Equal(t, epoch, invoke(t, url, strings.Fields(flags+" last report")...).stdout.String())
}

func TestCrontabLineRunsOnceThroughOutageAtTheTick(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]func(*testing.T){
		"restart": func(t *testing.T) {
			server := redisserver.Start(t)
			server.Kill()
			requireOneRun(t, server.Addr(), "", server.Restart)
		},
		"user without a password": func(t *testing.T) { // only Redis can tell it from a password
			server := redisserver.Start(t, redisserver.WithConfig("requirepass", "secret"),
				redisserver.WithConfig("user", "cron", "on", "nopass", "~*", "&*", "+@all"))
			server.Kill()
			requireOneRun(t, "redis://cron@"+server.Addr(), "", server.Restart)
		},
		"loading": func(t *testing.T) {
			relay := redisserver.NewRelay(t, startMock(t, nil).Addr())
			loading := relay.Always(anyScript, redisserver.ReplyWith("-LOADING Redis is loading the dataset in memory\r\n"))
			requireOneRun(t, relay.Addr(), "", loading.Remove)
		},
		"quorum": func(t *testing.T) {
			servers := redisserver.StartMany(t, 3)
			for _, s := range servers {
				s.Kill()
			}
			requireOneRun(t, urlsOf("", servers), "", func() {
				servers[0].Restart()
				servers[1].Restart()
			})
		},
		"cluster": func(t *testing.T) {
			cluster := redisserver.StartCluster(t, 3, 0)
			primary := cluster.Primary(t, "lock:report")
			primary.Kill()
			requireOneRun(t, urlsOf("", cluster.Nodes()), "-cluster", primary.Restart)
		},
		"sentinel failover": func(t *testing.T) {
			d := redisserver.StartSentinel(t, 1)
			setQuorum := func(n int) {
				for _, s := range d.Sentinels() {
					s.Do(t, "sentinel", "set", redisserver.PrimaryName, "quorum", n)
				}
			}
			setQuorum(4) // holds the failover back until every host has met the outage
			d.Primary(t).Kill()
			requireOneRun(t, urlsOf("", d.Sentinels()), "-sentinel "+redisserver.PrimaryName, func() {
				setQuorum(2)
				d.WaitForPrimary(t, d.Servers()[0], waitTimeout)
			})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t)
		})
	}
}

func TestDeadMinorityWithItsOwnPasswordDelaysNoRun(t *testing.T) {
	t.Parallel()
	urls := urlsOf("", redisserver.StartMany(t, 2)) + " redis://secret@" + deadAddress(t)
	p := invoke(t, urls, "run", oneTick, "-wait=1h", "a", "--", "echo", "ran")
	require.Zero(t, p.wait(), "%s", &p.stderr)
	require.Equal(t, "ran\n", p.stdout.String())
	require.NotContains(t, p.stderr.String(), outageNotice)
}

func TestLateRunKeepsItsTick(t *testing.T) {
	t.Parallel()
	relay := redisserver.NewRelay(t, startMock(t, nil).Addr())
	relay.Refuse(true)
	p := start(t, relay.Addr(), "run", "-once=1s", "-wait=1h", "a", "--", "printenv", "LOCK_TICK")
	p.waitFor(&p.stderr, outageNotice)
	next := tickAt(time.Now(), time.Second).Add(time.Second)
	time.Sleep(time.Until(next))
	relay.Refuse(false)
	require.Zero(t, p.wait(), "%s", &p.stderr)
	tick, err := time.Parse(time.RFC3339+"\n", p.stdout.String())
	require.NoError(t, err)
	require.Less(t, tick, next)
}

func TestLimitOrSignalEndsWaitForRedis(t *testing.T) {
	t.Parallel()
	for _, url := range []string{deadAddress(t), "redis://secret@" + deadAddress(t)} {
		p := start(t, url, "run", oneTick, "-wait=1h", "a", "--", "echo", "ran")
		p.waitFor(&p.stderr, outageNotice)
		require.NoError(t, p.Process.Signal(syscall.SIGTERM))

		began := time.Now()
		limited := invoke(t, url, "run", oneTick, "-wait=1s", "a", "--", "echo", "ran")
		require.Equal(t, 69, limited.wait())
		require.GreaterOrEqual(t, time.Since(began), time.Second)
		require.Equal(t, 143, p.wait())
		require.Empty(t, p.stdout.String()+limited.stdout.String())
		require.NotContains(t, p.stderr.String()+limited.stderr.String(), "secret")
	}
}

func TestOtherFailuresAtTheStartAreNotRetried(t *testing.T) {
	t.Parallel()
	down, locked := deadAddress(t), startMock(t, nil)
	locked.RequireAuth("secret")
	server := redisserver.Start(t)
	server.Do(t, "lpush", "lock:list", "x")
	server.Do(t, "set", "lock:taken", "x")
	server.Do(t, "acl", "setuser", "reader", "on", "nopass", "~*", "+@read")
	for name, c := range map[string]struct {
		url, line string
		status    int
	}{
		"no -wait":       {down, "-once=1m a", 69},
		"no -once":       {down, "-wait=1h a", 69},
		"-try":           {down, "-once=1m -try a", 69},
		"-n with -w":     {down, "-once=1m -n -w 3600 a", 69},
		"invalid name":   {down, "-once=1m -wait=1h {t}:fence", 64},
		"wrong password": {"redis://:wrong@" + locked.Addr(), "-once=1m -wait=1h a", 69},
		"at a sentinel":  {"redis://:wrong@" + locked.Addr(), "-sentinel=primary -once=1m -wait=1h a", 69},
		"no permission":  {"redis://reader:@" + server.Addr(), "-once=1m -wait=1h a", 69},
		"wrong type":     {server.Addr(), "-once=1m -wait=1h list", 69},
		"taken":          {server.Addr(), "-once=1m -wait=3s taken", 75},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := invoke(t, c.url, strings.Fields("run "+c.line+" -- true")...)
			require.Equal(t, c.status, p.wait(), "%s", &p.stderr)
			require.NotContains(t, p.stderr.String(), outageNotice)
		})
	}
}

// finishJob lets a job succeed, and returns once fault has hit the next script.
func finishJob(t *testing.T, m *mockServer, ttl time.Duration, fault redisserver.Action) (*process, *redisserver.Rule) {
	t.Helper()
	relay := redisserver.NewRelay(t, m.Addr())
	p := start(t, relay.Addr(), "run", oneTick, "-wait=1h", "-ttl", ttl.String(), "a", "-c", "echo ran; cat")
	p.waitFor(&p.stdout, "ran")
	rule := relay.Always(anyScript, fault)
	require.NoError(t, p.stdin.Close())
	require.Eventually(t, func() bool { return rule.Count() > 0 }, waitTimeout, pollInterval)
	return p, rule
}

func requireUnrecorded(t *testing.T, p *process) {
	t.Helper()
	require.Zero(t, p.wait(), "%s", &p.stderr)
	require.Equal(t, "ran\n", p.stdout.String())
	require.Contains(t, p.stderr.String(), "may run again")
	require.NotContains(t, p.stderr.String(), "together with another")
}

func TestJobSucceedsAlthoughLeaseEndsDuringRecording(t *testing.T) {
	t.Parallel()
	p, _ := finishJob(t, startMock(t, nil), shortLease, redisserver.DropRequest)
	requireUnrecorded(t, p)
}

func TestSignalEndsRecording(t *testing.T) {
	t.Parallel()
	for s, fault := range map[syscall.Signal]redisserver.Action{
		syscall.SIGINT: redisserver.DropRequest, syscall.SIGTERM: redisserver.SwallowRequest,
	} {
		p, _ := finishJob(t, startMock(t, nil), time.Hour, fault)
		require.NoError(t, p.Process.Signal(s))
		requireUnrecorded(t, p)
	}
}

func TestSignalLetsHealthyRedisRecordAndRelease(t *testing.T) {
	t.Parallel()
	m := startMock(t, nil)
	p, reply := finishJob(t, m, time.Hour, redisserver.HoldReply)
	require.NoError(t, p.Process.Signal(syscall.SIGTERM))
	time.Sleep(recordGrace / 10) // the signal has no effect to wait for
	reply.Release()
	require.Zero(t, p.wait())
	require.Empty(t, p.stderr.String())
	require.True(t, m.Exists(recordOfA))
	require.False(t, m.Exists("lock:a"))
}
