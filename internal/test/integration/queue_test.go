package integration_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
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
		client := redis.NewClient(&redis.Options{Addr: args[0]})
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
	cmd   *exec.Cmd
	in    io.WriteCloser
	lines chan string
}

// spawn starts a child and returns once the child has seen its tickets
// confirmed. If it were stopped earlier, it could not regain its queue
// positions.
func (r *rig) spawn(t *testing.T, lockers int, ttl time.Duration) *child {
	t.Helper()
	before := r.queued("a")
	c := &child{cmd: exec.Command(os.Args[0]), lines: make(chan string, 3*lockers)}
	c.cmd.Env = append(os.Environ(), envChild+"="+fmt.Sprint(r.server.Addr(), " ", lockers, " ", ttl))
	c.cmd.Stderr = os.Stderr
	var err error
	c.in, err = c.cmd.StdinPipe()
	require.NoError(t, err)
	out, err := c.cmd.StdoutPipe()
	require.NoError(t, err)
	require.NoError(t, c.cmd.Start())
	read := make(chan struct{})
	go func() {
		defer close(read)
		defer close(c.lines)
		for in := bufio.NewScanner(out); in.Scan(); {
			c.lines <- in.Text()
		}
	}()
	t.Cleanup(func() {
		_ = c.cmd.Process.Kill()
		<-read
		_ = c.cmd.Wait()
	})
	require.Eventually(t, func() bool { return r.queued("a") == before+int64(lockers) }, 4*soon, tick, "the child did not queue")
	for range lockers {
		require.Equal(t, "waits", c.line(t, 4*soon))
	}
	return c
}

func (c *child) signal(t *testing.T, s syscall.Signal) {
	t.Helper()
	require.NoError(t, c.cmd.Process.Signal(s))
}

// stop sends SIGSTOP and waits for it to take effect, since threads on other
// cores may still be running when kill(2) returns.
func (c *child) stop(t *testing.T) {
	t.Helper()
	c.signal(t, syscall.SIGSTOP)
	tasks := fmt.Sprintf("/proc/%d/task", c.cmd.Process.Pid)
	if _, err := os.Stat(tasks); err != nil {
		return // no procfs
	}
	require.Eventually(t, func() bool {
		files, err := filepath.Glob(tasks + "/*/stat")
		for _, file := range files {
			text, readErr := os.ReadFile(file)
			_, state, _ := strings.Cut(string(text), ") ")
			if readErr != nil || !strings.HasPrefix(state, "T") {
				return false
			}
		}
		return err == nil && len(files) > 0
	}, soon, tick)
}

func (c *child) line(t *testing.T, within time.Duration) string {
	t.Helper()
	select {
	case line := <-c.lines:
		return line
	case <-time.After(within):
		require.FailNow(t, "no output from the child within "+within.String())
		return ""
	}
}

func TestServerHandoffBetweenProcesses(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	holder := hold(t, r.locker(t), "a", time.Minute)
	c := r.spawn(t, 1, time.Minute)
	require.NoError(t, holder.Release(t.Context()))
	assert.Equal(t, fmt.Sprint("held ", r.fence(t, "a"), " true"), c.line(t, soon))
	wait := r.startWaiter(t.Context(), t, r.slowPoller(t), "a", time.Minute)
	_, err := fmt.Fprintln(c.in)
	require.NoError(t, err)
	r.finishWaiter(t, wait)
	assert.Equal(t, "released <nil>", c.line(t, soon))
}

