package main

import (
	"os"
	"os/exec"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// family returns a process that the test started and its descendants, parents
// first.
func family(t *testing.T, root int) []int {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("the test reads /proc")
	}
	requirePrograms(t, "pgrep")
	pids := []int{root}
	for i := 0; i < len(pids); i++ {
		children, _ := exec.Command("pgrep", "-P", strconv.Itoa(pids[i])).Output() // fails if there is none
		for child := range strings.FieldsSeq(string(children)) {
			pid, err := strconv.Atoi(child)
			require.NoError(t, err)
			pids = append(pids, pid)
		}
	}
	return pids
}

func signalAll(pids []int, s syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, s) // the helpers exit with the job
	}
}

// requireSignals checks all that echoSignals has reported. A signal that is
// forwarded after the others shows that no copy of them is still on its way.
func requireSignals(t *testing.T, p *process, want string) {
	t.Helper()
	p.waitFor(&p.stdout, want)
	require.NoError(t, p.Process.Signal(syscall.SIGWINCH))
	p.waitFor(&p.stdout, "got window changed\n")
	require.Equal(t, "ready\n"+want+"got window changed\n", p.stdout.String())
}

func TestSignalReachesJobOnce(t *testing.T) {
	t.Parallel()
	for name, targets := range map[string]func(t *testing.T, supervisor int) []int{
		"every process": family,
		"process group": func(_ *testing.T, supervisor int) []int { return []int{-supervisor} },
		"supervisor and its children": func(t *testing.T, supervisor int) []int {
			return []int{supervisor, childNamed(t, supervisor, "lock-guard")}
		},
		"every copy of the executable": func(t *testing.T, supervisor int) (pids []int) {
			for _, pid := range family(t, supervisor) {
				if path, _ := os.Readlink("/proc/" + strconv.Itoa(pid) + "/exe"); strings.HasSuffix(path, "/redislock") {
					pids = append(pids, pid)
				}
			}
			return pids
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p := startHolder(t, startMiniredis(t), "a")
			pids, want := targets(t, p.Process.Pid), ""
			for _, s := range []syscall.Signal{syscall.SIGTERM, syscall.SIGUSR1, syscall.SIGHUP} {
				signalAll(pids, s)
				want += "got " + s.String() + "\n"
				p.waitFor(&p.stdout, want)
			}
			requireSignals(t, p, want)
		})
	}
}

func TestDirectSignalIsForwardedAfterUnitStop(t *testing.T) {
	t.Parallel()
	p := startHolder(t, startMiniredis(t), "a")
	signalAll(family(t, p.Process.Pid), syscall.SIGTERM)
	requireSignals(t, p, "got terminated\n")
	require.NoError(t, p.Process.Signal(syscall.SIGTERM))
	p.waitFor(&p.stdout, "changed\ngot terminated\n")
}

// The command dies of the signal. Its child, in another process group, keeps
// the lock for the grace period and gets no second signal.
func TestUnitStopSignalsDescendantsOnce(t *testing.T) {
	t.Parallel()
	requirePrograms(t, "bash")
	p := start(t, startMiniredis(t), "run", "-grace=1s", "a", "--",
		"bash", "-c", "set -m; "+echoVariable+`=1 "$0" & wait`, os.Args[0])
	p.waitFor(&p.stdout, "ready")
	signalAll(family(t, p.Process.Pid), syscall.SIGTERM)
	p.waitFor(&p.stderr, "is killed")
	require.Equal(t, 143, p.wait())
	require.Equal(t, "ready\ngot terminated\n", p.stdout.String())
}
