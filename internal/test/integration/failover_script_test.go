//go:build unix

package integration_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// These tests run the script for a planned failover in examples/failover.

// patientSentinel is well above the documented minimum of
// down-after-milliseconds, since a busy machine stretches the pause.
const patientSentinel = 30 * time.Second

func (d *sentinelRig) setDownAfter(t *testing.T, downAfter time.Duration) {
	for _, s := range d.Sentinels() {
		s.Do(t, "SENTINEL", "SET", redisserver.PrimaryName,
			"down-after-milliseconds", downAfter.Milliseconds(), "failover-timeout", patientSentinel.Milliseconds())
	}
}

func (d *sentinelRig) scriptArgs() []string {
	args := []string{redisserver.PrimaryName}
	for _, s := range d.Sentinels() {
		args = append(args, "redis://"+s.Addr())
	}
	return args
}

// A scriptFault is a signal that the script's process group gets, as from a
// terminal, once Redis has run a command that contains after.
type scriptFault struct {
	after  string
	signal syscall.Signal
}

type scriptRun struct {
	status   int
	output   string
	commands string // the arguments of each redis-cli
}

// spyCLI stands in for redis-cli. It records the arguments, and sends the
// signal of a scriptFault.
const spyCLI = `#!/bin/sh
echo "$*" >>"$SPY_DIR/commands"
PATH=${PATH#*:} redis-cli "$@" || exit
case $* in *"${SPY_AFTER:-no command}"*) kill "-$SPY_SIGNAL" "-$SPY_GROUP" ;; esac
`

func runFailoverScript(t *testing.T, shell string, args []string, fault scriptFault) scriptRun {
	t.Helper()
	script, err := os.ReadFile("../../../examples/failover/failover.sh")
	require.NoError(t, err)
	if redisserver.AllTLS() {
		script = bytes.Replace(script, []byte(`redis-cli "$@"`), []byte(`redis-cli --tls --insecure "$@"`), 1)
	}
	for _, program := range []string{shell, "timeout"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("cannot run the script: %v", err)
		}
	}
	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "failover.sh"), script, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "commands"), nil, 0o600))

	// The shell writes the spy. If this process did, a concurrent fork could
	// keep the file open, and running it would fail with ETXTBSY.
	const start = `printf %s "$SPY" >redis-cli && chmod +x redis-cli && SPY_GROUP=$$ exec "$@"`
	ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
	defer cancel()
	cmd := exec.CommandContext(ctx, "sh", append([]string{"-c", start, "sh", shell, "-eu", "failover.sh"}, args...)...)
	cmd.Dir, cmd.SysProcAttr = dir, &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.Env = append(os.Environ(), "PATH="+dir+":"+redisserver.PathWithCLI(t),
		"SPY="+spyCLI, "SPY_DIR="+dir, "SPY_AFTER="+fault.after, fmt.Sprintf("SPY_SIGNAL=%d", fault.signal))
	output, err := cmd.CombinedOutput()
	require.NotNil(t, cmd.ProcessState, "%v", err)
	require.NoError(t, ctx.Err(), "%s", output)
	commands, err := os.ReadFile(filepath.Join(dir, "commands"))
	require.NoError(t, err)
	return scriptRun{cmd.ProcessState.ExitCode(), string(output), string(commands)}
}

// failOverAsDocumented runs the script, and again if it gave up on a slow server
// before the failover. The servers are healthy, so only a busy machine does that.
func (d *sentinelRig) failOverAsDocumented(t *testing.T, shell string, fault scriptFault) (run scriptRun) {
	t.Helper()
	tooSlow := regexp.MustCompile("Nothing was changed|did not catch up|Cannot pause")
	eventually(func() bool {
		run = runFailoverScript(t, shell, d.scriptArgs(), fault)
		return !tooSlow.MatchString(run.output)
	})
	return run
}

// forEachShell runs test in parallel, each time with its own servers.
func forEachShell(t *testing.T, test func(t *testing.T, shell string, d *sentinelRig)) {
	for _, shell := range []string{"dash", "bash"} {
		t.Run(shell, func(t *testing.T) {
			t.Parallel()
			d := newSentinelRig(t)
			d.setDownAfter(t, patientSentinel)
			test(t, shell, d)
		})
	}
}

func TestServerFailoverScriptChecksFirst(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	forEachShell(t, func(t *testing.T, shell string, d *sentinelRig) {
		refuses := func(why string, args ...string) {
			t.Helper()
			run := runFailoverScript(t, shell, args, scriptFault{})
			assert.NotZero(t, run.status, run.output)
			assert.Regexp(t, why, run.output)
			assert.NotContains(t, run.output, "secret")
			assert.NotRegexp(t, "PAUSE|FAILOVER", run.commands)
		}
		good, primary := d.scriptArgs(), d.Primary(t)
		withLast := func(url string) []string { return append(slices.Clone(good), url) }

		refuses("usage")
		refuses("usage", redisserver.PrimaryName)
		refuses("No such master.*Nothing was changed", "typo", good[1])
		refuses("No such master", "redis://:secret@"+d.Sentinels()[0].Addr(), good[2])
		refuses("unknown command", withLast("redis://"+primary.Addr())...)
		refuses("does not report", withLast("redis://nobody:secret@"+primary.Addr())...)
		refuses("does not report", withLast("http://"+d.Sentinels()[0].Addr())...)

		d.setDownAfter(t, 4999*time.Millisecond)
		refuses("down-after-milliseconds", good...)
		d.setDownAfter(t, patientSentinel)

		sentinel := d.Sentinels()[2]
		sentinel.Pause()
		refuses(sentinel.Addr()+".*no reply", good...)
		sentinel.Resume()

		replica := d.Servers()[2]
		replica.Pause()
		defer replica.Resume()
		refuses("missing or behind.*Nothing was changed", good...)
	})
}

func TestServerFailoverScriptResumesWrites(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	forEachShell(t, func(t *testing.T, shell string, d *sentinelRig) {
		old := d.Primary(t)
		client := old.Client(t, redisserver.NoRetry, ioTimeout(patience))
		stops := func(why string, fault scriptFault) {
			t.Helper()
			run := d.failOverAsDocumented(t, shell, fault)
			require.Equal(t, 1, run.status, run.output)
			require.Regexp(t, "(?s)"+why+".*Resumed writes", run.output)
			require.NoError(t, client.Set(t.Context(), "a", 1, 0).Err(), "writes are still paused")
			require.Same(t, old, d.Primary(t))
		}
		for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP} {
			if !signal.Ignored(s) { // as under nohup; the script would inherit that
				stops("No failover was started", scriptFault{"CLIENT PAUSE", s})
			}
		}

		first := d.Sentinels()[0]
		first.Do(t, "ACL", "SETUSER", "default", "-sentinel", "+sentinel|master", "+sentinel|get-master-addr-by-name")
		stops("NOPERM.*did not confirm.*would lose writes", scriptFault{})
		first.Do(t, "ACL", "SETUSER", "default", "+@all")

		// Once the failover has begun, stopping would leave two primaries.
		run := d.failOverAsDocumented(t, shell, scriptFault{"SENTINEL FAILOVER", syscall.SIGINT})
		require.Zero(t, run.status, run.output)
		require.ErrorContains(t, old.Client(t, redisserver.NoRetry).Set(t.Context(), "a", 1, 0).Err(), "READONLY")
		require.Contains(t, run.output, "The primary is "+strings.Replace(d.Primary(t).Addr(), ":", " ", 1))
	})
}
