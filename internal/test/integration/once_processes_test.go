//go:build unix

package integration_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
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
	"github.com/redislock/redislock/leader"
)

const (
	envHost = "REDISLOCK_TEST_HOST"

	hostCount  = 3
	hostTicks  = 50
	hostPeriod = 60 * time.Millisecond
	hostTTL    = renewedTTL
)

// A hostConfig describes a child process that runs jobs or campaigns.
type hostConfig struct {
	Addr, Journal string
	Campaign      bool
	Epoch         time.Time // of tick 0
	Skew          time.Duration
	Gated         []int // ticks whose job waits for its gate file
}

func (c hostConfig) gate(tick int) string { return fmt.Sprint(c.Journal, ".", tick) }

// A hostEvent is a line of the journal that all hosts append to.
type hostEvent struct {
	Kind      string // "ready", "enter", "leave", "failed" or "killed"
	PID, Tick int
	Fence     int64
	At        time.Time
}

func (c hostConfig) record(e hostEvent) {
	e.At = time.Now()
	f, err := os.OpenFile(c.Journal, os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		err = errors.Join(json.NewEncoder(f).Encode(e), f.Close())
	}
	if err != nil {
		log.Fatal(err)
	}
}

// The test binary becomes a host if envHost is set.
func init() {
	var c hostConfig
	if json.Unmarshal([]byte(os.Getenv(envHost)), &c) != nil {
		return
	}
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	lk := redislock.New(redis.NewClient(&redis.Options{Addr: c.Addr, TLSConfig: redisserver.ConfigFromEnv()}))
	c.record(hostEvent{Kind: "ready", PID: os.Getpid()})
	if !c.Campaign {
		c.runTicks(ctx, lk)
	} else if err := leader.New(lk, "a", hostTTL).Run(ctx, c.lead); !errors.Is(err, context.Canceled) {
		log.Fatal(err)
	}
	stop()
	os.Exit(0)
}

func (c hostConfig) lead(ctx context.Context, term int64) error {
	c.record(hostEvent{Kind: "enter", PID: os.Getpid(), Fence: term})
	<-ctx.Done()
	c.record(hostEvent{Kind: "leave", PID: os.Getpid(), Fence: term})
	return ctx.Err()
}

// runTicks retries each tick until it has completed. A late host catches up,
// so the result does not depend on the speed of the machine.
func (c hostConfig) runTicks(ctx context.Context, lk *redislock.Locker) {
	for n := 0; n < hostTicks && ctx.Err() == nil; {
		tick := c.Epoch.Add(time.Duration(n) * hostPeriod)
		time.Sleep(time.Until(tick.Add(c.Skew)))
		var fence int64
		record := func(kind string) { c.record(hostEvent{Kind: kind, PID: os.Getpid(), Tick: n, Fence: fence}) }
		ran, err := lk.Once(ctx, "a", tick, hostTTL, func(ctx context.Context, lock *redislock.Lock) error {
			fence = lock.Fence()
			record("enter")
			defer record("leave")
			for ctx.Err() == nil {
				time.Sleep(2 * time.Millisecond)
				if _, err := os.Stat(c.gate(n)); err == nil || !slices.Contains(c.Gated, n) {
					return nil
				}
			}
			return ctx.Err()
		})
		if err == nil {
			n++
		} else if ran {
			record("failed")
		}
	}
}

// A hostFleet is a persistent Redis and the hosts that use it.
type hostFleet struct {
	hostConfig
	t      *testing.T
	server *redisserver.Server
	hosts  map[int]*redisserver.Program // by PID
}

func startHosts(t *testing.T, c hostConfig) *hostFleet {
	redisserver.Long(t)
	// Skip fsync: the data must survive only a restart of the process.
	server := redisserver.Start(t, redisserver.WithPersistence(), redisserver.WithConfig("appendfsync", "no"))
	c.Addr, c.Journal, c.Epoch = server.Addr(), filepath.Join(t.TempDir(), "journal"), time.Now()
	require.NoError(t, os.WriteFile(c.Journal, nil, 0o600))
	f := &hostFleet{c, t, server, make(map[int]*redisserver.Program)}
	for range hostCount {
		f.add()
	}
	return f
}

func (f *hostFleet) add() {
	c := f.hostConfig
	c.Skew = hostPeriod / 3 * time.Duration(len(f.hosts)%hostCount) / (hostCount - 1)
	config, err := json.Marshal(c)
	require.NoError(f.t, err)
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), envHost+"="+string(config), "GORACE=atexit_sleep_ms=0 halt_on_error=1")
	cmd.Stderr = os.Stderr
	program := redisserver.StartProgram(f.t, cmd)
	f.hosts[cmd.Process.Pid] = program
	f.await("ready", func(e hostEvent) bool { return e.PID == cmd.Process.Pid })
}