// A release skips the tickets of killed processes, even if a pattern subscriber
// matches their inboxes.
func TestServerSkipsTicketsOfKilledProcesses(t *testing.T) {
	t.Parallel()
	for kind, how := range map[string]struct {
		lockers int
		watched bool
	}{
		"one": {1, false}, "fifty": {50, false}, "one, with a monitor": {1, true}, "fifty, with a monitor": {50, true},
	} {
		t.Run(kind, func(t *testing.T) {
			r := newRig(t)
			ctx := t.Context()
			if how.watched {
				for _, pattern := range []string{"*", "lock:inbox:*"} {
					monitor := r.direct.PSubscribe(ctx, pattern)
					defer func() { _ = monitor.Close() }()
					_, err := monitor.Receive(ctx)
					require.NoError(t, err)
				}
			}
			holder := hold(t, r.locker(t), "a", time.Minute)
			c := r.spawn(t, how.lockers, time.Minute)
			wait := r.startWaiter(ctx, t, r.slowPoller(t), "a", time.Minute)
			c.signal(t, syscall.SIGKILL)
			require.Eventually(t, func() bool { return len(r.inboxes()) == 1 }, soon, tick)
			assert.EqualValues(t, how.lockers+1, r.queued("a"))
			released := time.Now()
			require.NoError(t, holder.Release(ctx))
			lock, err := wait(t)
			assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
			require.NoError(t, err)
			r.checkAndRelease(t, lock)
			assert.Zero(t, r.queued("a"))
			for range c.lines {
				assert.Fail(t, "a killed process acquired the lock")
			}
		})
	}
}

// If the holder and the first waiters are killed, the first live waiter
// acquires when the lease expires.
func TestServerKilledHolderAndWaiters(t *testing.T) {
	t.Parallel()
	const ttl = 700 * time.Millisecond
	r := newRig(t)
	holder := hold(t, r.locker(t), "a", time.Minute)
	c := r.spawn(t, 5, ttl)
	// This waiter must poll, since it knows only the first holder's longer
	// lease.
	wait := r.startWaiter(t.Context(), t, r.poller(t), "a", time.Minute)
	require.NoError(t, holder.Release(t.Context()))
	assert.Contains(t, c.line(t, soon), "held")
	c.signal(t, syscall.SIGKILL)
	due := time.Now().Add(r.direct.PTTL(t.Context(), keyOf("a")).Val())
	lock, err := wait(t)
	require.NoError(t, err)
	assert.LessOrEqual(t, redisserver.Since(due), wakeUp)
	r.checkAndRelease(t, lock)
}

// A grant to a frozen waiter blocks the others for one lease. When that waiter
// resumes, it must not treat the expired grant as valid.
func TestServerFrozenHeadForfeitsGrant(t *testing.T) {
	t.Parallel()
	const ttl = 500 * time.Millisecond
	r := newRig(t)
	ctx := t.Context()
	holder := hold(t, r.locker(t), "a", time.Minute)
	c := r.spawn(t, 1, ttl)
	wait := r.startWaiter(ctx, t, r.poller(t), "a", time.Minute)
	c.stop(t)
	released := time.Now()
	require.NoError(t, holder.Release(ctx))
	granted := r.value(t, "a")
	lock, err := wait(t)
	require.NoError(t, err)
	took := time.Since(released)
	assert.NotEqual(t, granted, lock.Token())
	assert.LessOrEqual(t, took, ttl+pollInterval+wakeUp)
	assert.GreaterOrEqual(t, took, ttl-tick, "the frozen waiter was not granted the lock")
	fence := r.fence(t, "a")
	require.Equal(t, lock.Fence(), fence)

	c.signal(t, syscall.SIGCONT)
	require.Eventually(t, func() bool { return r.queued("a") == 1 }, soon, tick, "the resumed waiter did not requeue")
	select {
	case line := <-c.lines:
		assert.Fail(t, "the child accepted an expired grant", line)
	default:
	}
	require.NoError(t, lock.Err())
	require.NoError(t, lock.Release(ctx))
	assert.Equal(t, fmt.Sprint("held ", r.fence(t, "a"), " true"), c.line(t, soon))
	assert.Greater(t, r.fence(t, "a"), fence)
}

// requests returns how often the server has executed the commands. INFO also
// counts calls from scripts, so pass only commands that clients send.
func (r *rig) requests(t testing.TB, commands ...string) int {
	t.Helper()
	stats, err := r.direct.Info(context.Background(), "commandstats").Result()
	require.NoError(t, err)
	return countCalls(stats, commands)
}

