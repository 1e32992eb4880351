package main

import (
	"os"
	"os/exec"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/cmd/redislock/internal/job"
)

func TestRunEnvironmentAndStatus(t *testing.T) {
	t.Parallel()
	p := invoke(t, startMiniredis(t), "run", "b", "a", "-ttl=1m", "--", "sh", "-c",
		`echo "$LOCK_NAME/$LOCK_FENCE/$LOCK_TOKEN"; redislock ls; exit 7`)
	require.Equal(t, 7, p.wait(), p.stderr.String())
	const token = `[0-9a-f-]{36}`
	require.Regexp(t, `^b\na/\d+\n\d+/`+token+`\n`+token+`\nNAME .*\na  .*/\d+ sh .*\nb  .*/\d+ sh .*\n$`, p.stdout.String())
	require.Empty(t, p.stderr.String())
}

func TestRunStandardStreams(t *testing.T) {
	t.Parallel()
	p := start(t, startMiniredis(t), "run", "a", "--", "sh", "-c", "cat; echo error >&2")
	_, err := p.stdin.Write([]byte("line\n"))
	require.NoError(t, err)
	require.Zero(t, p.wait())
	require.Equal(t, "line\n", p.stdout.String())
	require.Equal(t, "error\n", p.stderr.String())
}

func TestRunReleasesLocks(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	for range 2 {
		require.Equal(t, 1, invoke(t, url, "run", "-try", "a", "b", "--", "false").wait())
	}
	require.Empty(t, invoke(t, url, "ls").stdout.String())
}

func TestRunContended(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	holder := startHolder(t, url, "-metadata", "the nightly job", "a")
	for _, limit := range []string{"-try", "-wait=3s", "-wait=0"} {
		p := invoke(t, url, "run", limit, "free", "a", "--", "echo", "run")
		require.Equal(t, 75, p.wait(), limit)
		require.Empty(t, p.stdout.String())
		require.Contains(t, p.stderr.String(), `"a" is held by the nightly job`)
	}
	next := start(t, url, "run", "a", "--", "echo", "run")
	waitForQueue(t, url, "a")
	require.Empty(t, next.stdout.String())
	_, _ = holder.stdin.Write([]byte("go\n"))
	require.Equal(t, 3, holder.wait())
	require.Zero(t, next.wait())
	require.Equal(t, "run\n", next.stdout.String())
}

// waitForQueue waits until name has a waiter.
func waitForQueue(t *testing.T, url, name string) {
	t.Helper()
	require.Eventually(t, func() bool {
		return !strings.Contains(invoke(t, url, "show", "-json", name).stdout.String(), `"queue": []`)
	}, waitTimeout, pollInterval)
}

func TestSignalsWhileWaiting(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	startHolder(t, url, "a")
	for s, status := range map[syscall.Signal]int{syscall.SIGINT: 130, syscall.SIGTERM: 143} {
		p := start(t, url, "run", "a", "--", "echo", "run")
		waitForQueue(t, url, "a")
		require.NoError(t, p.Process.Signal(s))
		require.Equal(t, status, p.wait())
		require.Empty(t, p.stdout.String())
		require.Contains(t, invoke(t, url, "show", "-json", "a").stdout.String(), `"queue": []`, "the waiter withdrew")
	}
}

func TestSignalsAreForwardedOnce(t *testing.T) {
	t.Parallel()
	p := startHolder(t, startMiniredis(t), "a")
	want := "ready\n"
	for _, s := range job.Forwarded {
		require.NoError(t, p.Process.Signal(s))
		want += "got " + s.String() + "\n"
		p.waitFor(&p.stdout, want)
	}
	_, _ = p.stdin.Write([]byte("end\n"))
	require.Equal(t, 3, p.wait())
	require.Equal(t, want+"read end\n", p.stdout.String())
}

// nohup and the shell's & start a command with signals ignored.
func TestIgnoredSignalsStayIgnored(t *testing.T) {
	t.Parallel()
	p := exec.Command("sh", "-c", `trap "" HUP; exec redislock run a -- sh -c 'kill -HUP $$; echo alive'`)
	p.Env = environment(startMiniredis(t))
	output, err := p.CombinedOutput()
	require.NoError(t, err)
	require.Equal(t, "alive\n", string(output))
}