func (f *hostFleet) events() (events []hostEvent) {
	file, err := os.Open(f.Journal)
	require.NoError(f.t, err)
	defer file.Close()
	var e hostEvent
	for lines := json.NewDecoder(file); lines.Decode(&e) == nil; {
		events = append(events, e)
	}
	return events
}

// await returns the latest event that matches, once there is one.
func (f *hostFleet) await(kind string, match func(hostEvent) bool) hostEvent {
	f.t.Helper()
	for began := time.Now(); ; time.Sleep(20 * time.Millisecond) {
		for _, e := range slices.Backward(f.events()) {
			if e.Kind == kind && match(e) {
				return e
			}
		}
		require.Less(f.t, time.Since(began), soon, "no %q event", kind)
	}
}

// replace signals the host that started run, waits for a survivor to take over,
// and starts a new host. It returns the survivor's run.
func (f *hostFleet) replace(run hostEvent, sig syscall.Signal) hostEvent {
	if sig == syscall.SIGKILL {
		run.Kind = "killed"
		f.record(run)
	}
	require.NoError(f.t, syscall.Kill(run.PID, sig))
	next := f.await("enter", func(e hostEvent) bool { return e.Fence > run.Fence })
	require.NotEqual(f.t, run.PID, next.PID)
	f.add()
	return next
}

// runs checks that runs never overlapped and that their fences grew. It returns
// them, and the fences of those that did not succeed.
func (f *hostFleet) runs() (runs []hostEvent, failed map[int64]bool) {
	failed = make(map[int64]bool)
	var running, last int64
	for _, e := range f.events() {
		switch e.Kind {
		case "enter":
			require.Zero(f.t, running, "overlap at %+v", e)
			require.Greater(f.t, e.Fence, last)
			runs, running, last = append(runs, e), e.Fence, e.Fence
		case "leave":
			running = 0
		case "killed":
			running, failed[e.Fence] = 0, true
		case "failed":
			failed[e.Fence] = true
		}
	}
	return runs, failed
}

func TestOnceAcrossProcesses(t *testing.T) {
	t.Parallel()
	f := startHosts(t, hostConfig{Gated: []int{10, 20, 30, 40}})
	outlastTTL := func(hostEvent) { time.Sleep(hostTTL * 5 / 4) }
	terminate := func(run hostEvent) { require.Equal(t, run.Tick, f.replace(run, syscall.SIGTERM).Tick) }
	kill := func(run hostEvent) { require.Equal(t, run.Tick, f.replace(run, syscall.SIGKILL).Tick) }
	restart := func(hostEvent) { f.server.Restart() }
	for i, fault := range []func(hostEvent){outlastTTL, terminate, kill, restart} {
		fault(f.await("enter", func(e hostEvent) bool { return e.Tick == f.Gated[i] }))
		require.NoError(t, os.WriteFile(f.gate(f.Gated[i]), nil, 0o600))
	}
	for _, host := range f.hosts {
		await(t, host.Exited(), "the last tick")
	}

	runs, failed := f.runs()
	require.Zero(t, runs[0].Tick)
	for i, run := range runs[1:] {
		if previous := runs[i]; !failed[previous.Fence] || run.Tick != previous.Tick {
			require.Equal(t, previous.Tick+1, run.Tick, "a tick was repeated or skipped")
		}
	}
	require.Equal(t, hostTicks-1, runs[len(runs)-1].Tick)
	require.LessOrEqual(t, len(failed), 3, "only the signals and the restart may interrupt a job")
	t.Logf("%d runs for %d ticks", len(runs), hostTicks)
}

func TestElectionAcrossProcesses(t *testing.T) {
	t.Parallel()
	f := startHosts(t, hostConfig{Campaign: true})
	term := f.replace(f.await("enter", func(hostEvent) bool { return true }), syscall.SIGKILL)

	f.server.Kill()
	f.await("leave", func(e hostEvent) bool { return e.Fence == term.Fence })
	f.server.Restart()
	term = f.await("enter", func(e hostEvent) bool { return e.Fence > term.Fence })

	inspector := redislock.New(f.server.Client(t))
	for range hostCount {
		require.True(t, eventually(func() bool {
			info, err := inspector.Inspect(t.Context(), "a")
			return err == nil && info.Waiters >= hostCount-1
		}), "a candidate has stopped campaigning")
		term = f.replace(term, syscall.SIGTERM)
	}
	terms, _ := f.runs()
	require.Len(t, terms, 3+hostCount)
}