// countCalls sums the calls of the commands in an INFO commandstats reply.
func countCalls(stats string, commands []string) (calls int) {
	for line := range strings.Lines(stats) {
		for _, command := range commands {
			var n int
			if _, err := fmt.Sscanf(line, "cmdstat_"+command+":calls=%d", &n); err == nil {
				calls += n
			}
		}
	}
	return calls
}

var clientCommands = []string{"eval", "evalsha", "subscribe", "unsubscribe", "ping"}

// contenders are goroutines on several Lockers that take turns on one lock
// until they reach maxTurns.
type contenders struct {
	counts   [][]int // by Locker and goroutine; guarded by the lock
	turns    int     // guarded by the lock
	inside   int     // guarded by the lock
	maxTurns int
	wg       sync.WaitGroup
	cancel   context.CancelFunc
}

// startContenders queues the goroutines for the lock "hot", which the caller
// must hold.
func (r *rig) startContenders(t *testing.T, processes, goroutines, maxTurns int, ttl time.Duration) *contenders {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	c := &contenders{maxTurns: maxTurns, cancel: cancel}
	for p := range processes {
		lk := r.lockerWith(r.server.Client(t))
		c.counts = append(c.counts, make([]int, goroutines))
		for g := range goroutines {
			first := &spyContext{Context: ctx, waiting: make(chan struct{})}
			c.wg.Go(func() { c.work(t, ctx, first, lk, ttl, &c.counts[p][g]) })
			r.await(t, first.waiting, "local waiter")
		}
	}
	require.Eventually(t, func() bool { return r.queued("hot") == int64(processes) }, soon, tick)
	return c
}

func (c *contenders) work(t *testing.T, ctx, first context.Context, lk *redislock.Locker, ttl time.Duration, count *int) {
	for waiting := first; ; waiting = ctx {
		lock, err := lk.Acquire(waiting, "hot", ttl)
		if err != nil {
			assert.ErrorIs(t, err, context.Canceled)
			return
		}
		c.inside++
		assert.Equal(t, 1, c.inside, "mutual exclusion violated")
		done := c.turns == c.maxTurns
		if !done {
			c.turns++
			*count++
		}
		c.inside--
		if done {
			c.cancel() // races with the next handoff
		}
		if err := lock.Release(context.Background()); !assert.NoError(t, err) || done {
			return
		}
	}
}

func TestServerThousandWaitersSendFewRequests(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	const handoffs, processes = 50, 2
	r := newRig(t)
	holder := hold(t, r.locker(t), "hot", time.Minute)
	c := r.startContenders(t, processes, 500, handoffs, time.Minute)
	assert.Len(t, r.inboxes(), processes, "one subscription for each process")
	assert.Equal(t, processes, r.subscribers())

	const seconds = 3
	before := r.requests(t, clientCommands...)
	time.Sleep(seconds * time.Second) // measurement window
	idle := r.requests(t, clientCommands...) - before
	t.Logf("waiting: %d requests in %d s", idle, seconds)
	// Allow each process five polls, one more for jitter, and its pings. In the
	// steady state there is one poll per interval.
	assert.LessOrEqual(t, idle, (6+seconds)*processes)

	before = r.requests(t, "eval", "evalsha")
	require.NoError(t, holder.Release(t.Context()))
	c.wg.Wait()
	busy := r.requests(t, "eval", "evalsha") - before
	t.Logf("%d requests for %d handoffs", busy, handoffs)
	assert.LessOrEqual(t, busy, 2*handoffs)
	r.awaitUnsubscribed(t)
	assert.Empty(t, r.log.matching())
}

