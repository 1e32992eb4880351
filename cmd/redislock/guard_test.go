package main

import (
	"fmt"
	"os/exec"
	"runtime"
	"strconv"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// childNamed returns the ID of the child that has the given process name.
func childNamed(t *testing.T, parent int, name string) (pid int) {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("helpers can be renamed only on Linux")
	}
	requirePrograms(t, "pgrep")
	out, err := exec.Command("pgrep", "-x", "-P", strconv.Itoa(parent), name).Output()
	require.NoError(t, err)
	_, err = fmt.Sscan(string(out), &pid)
	require.NoError(t, err)
	return pid
}

// startWaiter starts a run that waits for the lock "a", and finds its helpers.
func startWaiter(t *testing.T, url string, ttl time.Duration) (p *process, guard, starter int) {
	t.Helper()
	p = start(t, url, "run", "-ttl", ttl.String(), "-grace=100ms", "a", "--", "echo", "ran")
	waitForQueue(t, url, "a")
	guard = childNamed(t, p.Process.Pid, "lock-guard")
	return p, guard, childNamed(t, guard, "lock-starter")
}

// A guard that left only after starting the command could be stopped with it.
func TestGuardLeavesSessionBeforeLockIsHeld(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	startHolder(t, url, "a")
	p, guard, starter := startWaiter(t, url, time.Minute)
	for pid, want := range map[int]int{guard: guard, starter: p.Process.Pid} {
		session, err := unix.Getsid(pid)
		require.NoError(t, err)
		require.Equal(t, want, session)
	}

	require.NoError(t, p.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 143, p.wait())
	for _, pid := range []int{guard, starter} {
		require.ErrorIs(t, syscall.Kill(pid, 0), syscall.ESRCH, "the helpers were reaped")
	}
}

func TestSignaledStarterRunsNoCommand(t *testing.T) {
	t.Parallel()
	for _, s := range []syscall.Signal{syscall.SIGINT, syscall.SIGQUIT, syscall.SIGKILL} {
		url := startMiniredis(t)
		holder := startHolder(t, url, "a")
		p, _, starter := startWaiter(t, url, time.Minute)
		require.NoError(t, syscall.Kill(starter, s))
		holder.wait()
		require.Equal(t, 128+int(s), p.wait())
		require.Empty(t, p.stdout.String()+p.stderr.String())
	}
}

func TestStoppedStarterEndsWithLease(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	holder := startHolder(t, url, "a")
	p, _, starter := startWaiter(t, url, shortLease)
	require.NoError(t, syscall.Kill(starter, syscall.SIGSTOP))
	holder.wait()
	require.Eventually(t, func() bool {
		invoke(t, url, "break", "-yes", "a") // the waiter may not have the lock yet
		return syscall.Kill(starter, 0) != nil
	}, waitTimeout, pollInterval)
	require.Equal(t, 74, p.wait())
}

func TestCommandDiesWithGuard(t *testing.T) {
	t.Parallel()
	p := startHolder(t, startMiniredis(t), "a")
	guard := childNamed(t, p.Process.Pid, "lock-guard")
	running := func() bool {
		return exec.Command("pgrep", "-r", "D,R,S", "-s", strconv.Itoa(p.Process.Pid)).Run() == nil
	}
	require.NoError(t, p.Process.Signal(syscall.SIGSTOP)) // or it would kill the job
	require.True(t, running())
	require.NoError(t, syscall.Kill(guard, syscall.SIGKILL))
	require.Eventually(t, func() bool { return !running() }, waitTimeout, pollInterval)
}
