package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// workScript ignores every signal that it can, and appends to a log until the
// test's directory is removed.
const workScript = `#!/bin/sh
trap '' TERM INT HUP
while [ -e work ]; do echo >>log; sleep 0.05; done
`

// idleCheck fails if the log is growing.
const idleCheck = `before=$(wc -c <log); sleep 0.5; [ "$before" = "$(wc -c <log)" ]`

func waitForFile(t *testing.T, dir, name string) (text string) {
	t.Helper()
	require.Eventually(t, func() bool {
		data, _ := os.ReadFile(filepath.Join(dir, name))
		text = string(data)
		return text != ""
	}, waitTimeout, pollInterval)
	return text
}

// Whatever happens to a holder, no process of its job may be working when the
// next holder starts.
func TestJobEndsBeforeNextHolderStarts(t *testing.T) {
	t.Parallel()
	type holder struct {
		supervisor, guard, command int
		url                        string
		relay                      *redisserver.Relay
	}
	kill := func(t *testing.T, pid int, s syscall.Signal) { require.NoError(t, syscall.Kill(pid, s)) }
	for name, fault := range map[string]func(*testing.T, holder){
		"supervisor killed":     func(t *testing.T, h holder) { kill(t, h.supervisor, syscall.SIGKILL) },
		"supervisor stopped":    func(t *testing.T, h holder) { kill(t, h.supervisor, syscall.SIGSTOP) },
		"supervisor terminated": func(t *testing.T, h holder) { kill(t, h.supervisor, syscall.SIGTERM) },
		"group killed":          func(t *testing.T, h holder) { kill(t, -h.supervisor, syscall.SIGKILL) },
		"group stopped":         func(t *testing.T, h holder) { kill(t, -h.supervisor, syscall.SIGSTOP) },
		"group interrupted":     func(t *testing.T, h holder) { kill(t, -h.supervisor, syscall.SIGINT) },
		"guard killed":          func(t *testing.T, h holder) { kill(t, h.guard, syscall.SIGKILL) },
		"command killed":        func(t *testing.T, h holder) { kill(t, h.command, syscall.SIGKILL) },
		"partition":             func(_ *testing.T, h holder) { h.relay.BlackHole(true) },
		"revoked":               func(t *testing.T, h holder) { require.Zero(t, invoke(t, h.url, "revoke", "a").wait()) },
		"guard stopped": func(t *testing.T, h holder) {
			kill(t, h.guard, syscall.SIGSTOP)
			h.relay.BlackHole(true)
		},
	} {
		for _, terminal := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/terminal=%t", name, terminal), func(t *testing.T) {
				t.Parallel()
				if runtime.GOOS != "linux" {
					t.Skip("orphans can be adopted only on Linux")
				}
				server, dir := startMock(t, nil), t.TempDir()
				h := holder{url: "redis://" + server.Addr(), relay: redisserver.NewRelay(t, server.Addr())}
				writeScript(t, dir, "work", workScript)
				// One worker is a child, and one an orphan in another group.
				line := []string{program(), "run", "-ttl", shortLease.String(), "-grace=5s", "a", "--", "sh", "-c",
					`cd "$0"; echo $PPID $$ >pids; (timeout 60 ./work &); ./work & wait`, dir}
				if url := "redis://" + h.relay.Addr(); terminal {
					h.supervisor = startOnTerminal(t, url, line...).Process.Pid
				} else {
					h.supervisor = start(t, url, line[1:]...).Process.Pid
				}
				_, err := fmt.Sscan(waitForFile(t, dir, "pids"), &h.guard, &h.command)
				require.NoError(t, err)
				waitForFile(t, dir, "log")
				next := startShell(t, h.url, dir, "exec redislock run a -- sh -c '"+idleCheck+"'")
				waitForQueue(t, h.url, "a")
				fault(t, h)
				require.Zero(t, next.wait(), "%s", &next.stderr)
			})
		}
	}
}

func TestOutageWarnsOnceAndEndsJob(t *testing.T) {
	t.Parallel()
	server := startMock(t, nil)
	p := startHolder(t, server.Addr(), "-ttl", shortLease.String(), "a")
	server.frozen.Store(true)
	p.waitFor(&p.stdout, "got terminated")
	require.Less(t, server.TTL("lock:a"), shortLease/2, "the job works for as long as it safely can")
	p.waitFor(&p.stderr, "is killed")
	require.Equal(t, 74, p.wait())
	require.Equal(t, 1, strings.Count(p.stderr.String(), `the lock "a" cannot be renewed, and is lost in`), "%s", &p.stderr)
}

// The job fills the pipe, so the warning about the failed renewal blocks.
func TestBlockedStderrDoesNotStallRenewals(t *testing.T) {
	t.Parallel()
	relay := redisserver.NewRelay(t, startMock(t, nil).Addr())
	dir := t.TempDir()
	startShell(t, "redis://"+relay.Addr(), dir,
		"redislock run -grace 0 -ttl "+shortLease.String()+` a -- sh -c 'yes & echo >started; sleep 9; echo >finished' 2>&1 |
		while [ -d "$PWD" ] && [ ! -e finished ]; do sleep 0.2; done`)
	waitForFile(t, dir, "started")
	rule := relay.Once(redisserver.Command("eval", "evalsha"), redisserver.ReplyWith("-BUSY script\r\n"))
	waitForFile(t, dir, "finished")
	require.Equal(t, 1, rule.Count())
}

func TestContainerInitReapsOrphans(t *testing.T) {
	t.Parallel()
	const container = "unshare --map-root-user --pid --fork --kill-child --mount-proc "
	if out, err := exec.Command("sh", "-c", container+"true").CombinedOutput(); err != nil {
		t.Skipf("cannot create a PID namespace: %s", out)
	}
	// A zombie keeps its entry in /proc. The first sleep is a child of process 1
	// but not part of the job.
	dir := t.TempDir()
	writeScript(t, dir, "job", `#!/bin/sh
for i in $(seq 50); do (true & echo $! >>pids); done
for pid in $(cat pids); do while [ -e /proc/$pid ]; do sleep 0.05; done; done`)
	p := startShell(t, startMiniredis(t), dir, "exec "+container+`sh -c 'sleep 1 & echo $! >pids; exec redislock run a -- ./job'`)
	require.Zero(t, p.wait(), "%s", &p.stderr)
	require.Len(t, strings.Fields(waitForFile(t, dir, "pids")), 51)
}