func TestSignalExitStatus(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	require.Equal(t, 128+9, invoke(t, url, "run", "a", "--", "sh", "-c", "kill -9 $$").wait())
	require.Equal(t, 128+15, invoke(t, url, "run", "a", "--", "sh", "-c", "kill -15 $$").wait())
}

// The children of a shell survive it, so they need the signal and the lock too.
func TestLockIsHeldUntilSignaledChildrenExit(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	p := start(t, url, "run", "a", "--", "sh", "-c", `sh -c 'trap "redislock ls; exit" TERM; echo ready; while :; do sleep 0.01; done' & wait`)
	p.waitFor(&p.stdout, "ready")
	require.NoError(t, p.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 143, p.wait())
	require.Contains(t, p.stdout.String(), "\na ", "held while the inner shell exits")
}

func TestRevokeTerminatesJob(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	p := start(t, url, "run", "-ttl", shortLease.String(), "-grace=20s", "a", "--", "sh", "-c", "echo ready; sleep 60; echo survived")
	p.waitFor(&p.stdout, "ready")
	require.Zero(t, invoke(t, url, "revoke", "a").wait())
	require.Equal(t, 74, p.wait())
	require.Equal(t, "ready\n", p.stdout.String())
	require.Contains(t, p.stderr.String(), `"a": lock was lost: it was revoked; the command is told to end`)
}

func TestJobIgnoringSIGTERMIsKilled(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	p := start(t, url, "run", "-ttl", shortLease.String(), "-grace=50ms", "a", "--", "sh", "-c", `trap "" TERM; sleep 60 & echo ready; wait`)
	p.waitFor(&p.stdout, "ready")
	require.Zero(t, invoke(t, url, "break", "-yes", "a").wait())
	require.Equal(t, 74, p.wait())
	require.Contains(t, p.stderr.String(), "is killed")
}

// The notice about the lost lock raises SIGPIPE.
func TestRunSurvivesClosedStderr(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	read, write, err := os.Pipe()
	require.NoError(t, err)
	p := exec.Command(program(), "run", "-ttl", shortLease.String(), "a", "--", "sleep", "60")
	p.Env, p.Stderr, p.SysProcAttr = environment(url), write, &syscall.SysProcAttr{Setsid: true}
	require.NoError(t, p.Start())
	require.NoError(t, write.Close())
	require.NoError(t, read.Close())
	require.Eventually(t, func() bool { return invoke(t, url, "revoke", "a").wait() == 0 }, waitTimeout, pollInterval)
	require.Error(t, p.Wait())
	require.Equal(t, 74, p.ProcessState.ExitCode())
}

func TestDaemonOutlivesLock(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	p := invoke(t, url, "run", "a", "--", "sh", "-c", "sleep 60 >/dev/null 2>&1 & echo $!")
	require.Zero(t, p.wait())
	require.Equal(t, 1, invoke(t, url, "show", "a").wait(), "the name is free")
	require.NoError(t, exec.Command("kill", strings.TrimSpace(p.stdout.String())).Run(), "the daemon is alive")
}

func TestKilledSupervisorTerminatesJob(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	p := startHolder(t, url, "-ttl=10m", "a")
	require.NoError(t, p.Process.Kill())
	p.waitFor(&p.stdout, "got terminated")
	require.Zero(t, invoke(t, url, "show", "a").wait(), "the name is taken until the lease ends")
	_, _ = p.stdin.Write([]byte("end\n"))
	require.Equal(t, -1, p.wait())
}

func TestMinHold(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	require.Zero(t, invoke(t, url, "run", "-min-hold=1m", "a", "--", "true").wait())
	late := invoke(t, url, "run", "-try", "a", "--", "true")
	require.Equal(t, 75, late.wait())
	require.Regexp(t, `"a" was released by \S+ true, and is kept for another \S+ by its minimal hold`, late.stderr.String())
	require.Regexp(t, `\na +\S+ true \(ended\) `, invoke(t, url, "ls").stdout.String())
	require.Contains(t, invoke(t, url, "show", "-json", "a").stdout.String(), `"kept": true`)
	require.Regexp(t, `^"a" is free\. It was kept after the end of \S+ true\.\n$`, invoke(t, url, "revoke", "a").stdout.String())
	require.Empty(t, invoke(t, url, "ls").stdout.String())
}