// Waiters get equal shares, and a turn costs one request when the releasing
// process has another waiter. A grant that overtakes an attempt costs one more,
// for cleanup.
func TestServerTurnsAreFairAndCostOneRequest(t *testing.T) {
	for _, shape := range []struct {
		processes, goroutines int
		jain, requests        float64
	}{
		{1, 64, 0.99, 1.1}, {8, 8, 0.98, 1.1},
		{1, 2, 0.99, 2.2}, // there may be no local waiter to hand off to
		{2, 1, 0.9, 2.2},  // the queue may be empty, so the faster process wins
	} {
		t.Run(fmt.Sprint(shape.processes, "x", shape.goroutines), func(t *testing.T) {
			r := newRig(t)
			turns := max(1000, 200*shape.processes*shape.goroutines)
			holder := hold(t, r.locker(t), "hot", time.Minute)
			c := r.startContenders(t, shape.processes, shape.goroutines, turns, 10*time.Second)
			before := r.requests(t, clientCommands...)
			begin := time.Now()
			require.NoError(t, holder.Release(t.Context()))
			c.wg.Wait()
			took := time.Since(begin)
			each := float64(r.requests(t, clientCommands...)-before) / float64(turns)
			var all, processes []int
			for _, counts := range c.counts {
				sum := 0
				for _, n := range counts {
					sum += n
				}
				processes, all = append(processes, sum), append(all, counts...)
			}
			t.Logf("%.3f requests each, fairness %.4f of goroutines and %.4f of processes, %d turns in %s",
				each, fairness(all), fairness(processes), turns, took)
			assert.LessOrEqual(t, each, shape.requests)
			for who, counts := range map[string][]int{"goroutines": all, "processes": processes} {
				assert.GreaterOrEqual(t, fairness(counts), shape.jain, who)
				least, most := slices.Min(counts), slices.Max(counts)
				if shape.requests < 2 { // otherwise the shares depend on timing
					// A goroutine that requeues slowly misses a turn: about one
					// in twenty on a busy machine.
					assert.LessOrEqual(t, float64(most-least), max(4, 0.1*float64(most)), "%s: %d to %d", who, least, most)
				}
			}
			r.awaitNoLocks(t)
		})
	}
}

// fairness returns Jain's index, which is 1 if all counts are equal.
func fairness(counts []int) float64 {
	sum, squares := 0.0, 0.0
	for _, n := range counts {
		sum += float64(n)
		squares += float64(n) * float64(n)
	}
	return sum * sum / (squares * float64(len(counts)))
}

func TestServerUncontendedLockCostsTwoRequests(t *testing.T) {
	t.Parallel()
	const rounds = 100
	r := newRig(t)
	lk := r.locker(t)
	before := r.requests(t, clientCommands...)
	for range rounds {
		lock, err := lk.Acquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, lock.Release(t.Context()))
	}
	assert.Equal(t, 2*rounds, r.requests(t, clientCommands...)-before)
}

// In the steady state, a Locker polls each name once per interval.
func TestServerPollsEachNameOncePerInterval(t *testing.T) {
	t.Parallel()
	const names, interval, intervals = 200, 500 * time.Millisecond, 4
	r := newRig(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	lk := r.lockerWith(r.server.Client(t), redislock.WithPollInterval(interval))
	var wg sync.WaitGroup
	for i := range names {
		name := fmt.Sprint(i)
		require.NoError(t, r.direct.Set(ctx, keyOf(name), "other", 0).Err())
		wg.Go(func() {
			_, err := lk.Acquire(ctx, name, time.Minute)
			assert.ErrorIs(t, err, redislock.ErrNotAcquired)
		})
	}
	all := func() bool {
		queues, err := r.direct.Keys(ctx, "*:queue").Result()
		return err == nil && len(queues) == names
	}
	require.Eventually(t, all, soon, 20*time.Millisecond)
	assert.Len(t, r.inboxes(), 1, "one subscription for all names")
	time.Sleep(2 * interval) // skip the faster initial polls
	before, begin := r.requests(t, "eval", "evalsha"), time.Now()
	time.Sleep(intervals * interval) // measurement window
	polls, took := r.requests(t, "eval", "evalsha")-before, time.Since(begin)
	each := float64(polls) / names / (float64(took) / float64(interval))
	t.Logf("%.2f requests for each name and poll interval", each)
	// Jitter shortens an interval by up to an eighth, and one extra poll per
	// name may fall inside the window.
	assert.LessOrEqual(t, each, 8.0/7+1.0/intervals)
	assert.GreaterOrEqual(t, each, 0.5)
	cancel()
	wg.Wait()
	require.NoError(t, r.direct.FlushAll(t.Context()).Err())
	r.awaitClean(t)
}
