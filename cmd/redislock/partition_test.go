package main

import (
	"os/exec"
	"slices"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// The primary and one sentinel are cut off, and a job that uses that sentinel
// stays with them. Without -replicas, it still works when the next holder starts.
func TestRunThroughSentinelPartition(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	network := redisserver.NewNetwork(t)
	d := redisserver.StartSentinel(t, 2, redisserver.OnNetwork(network))
	minority, majority := urlsOf("", d.Sentinels()[:1]), urlsOf("", d.Sentinels()[1:])

	type service struct {
		dir  string
		args []string
	}
	plain, strict := service{t.TempDir(), []string{"plain"}}, service{t.TempDir(), []string{"-replicas=1", "strict"}}
	// run returns once script has started. Like a service manager, it repeats a
	// run that finds Redis unavailable.
	run := func(s service, url, script string) *process {
		args := slices.Concat([]string{"run", "-sentinel", redisserver.PrimaryName, "-ttl", shortLease.String()}, s.args,
			[]string{"--", "sh", "-c", `cd "$0"; echo started; ` + script, s.dir})
		p := startCommand(t, url, exec.Command("sh", append([]string{"-c", restartScript, "sh"}, args...)...))
		t.Cleanup(func() {
			if p.ProcessState == nil { // killing only the shell would leave redislock
				_ = syscall.Kill(-p.Process.Pid, syscall.SIGKILL)
			}
		})
		p.waitFor(&p.stdout, "started")
		return p
	}
	var first []*process
	for _, s := range []service{plain, strict} {
		writeScript(t, s.dir, "work", workScript)
		first = append(first, run(s, minority, "./work"))
		waitForFile(t, s.dir, "log")
	}

	old := d.Primary(t)
	network.Partition(old.Host(), d.Sentinels()[0].Host())
	d.WaitForPrimary(t, old, 2*waitTimeout)
	second := run(strict, majority, idleCheck+" && cat")
	beside := run(plain, majority, "while "+idleCheck+"; do :; done")
	require.Zero(t, beside.wait(), "the check should find the first job at work: %s", &beside.stderr)

	network.Heal()
	d.WaitReady(t, 2*waitTimeout)
	for _, p := range first {
		require.Equal(t, statusLost, p.wait(), "%s", &p.stderr)
	}
	require.Equal(t, statusTaken, invoke(t, minority, "run", "-sentinel", redisserver.PrimaryName, "-try", "strict", "--", "true").wait())
	require.Zero(t, second.wait(), "%s", &second.stderr)
	require.Zero(t, run(strict, minority, "true").wait())
}

// restartScript runs redislock until its status is not 69, at most 30 times.
const restartScript = `for _ in $(seq 30); do redislock "$@"; status=$?; [ $status = 69 ] || break; sleep 0.1; done; exit $status`
