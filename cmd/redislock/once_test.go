package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// oneTick is a period that no test outlasts. Its tick is the Unix epoch.
const (
	oneTick   = "-once=36500d"
	epoch     = "1970-01-01T00:00:00Z\n"
	recordOfA = "{lock:a}:tick:fence:queue"
)

func TestTickCountsFromTheUnixEpoch(t *testing.T) {
	start := time.Date(2026, 3, 29, 3, 0, 59, 9e8, time.FixedZone("", 2*60*60))
	for period, want := range map[time.Duration]string{
		1500 * time.Millisecond: "2026-03-29T01:00:58.5Z",
		time.Minute:             "2026-03-29T01:00:00Z",
		7 * 24 * time.Hour:      "2026-03-26T00:00:00Z",
	} {
		require.Equal(t, want, formatTick(tickAt(start, period)))
	}
}

func TestCrontabLineCompletesOnceThroughFailureKillAndLateStart(t *testing.T) {
	t.Parallel()
	server := redisserver.Start(t)
	url := "redis://" + server.Addr()
	report := writeScript(t, t.TempDir(), "report", "#!/bin/sh\necho $LOCK_TICK; read status; exit ${status:-0}")
	line := regexp.MustCompile(`redislock (run -once .*/srv/report)`).FindStringSubmatch(docBlock(t, "REDIS_URL="))[1]
	line = strings.NewReplacer("/srv/report", report, "-once 1m", oneTick+" -ttl "+shortLease.String()).Replace(line)
	host := func() *process { return start(t, url, strings.Fields(line)...) }

	failing := host()
	failing.waitFor(&failing.stdout, epoch)
	killed := host()
	waitForQueue(t, url, "report")
	fmt.Fprintln(failing.stdin, 3)
	require.Equal(t, 3, failing.wait())
	require.Empty(t, failing.stderr.String())

	killed.waitFor(&killed.stdout, epoch)
	third := host()
	waitForQueue(t, url, "report")
	require.NoError(t, killed.Process.Kill())
	third.waitFor(&third.stdout, epoch)
	require.Equal(t, 1, invoke(t, url, "last", "report").wait())
	require.Zero(t, third.wait())

	late := host()
	require.Zero(t, late.wait())
	require.Empty(t, late.stdout.String()+late.stderr.String())
	require.Equal(t, epoch, invoke(t, url, "last", "report").stdout.String())
	tick, err := redislock.New(server.Client(t)).LastTick(t.Context(), "report")
	require.NoError(t, err)
	require.Equal(t, epoch, formatTick(tick)+"\n")
}

func TestRevokedJobCompletesNoTick(t *testing.T) {
	t.Parallel()
	for name, then := range map[string]string{"unnoticed": "", "after TERM": "while :; do sleep 0.1; done"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := startMiniredis(t)
			p := invoke(t, url, "run", oneTick, "-ttl", shortLease.String(), "a", "-c", "trap 'exit 0' TERM; redislock revoke a; "+then)
			require.Equal(t, 74, p.wait(), "%s", &p.stderr)
			require.Equal(t, 1, invoke(t, url, "last", "a").wait())
		})
	}
}

func TestOnceAndLastRejectBadInputWithoutTraffic(t *testing.T) {
	t.Parallel()
	m := startMock(t, nil)
	for _, line := range []string{
		"run -once 0 a -- true", "run -once 999ms a -- true", "run -once daily a -- true", "run -once 1m a b -- true",
		"run -once 1m -shared a -- true", "run -once 1m -limit 1 a -- true", "run -once 1m {t}:fence -- true",
		"last", "last a b", "last -max-age -1s a", "last {t}:fence",
	} {
		require.Equal(t, 64, invoke(t, m.Addr(), strings.Fields(line)...).wait(), line)
	}
	require.Empty(t, m.requests.String())
}

func TestOnceExplainsUnusualResults(t *testing.T) {
	t.Parallel()
	m := startMock(t, nil)
	once := func(flags ...string) *process {
		return start(t, m.Addr(), slices.Concat([]string{"run", "a"}, flags, []string{"-c", "echo ran; cat"})...)
	}
	requireResult := func(p *process, status int, stdout, stderr string) {
		t.Helper()
		require.Equal(t, status, p.wait(), "%s", &p.stderr)
		require.Equal(t, stdout, p.stdout.String())
		require.Contains(t, p.stderr.String(), stderr)
	}
	running := once(oneTick)
	running.waitFor(&running.stdout, "ran")
	requireResult(once(oneTick, "-try"), 75, "", "held by")
	require.NoError(t, m.Set(recordOfA, "corrupt"))
	requireResult(running, 0, "ran\n", "may run again")
	requireResult(once(oneTick), 69, "", "not a time")

	require.NoError(t, m.Set(recordOfA, fmt.Sprint(time.Now().Add(time.Hour).UnixMilli())))
	requireResult(once(oneTick), 0, "", recordOfA)

	m.Del(recordOfA)
	m.SetTime(time.Now().Add(-8 * time.Hour))
	requireResult(once("-once=1s"), 0, "ran\n", "check the clocks")
}

func TestLastReportsTheAgeOfATick(t *testing.T) {
	t.Parallel()
	m := startMock(t, nil)
	for _, ahead := range []time.Duration{-2 * time.Hour, 2 * time.Hour} {
		tick := time.Now().Add(ahead).Truncate(time.Second)
		require.NoError(t, m.Set(recordOfA, fmt.Sprint(tick.UnixMilli())))
		for maxAge, status := range map[string]int{"1d": 0, "1h": 1, "0": 1} {
			p := invoke(t, m.Addr(), "last", "-max-age", maxAge, "a")
			require.Equal(t, status, p.wait(), maxAge)
			require.Equal(t, tick.UTC().Format(time.RFC3339)+"\n", p.stdout.String())
		}
	}
	require.Equal(t, 69, invoke(t, deadAddress(t), "last", "a").wait())
}
