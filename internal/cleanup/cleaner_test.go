package cleanup

import (
	"fmt"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/fakeredis"
	_ "github.com/redislock/redislock/internal/test/onethread"
	"github.com/redislock/redislock/internal/transport"
)

func newTestCleaner(r *fakeredis.Redis) *Cleaner {
	cfg := &protocol.Config{Scripts: fakeredis.Scripts, Prefix: "lock:", FenceRetention: time.Hour, QueueLifetime: 10 * time.Minute}
	return New(transport.NewConn(transport.NewEngine(r.Client, transport.Config{})), cfg, Hooks{})
}

func (c *Cleaner) requireIdle(t *testing.T) {
	t.Helper()
	require.Zero(t, c.Len())
	require.Empty(t, c.Pending.tokens)
}

func orphan(t *testing.T, name string) *Task {
	t.Helper()
	keys, err := protocol.Naming{Prefix: "lock:"}.KeysFor(name)
	require.NoError(t, err)
	return &Task{Ctx: t.Context(), Keys: keys, Token: protocol.NewToken("token of " + name), TTL: time.Hour, State: State{MayExist: true}}
}

func TestAttemptsAreBatched(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		r.SetRTT(100 * time.Millisecond)
		for i := range 4000 {
			task := orphan(t, fmt.Sprint("n", i))
			require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
			c.Add(task)
		}
		synctest.Wait()
		require.Equal(t, transport.Trips, fakeredis.CleanupGoroutines())
		time.Sleep(3 * time.Second) // unbatched, this would take over 200 s
		require.Empty(t, r.LockKeys())
		synctest.Wait()
		c.requireIdle(t)
	})
}

// inFlight adds a request to task, and returns a function that makes it take the
// lock and end with err.
func inFlight(t *testing.T, r *fakeredis.Redis, task *Task) (end func(err error)) {
	call := transport.NewCall(t.Context(), fakeredis.Scripts["acquire"].Request(0, nil))
	call.MakeAsync()
	task.Track(call)
	return func(err error) {
		require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
		call.Finish("1 1", err)
	}
}

// The reply to an attempt says nothing about what happened after it was sent.
func TestStaleAttemptDoesNotFinishTask(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		arrive := r.Net.DelayReply("release")
		task := orphan(t, "a")
		end := inFlight(t, r, task)
		c.Add(task)
		synctest.Wait() // the first attempt finds nothing
		r.Net.Fail("release", memnet.CutRequest, 1)
		end(nil)
		synctest.Wait()
		arrive()
		time.Sleep(5 * time.Second)
		require.Empty(t, r.LockKeys())
		c.requireIdle(t)
	})
}

// A request ends, which makes a release due. Before the timer sends it, the
// reply to an earlier release arrives. That reply must not add a pause.
func TestStaleReplyDoesNotPostponeDueRelease(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		c.timer = time.AfterFunc(time.Hour, func() {}) // the test fires it instead
		fire := func() { c.run(); synctest.Wait() }
		arrive := r.Net.DelayReply("release")
		task := orphan(t, "a")
		end := inFlight(t, r, task)
		c.Add(task)
		fire()
		require.Equal(t, 1, r.Requests("release"))

		end(nil)
		arrive()
		synctest.Wait()
		fire()
		require.Empty(t, r.LockKeys())
		c.requireIdle(t)
	})
}

func TestRequestEarnsReleaseAfterItEnds(t *testing.T) {
	for _, after := range []time.Duration{time.Millisecond, RepeatPeriod, 10 * RepeatPeriod} {
		t.Run(after.String(), func(t *testing.T) {
			fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
				c := newTestCleaner(r)
				task := orphan(t, "a")
				end := inFlight(t, r, task)
				c.Add(task)
				time.Sleep(after)
				end(nil)
				synctest.Wait()
				require.Empty(t, r.LockKeys())
				c.requireIdle(t)
			})
		})
	}
}

func TestUnansweredRequestIsWatchedForWindow(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		task := orphan(t, "a")
		end := inFlight(t, r, task)
		c.Add(task)
		time.Sleep(RepeatPeriod / 2)
		end(io.EOF)
		synctest.Wait()
		require.Empty(t, r.LockKeys())
		require.NoError(t, c.Pending.Drain(t.Context()))
		time.Sleep(RepeatPeriod - time.Millisecond)
		require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
		time.Sleep(2 * time.Millisecond)
		require.Empty(t, r.LockKeys())
		c.requireIdle(t)
	})
}

func TestDifferentTicketsAreBothWithdrawn(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		for _, inbox := range []string{"one", "two"} {
			task := orphan(t, "a")
			task.Ticket = (&protocol.Spec{TTL: time.Second, Metadata: "who I am"}).TicketFor(inbox)
			_, err := r.ZAdd("{lock:a}:queue", 1, task.Ticket.Text("lock:", &task.Keys, task.Token))
			require.NoError(t, err)
			c.Add(task)
		}
		time.Sleep(time.Second)
		require.Empty(t, r.QueueKeys())
		c.requireIdle(t)
	})
}

func TestTaskStopsOnWrongType(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		r.FailWith(func(string) string { return "WRONGTYPE Operation against a key holding the wrong kind of value" })
		c.Add(orphan(t, "a"))
		synctest.Wait()
		c.requireIdle(t)
	})
}

func TestTaskExpiresDuringEndlessOutage(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		r.Net.Down()
		task := orphan(t, "a")
		task.TTL = time.Minute
		c.Add(task)
		time.Sleep(time.Minute)
		require.Equal(t, 1, c.Len())
		time.Sleep(RepeatPeriod + 5*time.Second)
		c.requireIdle(t)
	})
}

func TestAttemptsStaySpacedAfterLongOutage(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		r.SetRTT(10 * time.Millisecond)
		r.Net.Down()
		task := orphan(t, "a")
		task.Unanswered = true
		c.Add(task)
		time.Sleep(5 * time.Minute) // enough doublings to overflow a Duration
		r.Net.Up()
		time.Sleep(RepeatPeriod / 2)
		require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
		time.Sleep(RepeatPeriod)
		require.Empty(t, r.LockKeys())
		require.Less(t, r.Requests("release"), 20)
		c.requireIdle(t)
	})
}