func TestVersionFlag(t *testing.T) {
	t.Parallel()
	want := invoke(t, "", "version").stdout.String()
	for _, flag := range []string{"-version", "--version"} {
		require.Equal(t, want, invoke(t, "", flag).stdout.String())
	}
}

func TestErrorMessages(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	down := strings.NewReplacer("DOWN", deadAddress(t))
	for _, c := range []struct {
		status int
		args   string
		want   string
	}{
		{64, "", "a subcommand is missing"},
		{64, "frob", `no subcommand "frob"`},
		{64, "run", "a name is missing"},
		{64, "run -- true", "a name is missing"},
		{64, "run a", "the command is missing"},
		{64, "run a true", "as in: redislock run a -- true"},
		{64, "run a --", "the command is missing"},
		{64, "run -ttl 5x a -- true", "a number and a unit"},
		{64, "run -ttl 1ms a -- true", "the least is 10ms"},
		{64, "run -try -wait 1s a -- true", "exclude each other"},
		{64, "run -frob a -- true", "redislock help run"},
		{64, "run {t}:fence -- true", "invalid lock name"},
		{64, "run backup pg_dump -h db", "as in: redislock run backup -- pg_dump"},
		{64, "run backup df -h", "there is no --"},
		{64, "run backup rsync --help", "there is no --"},
		{64, "run backup ls -l", "there is no --"},
		{64, "run pg_dump -h db", "there is no --"},
		{64, "run job grep -c true", "there is no --"},
		{64, "run a -c true -- true", "exclude each other"},
		{64, "run a -clutser", "not defined"},
		{64, "run -E 256 a -- true", "from 0 to 255"},
		{64, "run -limit 0 a -- true", "at least 1"},
		{64, "run -s -min-hold 1m a -- true", "needs an exclusive lock"},
		{64, "-node-timeout 0 ls", "the least is 1ms"},
		{64, "-cacert ca.pem ls", "use rediss://"},
		{64, "redis://:secret@host ls", "no subcommand"},
		{64, "-cluster=redis://:secret@host ls", "invalid boolean"},
		{64, "run redis://:secret@host a true", "there is no --"},
		{64, "-redis redis://DOWN,password=secret ls", "host or port"},
		{69, "-redis redis://secret@DOWN ls", "no answer from DOWN"},
		{64, "show", "usage: redislock show [FLAG]... NAME"},
		{64, "ls a b", "usage"},
		{64, "-redis frob ls", "add the port"},
		{64, "-cluster -sentinel s ls", "exclude each other"},
		{64, "completion tcsh", "only for bash, fish, zsh"},
		{64, "help frob", "no subcommand"},
		{64, "break a", "add -yes"},
		{1, "break -yes a", `nobody has "a"`},
		{1, "revoke a", `nobody has "a"`},
		{1, "show a", `nobody has "a"`},
		{1, "show -json a", `nobody has "a"`},
		{1, "show a*", "only ls and watch take a pattern"},
		{127, "run a -- no-such-command", "not found"},
		{126, "run a -- /dev/null", "permission denied"},
		{69, "run -redis redis://DOWN a -- true", "set REDIS_URL or -redis"},
		{69, "-redis redis://:secret@DOWN ls", "no answer from DOWN"},
		{69, "-sentinel s -redis redis://DOWN?password=secret ls", "no answer from DOWN:"},
		{64, "-redis redis://:a/secret@DOWN ls", "characters that must be escaped"},
	} {
		p := invoke(t, url, strings.Fields(down.Replace(c.args))...)
		require.Equal(t, c.status, p.wait(), "%s: %s", c.args, &p.stderr)
		require.Contains(t, p.stderr.String(), down.Replace(c.want), c.args)
		require.Regexp(t, regexp.MustCompile(`^redislock: [^\n]+`), p.stderr.String(), c.args)
		require.NotContains(t, p.stderr.String(), "secret")
		require.Empty(t, p.stdout.String(), c.args)
	}
}

