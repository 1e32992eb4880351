//go:build unix

package schedule

import (
	"context"
	"encoding/json"
	"errors"
	"log"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

const (
	envProcess = "REDISLOCK_TEST_SCHEDULE"

	processPeriod = 50 * time.Millisecond
	processSkew   = 80 * time.Millisecond
	processTTL    = 2 * time.Second // longer than the pauses of a busy machine
)

// A processConfig describes a child process that runs the job.
type processConfig struct {
	Addr, Dir string
	Skew      time.Duration
	OnlyTick  time.Time // if set, the process starts just before this last tick
	Daily     bool      // the job is daily, and catches up
}

// The next run hangs if the file hang exists, until the file resume does. The
// journal gets the lines of the jobs and of the library.
func (c processConfig) file(name string) string { return filepath.Join(c.Dir, name) }

// The test binary becomes a host if envProcess is set.
func init() {
	var c processConfig
	if json.Unmarshal([]byte(os.Getenv(envProcess)), &c) != nil {
		return
	}
	if err := c.run(); err != nil && !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	os.Exit(0)
}

func (c processConfig) run() error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	journal, err := os.OpenFile(c.file("journal"), os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	logger := slog.New(slog.NewJSONHandler(journal, nil)).With("pid", os.Getpid())
	r := runner{
		locker: redislock.New(redis.NewClient(&redis.Options{Addr: c.Addr}), redislock.WithLogger(logger)),
		name:   "a", schedule: Every(processPeriod), ttl: processTTL,
		clock: func() time.Time { return time.Now().Add(c.Skew) },
	}
	if !c.OnlyTick.IsZero() {
		r.schedule, c.Skew = ticks{c.OnlyTick}, time.Until(c.OnlyTick)-time.Second
	}
	if c.Daily {
		r.schedule = CatchUp(Every(day), day/2)
	}
	r.job = func(ctx context.Context, tick time.Time, _ *redislock.Lock) error {
		logger.Info("enter", "tick", tick)
		defer logger.Info("leave", "tick", tick)
		if c.Daily {
			return c.dailyJob(ctx, logger.With("tick", tick))
		}
		if os.Remove(c.file("hang")) == nil {
			logger.Info("hung", "tick", tick)
			for ctx.Err() == nil && os.Remove(c.file("resume")) != nil {
				time.Sleep(10 * time.Millisecond)
			}
		}
		return ctx.Err()
	}
	return r.run(ctx)
}

// dailyJob runs until the file finish exists.
func (c processConfig) dailyJob(ctx context.Context, logger *slog.Logger) error {
	for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
		if _, err := os.Stat(c.file("finish")); err == nil {
			logger.Info("complete")
			return nil
		}
	}
	return ctx.Err()
}

type journalLine struct {
	Msg  string
	PID  int
	Tick time.Time
}

// A processFleet is a persistent Redis and the processes that use it.
type processFleet struct {
	processConfig
	t      *testing.T
	server *redisserver.Server
}

func newProcessFleet(t *testing.T) *processFleet {
	t.Parallel()
	// Skip fsync: the data must survive only a restart of the process.
	server := redisserver.Start(t, redisserver.WithPersistence(), redisserver.WithConfig("appendfsync", "no"))
	f := &processFleet{processConfig{Addr: server.Addr(), Dir: t.TempDir()}, t, server}
	f.create("journal")
	return f
}

func (f *processFleet) create(name string) {
	require.NoError(f.t, os.WriteFile(f.file(name), nil, 0o600))
}

// A process is a running host.
type process struct {
	*redisserver.Program
	pid int
}

func (f *processFleet) start(skew time.Duration) process {
	f.Skew = skew
	config, err := json.Marshal(f.processConfig)
	require.NoError(f.t, err)
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), envProcess+"="+string(config), "GORACE=atexit_sleep_ms=0 halt_on_error=1")
	cmd.Stderr = os.Stderr
	program := redisserver.StartProgram(f.t, cmd)
	return process{program, cmd.Process.Pid}
}

func (f *processFleet) journal() (lines []journalLine) {
	file, err := os.Open(f.file("journal"))
	require.NoError(f.t, err)
	defer file.Close()
	for decoder := json.NewDecoder(file); ; {
		var line journalLine
		if decoder.Decode(&line) != nil {
			return lines
		}
		lines = append(lines, line)
	}
}

// await returns the first line with msg and a tick after the given time.
func (f *processFleet) await(msg string, after time.Time) journalLine {
	f.t.Helper()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		for _, line := range f.journal() {
			if line.Msg == msg && line.Tick.After(after) {
				return line
			}
		}
		require.Less(f.t, time.Since(began), time.Minute, "no %q line", msg)
	}
}

