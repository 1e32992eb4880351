//go:build unix

package integration_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

const (
	envServiceAddr    = "REDISLOCK_TEST_SERVICE_ADDR"
	envServiceJournal = "REDISLOCK_TEST_SERVICE_JOURNAL"

	serviceReplicas = 4
	serviceSection  = 20 * time.Millisecond
	serviceOverload = 5 // ratio of the call rate to the lock's capacity
)

// The test binary becomes a replica of the service if envServiceAddr is set.
func init() {
	if addr := os.Getenv(envServiceAddr); addr != "" {
		if err := runService(addr, os.Getenv(envServiceJournal)); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
}

// runService calls WithLock at a fixed rate until SIGTERM, and then shuts down
// as documented. Each section appends two lines to the journal. The TTL is so
// long that an orphaned lock would stall the test.
func runService(addr, path string) error {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	journal, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	defer journal.Close()
	client := redis.NewClient(&redis.Options{Addr: addr, TLSConfig: redisserver.ConfigFromEnv()})
	defer client.Close()
	lk := redislock.New(client)

	section := func(ctx context.Context, lock *redislock.Lock) error {
		fmt.Fprintln(journal, "enter", os.Getpid(), lock.Fence())
		outcome := "done"
		select {
		case <-time.After(serviceSection):
		case <-ctx.Done():
			outcome = "aborted"
		}
		_, err := fmt.Fprintln(journal, outcome, os.Getpid(), lock.Fence())
		return err
	}
	var calls sync.WaitGroup
	for next := time.Now(); ctx.Err() == nil; time.Sleep(time.Until(next)) {
		next = next.Add(serviceSection * serviceReplicas / serviceOverload)
		calls.Go(func() {
			ctx, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			err := lk.WithLock(ctx, "a", time.Hour, section, redislock.WithMetadata(fmt.Sprint(os.Getpid())))
			if err != nil && !errors.Is(err, ctx.Err()) {
				fmt.Fprintln(journal, "error:", err)
			}
		})
	}
	calls.Wait()
	drainCtx, cancel := context.WithTimeout(context.Background(), soon)
	defer cancel()
	return lk.Drain(drainCtx)
}

func TestRollingRestartsUnderOverload(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	server := redisserver.Start(t)
	inspector := redislock.New(server.Client(t))
	path := filepath.Join(t.TempDir(), "journal")
	require.NoError(t, os.WriteFile(path, nil, 0o600))

	type replica struct {
		*exec.Cmd
		*redisserver.Program
	}
	start := func() replica {
		cmd := exec.Command(os.Args[0])
		// Without GORACE, a race-enabled child would linger for a second.
		cmd.Env = append(os.Environ(), envServiceAddr+"="+server.Addr(), envServiceJournal+"="+path,
			"GOMAXPROCS=1", "GORACE=atexit_sleep_ms=0")
		cmd.Stderr = os.Stderr
		r := replica{cmd, redisserver.StartProgram(t, cmd)}
		require.Eventually(t, func() bool {
			journal, err := os.ReadFile(path)
			return err == nil && strings.Count(string(journal), fmt.Sprintf("done %d ", cmd.Process.Pid)) >= 5
		}, soon, 20*time.Millisecond, "the new replica is not served")
		return r
	}
	terminate := func(r replica) {
		require.NoError(t, r.Process.Signal(syscall.SIGTERM))
		<-r.Exited()
		require.True(t, r.ProcessState.Success())
		info, err := inspector.Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.NotContains(t, append(info.Queue, info.Metadata), fmt.Sprint(r.Process.Pid), "orphaned lock or ticket")
	}
	var replicas [serviceReplicas]replica
	for i := range replicas {
		replicas[i] = start()
	}
	for i := range 2 * serviceReplicas {
		old := replicas[i%serviceReplicas]
		replicas[i%serviceReplicas] = start()
		terminate(old)
	}
	for _, r := range replicas {
		terminate(r)
	}

	journal, err := os.Open(path)
	require.NoError(t, err)
	defer journal.Close()
	var last int64
	for lines := bufio.NewScanner(journal); lines.Scan(); {
		var pid, fence int64
		_, err := fmt.Sscanf(lines.Text(), "enter %d %d", &pid, &fence)
		require.NoError(t, err, lines.Text())
		require.Greater(t, fence, last)
		require.True(t, lines.Scan())
		_, section, _ := strings.Cut(lines.Text(), " ")
		require.Equal(t, fmt.Sprint(pid, fence), section, "sections overlap")
		last = fence
	}
}