func TestSharedAndLimit(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	startHolder(t, url, "-shared", "a")
	startHolder(t, url, "-limit=2", "a")
	for flag, want := range map[string]int{"-x": 75, "-limit=2": 75, "-limit=3": 0, "-shared": 0} {
		require.Equal(t, want, invoke(t, url, "run", "-try", flag, "a", "--", "true").wait(), flag)
	}
	for _, subcommand := range []string{"ls", "show"} {
		require.Contains(t, invoke(t, url, subcommand, "a").stdout.String(), "(shared, holders: 2)")
		require.Regexp(t, `"shared": true,\s+"holders": 2`, invoke(t, url, subcommand, "-json", "a").stdout.String())
	}
	require.Contains(t, invoke(t, url, "revoke", "a").stdout.String(), `"a" is revoked. Each holder is told`)
}

func TestNestedRun(t *testing.T) {
	t.Parallel()
	url, other := startMiniredis(t), startMiniredis(t)
	for line, want := range map[string]int{
		"a -- redislock run a":                         64,
		"a b -- redislock run c -- redislock run d b":  64,
		"a -- redislock -prefix lo run ck:a":           64,
		"-s a -- redislock run a":                      64,
		"-limit 1 a -- redislock run -limit 1 a":       64,
		"a -- redislock run -try a":                    75,
		"a -- redislock run -n -E 0 a":                 0,
		"a -- redislock run b":                         0,
		"a -- redislock -prefix other: run a":          0,
		"a -- redislock -redis " + other + " run a":    0,
		"-s a -- redislock -redis " + other + " run a": 0,
	} {
		p := invoke(t, url, strings.Fields("run "+line+" -- true")...)
		require.Equal(t, want, p.wait(), "%s: %s", line, &p.stderr)
		require.Equal(t, want != 0, strings.Contains(p.stderr.String(), "enclosing redislock run"), line)
	}
	require.Equal(t, "b\n", invoke(t, url, strings.Fields("run a -- redislock run b -- printenv LOCK_NAME")...).stdout.String())
}

// A daemon keeps the environment of a run that has ended.
func TestFinishedRunDoesNotCountAsEnclosing(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"-x", "-s"} {
		url := startMiniredis(t)
		stale := strings.TrimSpace(invoke(t, url, "run", mode, "a", "--", "printenv", heldVariable).stdout.String())
		holder := startHolder(t, url, mode, "a")
		p := startShell(t, url, "", heldVariable+"="+stale+" redislock run a -- true")
		waitForQueue(t, url, "a")
		holder.wait()
		require.Zero(t, p.wait(), mode)
	}
}

func TestRunPassesExtraDescriptors(t *testing.T) {
	t.Parallel()
	p := startShell(t, startMiniredis(t), "", `redislock run a -- sh -c 'echo three >&3; echo four >&4' 3>&1 4>&1`)
	require.Zero(t, p.wait())
	require.Equal(t, "three\nfour\n", p.stdout.String())
}

func TestScriptWithoutInterpreter(t *testing.T) {
	t.Parallel()
	url, dir := startMiniredis(t), t.TempDir()
	script := writeScript(t, dir, "script", `echo "$0|$1|$2|$LOCK_NAME"; exit 7`)
	p := invoke(t, url, "run", "a", "--", script, "-x", "two words")
	require.Equal(t, 7, p.wait(), "%s", &p.stderr)
	require.Equal(t, script+"|-x|two words|a\n", p.stdout.String())

	for text, want := range map[string]string{
		"\x7fELF\x00\necho run": "neither a script nor a program",
		"#!/bin/sh\r\necho run": "its interpreter was not found",
	} {
		p := invoke(t, url, "run", "a", "--", writeScript(t, t.TempDir(), "script", text))
		require.Equal(t, 126, p.wait())
		require.Contains(t, p.stderr.String(), want)
		require.Empty(t, p.stdout.String())
		require.Equal(t, 1, invoke(t, url, "show", "a").wait())
	}
}
