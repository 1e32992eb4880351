package main

import (
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

func TestReplicasRejectsBadInputWithoutTraffic(t *testing.T) {
	t.Parallel()
	a, b := startMock(t, nil), startMock(t, nil)
	quorum := a.Addr() + " " + b.Addr()
	for n, url := range map[string]string{"-1": a.Addr(), "all": a.Addr(), "1": quorum} {
		for _, line := range []string{"check", "run a -- true"} {
			p := invoke(t, url, strings.Fields("-replicas "+n+" "+line)...)
			require.Equal(t, 64, p.wait(), "%s: %s", n, line)
			require.Contains(t, p.stderr.String(), "-replicas")
		}
	}
	require.Empty(t, a.requests.String()+b.requests.String())
	require.Zero(t, invoke(t, quorum, "run", "-replicas=0", "a", "--", "true").wait())
}

func TestReplicaTimeoutFitsLeaseAndReadTimeout(t *testing.T) {
	for _, c := range []struct {
		servers    *servers
		query      string
		ttl, limit time.Duration
	}{
		{&servers{}, "", 3 * time.Second, time.Second},
		{&servers{}, "", time.Hour, 5 * time.Second},
		{&servers{}, "?read_timeout=-1", defaultTTL, defaultTTL / 3},
		{&servers{}, "?read_timeout=1s", defaultTTL, time.Second},
		{&servers{cluster: true}, "?read_timeout=1s", defaultTTL, time.Second},
		{&servers{sentinel: "primary"}, "", defaultTTL, time.Second},
	} {
		require.NoError(t, c.servers.configure(startMiniredis(t)+c.query))
		clients, err := c.servers.clients()
		require.NoError(t, err)
		timeout := replicaTimeout(clients[0], c.ttl)
		require.NoError(t, clients[0].(interface{ Close() error }).Close())
		require.Less(t, timeout+100*time.Millisecond, c.limit, "Redis may overrun it: %+v", c)
		require.Greater(t, timeout, c.limit/10, "%+v", c)
	}
}

func TestRunNeedsItsReplicas(t *testing.T) {
	t.Parallel()
	primary, replicas := redisserver.StartReplicated(t, 1)
	holder := start(t, primary.Addr(), "-replicas=1", "run", "-ttl", shortLease.String(), "a", "-c", "echo ready; exec sleep 600")
	holder.waitFor(&holder.stdout, "ready")
	replicas[0].Pause()
	run := start(t, primary.Addr(), "run", "-replicas=1", "-wait=1h", "b", "--", "echo", "ran")
	check := start(t, primary.Addr(), "check", "-replicas=1")
	daily := start(t, primary.Addr(), "run", "-replicas=1", oneTick, "-wait=1h", "c", "--", "echo", "ran")
	for _, p := range []*process{run, check} {
		require.Equal(t, 69, p.wait(), "%s", &p.stderr)
		require.Contains(t, p.stderr.String(), "0 of 1 replicas")
		require.NotContains(t, p.stdout.String(), "ran\n")
	}
	require.Equal(t, 74, holder.wait(), "%s", &holder.stderr)

	daily.waitFor(&daily.stderr, outageNotice)
	require.Empty(t, daily.stdout.String())
	replicas[0].Resume()
	require.Zero(t, daily.wait(), "%s", &daily.stderr)
	require.Equal(t, "ran\n", daily.stdout.String())
}

func TestWaitBehindUnacknowledgedHolderEndsAsOutage(t *testing.T) {
	t.Parallel()
	for age, status := range map[time.Duration]int{0: 69, time.Hour: 75} {
		r := &waiter{options: newOptions(), startBy: time.Now().Add(time.Hour), outageReported: true}
		r.ttl.value = time.Hour
		results := make(chan error, 2)
		results <- redislock.ErrNotReplicated
		results <- &redislock.Error{Err: redislock.ErrNotAcquired, Holder: redislock.Info{Since: time.Now().Add(-age)}}
		close(results)
		require.Equal(t, status, statusOf(r.outlastOutage(t.Context(), func() error { return <-results })), age)
	}
}

func TestLastShortTimeoutDoesNotHideMissingReplicas(t *testing.T) {
	t.Parallel()
	r := &waiter{options: newOptions(), outageReported: true}
	err := r.outlastOutage(t.Context(), func() error {
		if r.startBy.IsZero() {
			r.startBy = time.Now().Add(time.Hour)
			return redislock.ErrNotReplicated
		}
		r.startBy = time.Now()
		return os.ErrDeadlineExceeded
	})
	require.ErrorIs(t, err, redislock.ErrNotReplicated)
}

func TestPartitionAloneDoesNotFailCheck(t *testing.T) {
	t.Parallel()
	primary, _ := redisserver.StartReplicated(t, 2, redisserver.WithPersistence())
	expect := func(status int, pattern string, flags ...string) {
		t.Helper()
		p := invoke(t, primary.Addr(), append([]string{"check"}, flags...)...)
		require.Equal(t, status, p.wait(), "%s%s", &p.stdout, &p.stderr)
		require.Regexp(t, pattern, p.stdout.String())
	}
	expect(0, ": partition: .* use -replicas")
	expect(0, `"code": "partition"`, "-json")
	expect(0, "no risks", "-replicas=2")
	primary.Do(t, "config", "set", "maxmemory", "100mb")
	primary.Do(t, "config", "set", "maxmemory-policy", "allkeys-lru")
	expect(1, ": partition: ")
}
