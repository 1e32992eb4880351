package integration_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// envChild makes the test binary run childMain. Its value is the server
// address, the number of Lockers and the TTL.
const envChild = "REDISLOCK_TEST_CHILD"

func init() {
	if args := os.Getenv(envChild); args != "" {
		childMain(strings.Fields(args))
		os.Exit(0)
	}
}

// childMain waits for the lock "a" with each Locker. It prints "waits" when a
// ticket is queued, and "held" with the fencing token and validity of each lock
// it acquires. It releases one lock per input line and returns at EOF.
func childMain(args []string) {
	n, _ := strconv.Atoi(args[1])
	ttl, _ := time.ParseDuration(args[2])
	locks := make(chan *redislock.Lock, n)
	for range n {
		client := redis.NewClient(&redis.Options{Addr: args[0], TLSConfig: redisserver.ConfigFromEnv()})
		client.AddHook(&queuedHook{})
		lk := redislock.New(client, redislock.WithPollInterval(time.Hour))
		go func() {
			lock, err := lk.Acquire(context.Background(), "a", ttl)
			if err != nil {
				fmt.Println("error", err)
				return
			}
			fmt.Println("held", lock.Fence(), lock.Err() == nil)
			locks <- lock
		}()
	}
	for in := bufio.NewScanner(os.Stdin); in.Scan(); {
		fmt.Println("released", (<-locks).Release(context.Background()))
	}
}

// queuedHook prints "waits" the first time that a reply from lua/acquire.lua
// confirms a ticket.
type queuedHook struct{ queued sync.Once }

func (*queuedHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (*queuedHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

func (h *queuedHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		err := next(ctx, cmd)
		if script, ok := cmd.(interface{ Text() (string, error) }); ok {
			reply, _ := script.Text()
			if words := strings.Fields(reply); len(words) > 4 && words[1] == "0" && words[4] == "1" {
				h.queued.Do(func() { fmt.Println("waits") })
			}
		}
		return err
	}
}

// A child is a subprocess that waits for the lock "a".
type child struct {
	*redisserver.Program
	in    io.Writer
	lines chan string
}

// spawn starts a child and returns once the child has seen its tickets
// confirmed. If it were stopped earlier, it could not regain its queue
// positions.
func (r *rig) spawn(t *testing.T, lockers int, ttl time.Duration) *child {
	t.Helper()
	before := r.queued("a")
	cmd := exec.Command(os.Args[0])
	cmd.Env = append(os.Environ(), envChild+"="+fmt.Sprint(r.server.Addr(), " ", lockers, " ", ttl))
	in, err := cmd.StdinPipe()
	require.NoError(t, err)
	out, printed := io.Pipe()
	cmd.Stdout, cmd.Stderr = printed, os.Stderr
	c := &child{redisserver.StartProgram(t, cmd), in, make(chan string, 3*lockers)}
	go func() { <-c.Exited(); _ = printed.Close() }()
	go func() {
		defer close(c.lines)
		for lines := bufio.NewScanner(out); lines.Scan(); {
			c.lines <- lines.Text()
		}
	}()
	require.Eventually(t, func() bool { return r.queued("a") == before+int64(lockers) }, soon, tick, "the child did not queue")
	for range lockers {
		require.Equal(t, "waits", c.line(t))
	}
	return c
}

func (c *child) line(t *testing.T) string {
	t.Helper()
	select {
	case line := <-c.lines:
		return line
	case <-time.After(soon):
		require.FailNow(t, "no output from the child within "+soon.String())
		return ""
	}
}

func TestServerHandoffBetweenProcesses(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	holder := hold(t, r.locker(t), "a", time.Minute)
	c := r.spawn(t, 1, time.Minute)
	require.NoError(t, holder.Release(t.Context()))
	assert.Equal(t, fmt.Sprint("held ", r.fence(t, "a"), " true"), c.line(t))
	wait := r.startWaiter(t.Context(), t, r.slowPoller(t), "a", time.Minute)
	_, err := fmt.Fprintln(c.in)
	require.NoError(t, err)
	r.finishWaiter(t, wait)
	assert.Equal(t, "released <nil>", c.line(t))
}

// A release skips the tickets of killed processes, even if a pattern subscriber
// matches their inboxes.
func TestServerSkipsTicketsOfKilledProcesses(t *testing.T) {
	t.Parallel()
	const lockers = 20
	r := newRig(t)
	ctx := t.Context()
	for _, pattern := range []string{"*", "lock:inbox:*"} {
		monitor := r.direct.PSubscribe(ctx, pattern)
		defer func() { _ = monitor.Close() }()
		_, err := monitor.Receive(ctx)
		require.NoError(t, err)
	}
	holder := hold(t, r.locker(t), "a", time.Minute)
	c := r.spawn(t, lockers, time.Hour)
	wait := r.startWaiter(ctx, t, r.slowPoller(t), "a", time.Minute)
	c.Kill()
	require.Eventually(t, func() bool { return len(r.inboxes()) == 1 }, soon, tick)
	assert.EqualValues(t, lockers+1, r.queued("a"))
	require.NoError(t, holder.Release(ctx))
	lock, err := wait(t)
	require.NoError(t, err)
	r.checkAndRelease(t, lock)
	assert.Zero(t, r.queued("a"))
	for range c.lines {
		assert.Fail(t, "a killed process acquired the lock")
	}
}

// If the holder and the first waiters are killed, the first live waiter
// acquires when the lease expires.
func TestServerKilledHolderAndWaiters(t *testing.T) {
	t.Parallel()
	const ttl = 2 * time.Second
	r := newRig(t)
	holder := hold(t, r.locker(t), "a", time.Minute)
	c := r.spawn(t, 5, ttl)
	// This waiter must poll, since it knows only the first holder's longer
	// lease.
	wait := r.startWaiter(t.Context(), t, r.poller(t), "a", time.Minute)
	require.NoError(t, holder.Release(t.Context()))
	assert.Contains(t, c.line(t), "held")
	c.Kill()
	r.finishWaiter(t, wait)
}

// Only the first frozen waiter is granted the lock; the lease of any other
// would outlast the test. When they thaw, the first must not trust its expired
// grant, and the others regain their places.
func TestServerFrozenWaitersDelayQueueByOneLease(t *testing.T) {
	t.Parallel()
	const ttl, others = 2 * time.Second, 4
	r := newRig(t)
	ctx := t.Context()
	holder := hold(t, r.locker(t), "a", time.Hour)
	first, rest := r.spawn(t, 1, ttl), r.spawn(t, others, time.Hour)
	live := r.startWaiter(ctx, t, r.poller(t), "a", time.Hour)
	first.Pause()
	rest.Pause()

	released := time.Now()
	releaseEach(t, holder)
	lock, err := live(t)
	require.NoError(t, err)
	assert.GreaterOrEqual(t, redisserver.ServerElapsed(released, time.Now()), ttl-tick, "no frozen waiter was granted the lock")

	r.startWaiter(ctx, t, r.poller(t), "a", time.Hour, redislock.WithMetadata("newcomer"))
	first.Resume()
	rest.Resume()
	require.True(t, eventually(func() bool { return r.queued("a") == others+2 }), "the waiters did not queue again")
	assert.Empty(t, first.lines, "the child accepted an expired grant")
	assert.Greater(t, slices.Index(inspect(t, r.locker(t), "a").Queue, "newcomer"), others-1)
	r.checkAndRelease(t, lock)
}
