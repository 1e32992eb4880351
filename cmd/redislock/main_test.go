package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/redislock/redislock/cmd/redislock/internal/job"
	"github.com/redislock/redislock/internal/test/redisserver"
)

const (
	waitTimeout  = 30 * time.Second // generous, for busy machines
	pollInterval = 10 * time.Millisecond

	// shortLease is for tests that wait for a renewal or an expiry. Its holder
	// survives a stall of about two seconds. Other tests use a long lease.
	shortLease = 6 * time.Second

	// echoVariable makes the test binary run echoSignals instead of the tests.
	echoVariable = "REDISLOCK_TEST_ECHO"
)

// binDir holds the binary under test.
var binDir string

// program builds the binary on first use, so that fuzz workers do not.
var program = sync.OnceValue(func() string {
	path := filepath.Join(binDir, "redislock")
	build := exec.Command("go", "build", "-o", path)
	if raceEnabled() {
		build.Args = append(build.Args, "-race")
	}
	if output, err := build.CombinedOutput(); err != nil {
		panic(fmt.Sprintf("%v: %s", err, output))
	}
	return path
})

func TestMain(m *testing.M) {
	if os.Getenv(echoVariable) != "" {
		os.Exit(echoSignals())
	}
	redisserver.SetDefaultParallelism(16)
	resetIgnoredSignals()
	var err error
	if binDir, err = os.MkdirTemp("", "redislock"); err != nil {
		panic(err)
	}
	goleak.VerifyTestMain(m, goleak.Cleanup(func(status int) {
		_ = os.RemoveAll(binDir)
		os.Exit(status)
	}))
}

// resetIgnoredSignals keeps child processes from inheriting signals that nohup
// or a shell made the tests ignore. Exec resets a handled signal to its
// default.
func resetIgnoredSignals() {
	for _, s := range job.Forwarded {
		if signal.Ignored(s) {
			signal.Notify(make(chan os.Signal, 1), s)
		}
	}
}

// raceEnabled reports whether the tests were built with the race detector.
func raceEnabled() bool {
	build, _ := debug.ReadBuildInfo()
	for _, s := range build.Settings {
		if s.Key == "-race" && s.Value == "true" {
			return true
		}
	}
	return false
}

// echoSignals prints each signal it receives, and returns 3 after a line of
// input.
func echoSignals() int {
	signals := make(chan os.Signal, 16)
	signal.Notify(signals, job.Forwarded...)
	signal.Notify(signals, syscall.SIGCONT)
	go func() {
		for s := range signals {
			fmt.Println("got", s)
		}
	}()
	fmt.Println("ready")
	var line string
	if _, err := fmt.Scanln(&line); err != nil {
		return 4
	}
	fmt.Println("read", line)
	return 3
}

// A process is a running command without a terminal.
type process struct {
	*exec.Cmd
	t      *testing.T
	stdout output
	stderr output
	stdin  io.WriteCloser
	waited sync.Once
	status int
}

// An output is a buffer that is safe for concurrent use.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(p)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// environment returns an environment that inherits only PATH.
func environment(url string) []string {
	return []string{"PATH=" + filepath.Dir(program()) + ":" + os.Getenv("PATH"), "REDIS_URL=" + url, "GORACE=atexit_sleep_ms=0"}
}

// start starts redislock.
func start(t *testing.T, url string, args ...string) *process {
	t.Helper()
	return startCommand(t, url, exec.Command(program(), args...))
}

// startShell runs a shell command line in dir.
func startShell(t *testing.T, url, dir, line string) *process {
	t.Helper()
	cmd := exec.Command("sh", "-c", line)
	cmd.Dir = dir
	return startCommand(t, url, cmd)
}

// startCommand starts cmd in a new session, so that it has no terminal.
func startCommand(t *testing.T, url string, cmd *exec.Cmd) *process {
	t.Helper()
	p := &process{Cmd: cmd, t: t}
	p.Env = environment(url)
	p.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	p.Stdout, p.Stderr = &p.stdout, &p.stderr
	p.WaitDelay = waitTimeout // a daemon may keep the output open
	var err error
	p.stdin, err = p.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, p.Start())
	t.Cleanup(func() {
		_ = p.Process.Kill()
		p.wait()
	})
	return p
}

// startHolder runs echoSignals under a lock and waits until it is ready.
func startHolder(t *testing.T, url string, args ...string) *process {
	t.Helper()
	p := start(t, url, append(append([]string{"run"}, args...), "--", "env", echoVariable+"=1", os.Args[0])...)
	p.waitFor(&p.stdout, "ready")
	return p
}

func (p *process) waitFor(o *output, text string) {
	p.t.Helper()
	require.Eventually(p.t, func() bool { return strings.Contains(o.String(), text) }, waitTimeout, pollInterval,
		"no %q from %v: %s%s", text, p.Args, &p.stdout, &p.stderr)
}

// wait closes standard input and returns the exit status, or -1 after a signal.
func (p *process) wait() int {
	p.waited.Do(func() {
		_ = p.stdin.Close()
		defer time.AfterFunc(waitTimeout, func() { _ = p.Process.Kill() }).Stop()
		err := p.Wait()
		var exit *exec.ExitError
		if err != nil && !errors.As(err, &exit) {
			p.t.Errorf("%v: %v", p.Args, err)
		}
		p.status = p.ProcessState.ExitCode()
	})
	return p.status
}

// invoke runs redislock to completion.
func invoke(t *testing.T, url string, args ...string) *process {
	t.Helper()
	p := start(t, url, args...)
	p.wait()
	return p
}

// startMiniredis returns the URL of an in-process Redis.
func startMiniredis(t *testing.T) string {
	t.Helper()
	return "redis://" + startMock(t, nil).Addr()
}

// requirePrograms skips the test if a program is missing, or fails it in CI.
func requirePrograms(t *testing.T, names ...string) {
	t.Helper()
	for _, name := range names {
		if _, err := exec.LookPath(name); err != nil {
			if os.Getenv(redisserver.EnvRequire) == "1" && runtime.GOOS == "linux" {
				t.Fatal(err)
			}
			t.Skip(err)
		}
	}
}