func TestRunAcrossProcesses(t *testing.T) {
	f := newProcessFleet(t)
	skews := []time.Duration{-processSkew, 0, processSkew}
	for _, skew := range skews {
		f.start(skew)
	}
	recovers := func() { f.await("leave", f.await("leave", time.Now()).Tick.Add(5*processPeriod)) }
	recovers()

	f.create("hang")
	hung := f.await("hung", time.Time{})
	time.Sleep(20 * processPeriod)
	stale := time.Now().Add(-processSkew - processPeriod)
	f.create("resume")
	recovers()

	f.create("hang")
	killed := f.await("hung", hung.Tick)
	require.NoError(t, syscall.Kill(killed.PID, syscall.SIGKILL))
	recovers()
	f.server.Restart()
	recovers()

	lines, backlog := f.journal(), 0
	var last, running journalLine
	for _, line := range lines {
		switch line.Msg {
		case "leave":
			running = journalLine{}
		case "enter":
			require.True(t, running.PID == 0 || running.PID == killed.PID, "%+v overlaps %+v", line, running)
			require.Zero(t, line.Tick.UnixNano()%int64(processPeriod))
			failed := slices.ContainsFunc(lines, func(l journalLine) bool {
				return l.Msg == "redislock: a scheduled job failed" && l.Tick.Equal(last.Tick)
			})
			require.True(t, line.Tick.After(last.Tick) || failed || last.Tick.Equal(killed.Tick), "%+v follows %+v", line, last)
			if line.Tick.After(hung.Tick) && line.Tick.Before(stale) {
				backlog++
			}
			last, running = line, line
		}
	}
	require.Less(t, backlog, len(skews), "a waiting host may run only the tick that it has in hand")
}

func TestKilledProcessLeavesTickToAnother(t *testing.T) {
	f := newProcessFleet(t)
	f.OnlyTick = time.Unix(1e9, 0)
	f.create("hang")
	f.start(0)
	f.start(0)
	killed := f.await("hung", time.Time{})
	require.NoError(t, syscall.Kill(killed.PID, syscall.SIGKILL))
	completed := f.await("leave", time.Time{})
	require.True(t, completed.Tick.Equal(f.OnlyTick))
	require.NotEqual(t, killed.PID, completed.PID)
}

// Each new process starts after the tick was due, and the job cannot finish
// before the last disturbance.
func TestDailyJobSurvivesDeployStopAndKill(t *testing.T) {
	f := newProcessFleet(t)
	f.Daily = true
	tick := Every(day).Next(time.Now())
	skew := time.Until(tick.Add(time.Hour))
	locker := redislock.New(f.server.Client(t))
	linesOf := func(msg string) []journalLine {
		return slices.DeleteFunc(f.journal(), func(l journalLine) bool { return l.Msg != msg })
	}
	// runsAmong waits until one of hosts runs the job and the others wait for it.
	runsAmong := func(hosts []process) (running int) {
		t.Helper()
		require.Eventually(t, func() bool {
			info, err := locker.Inspect(t.Context(), "a")
			entered := linesOf("enter")
			running = slices.IndexFunc(hosts, func(p process) bool { return len(entered) > 0 && p.pid == entered[len(entered)-1].PID })
			return err == nil && info.Waiters >= len(hosts)-1 && running >= 0
		}, time.Minute, 10*time.Millisecond)
		return running
	}
	stop := func(hosts ...process) {
		for _, p := range hosts {
			require.NoError(t, syscall.Kill(p.pid, syscall.SIGTERM))
		}
		for _, p := range hosts {
			<-p.Exited()
		}
	}
	startAll := func() []process { return []process{f.start(skew), f.start(skew), f.start(skew)} }

	hosts := startAll()
	for range 3 {
		hosts = append(hosts, f.start(skew))
		runsAmong(hosts)
		stop(hosts[0])
		hosts = hosts[1:]
	}
	runsAmong(hosts)

	stop(hosts...)
	hosts = startAll()

	killed := runsAmong(hosts)
	hosts[killed].Kill()
	hosts[killed] = f.start(skew)
	runsAmong(hosts)
	f.create("finish")

	// The waiting hosts get their turns before this call does.
	ran, err := locker.Once(t.Context(), "a", tick, processTTL, func(context.Context, *redislock.Lock) error { return nil })
	require.NoError(t, err)
	require.False(t, ran, "the tick was not recorded")
	completed := linesOf("complete")
	require.Len(t, completed, 1)
	require.True(t, completed[0].Tick.Equal(tick))
}
