package cleanup

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/memnet"
	"github.com/redislock/redislock/internal/transport"
)

func newTestCleaner(r *fakeredis.Redis) *Cleaner {
	cfg := &protocol.Config{Scripts: fakeredis.Scripts, Prefix: "lock:", FenceRetention: time.Hour, QueueLifetime: 10 * time.Minute}
	return New(transport.NewConn(transport.NewEngine(r.Client, transport.Config{})), cfg, Hooks{})
}

func (c *Cleaner) requireIdle(t *testing.T) {
	t.Helper()
	tasks, servers := c.Len()
	require.Zero(t, tasks)
	require.Zero(t, servers)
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
		for i := range 2*maxActiveBatches*maxBatchSize + maxActiveBatches {
			task := orphan(t, fmt.Sprint("n", i))
			require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
			c.Add(task)
		}
		synctest.Wait()
		require.Equal(t, maxActiveBatches, fakeredis.CleanupGoroutines())
		time.Sleep(3 * time.Second) // unbatched, this would take over 200 s
		require.Empty(t, r.LockKeys())
		synctest.Wait()
		c.requireIdle(t)
	})
}

func TestTasksOfOneTokenAreMerged(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		r.SetRTT(100 * time.Millisecond)
		for range 100 {
			task := orphan(t, "a")
			task.Ticket = (&protocol.Spec{TTL: time.Second}).TicketFor("inbox")
			c.Add(task)
		}
		tasks, _ := c.Len()
		require.Equal(t, 1, tasks)
		time.Sleep(time.Second)
		require.LessOrEqual(t, r.Requests("release"), 1+maxActiveBatches)
		c.requireIdle(t)
	})
}

func TestMergeKeepsAllState(t *testing.T) {
	now, inbox, kept := time.Now(), (&protocol.Spec{}).TicketFor("inbox"), protocol.MinHold{Least: time.Second}
	full := func() *Task {
		return &Task{
			Ticket: inbox, Kept: kept, giveUpAt: now,
			State: State{MayExist: true, Lost: true, Calls: []*transport.Call{new(transport.Call)}},
		}
	}
	for _, pair := range [][2]*Task{{full(), {}}, {{}, full()}} {
		merged := pair[0]
		merged.windowStart, merged.pause = now, time.Second
		require.True(t, merged.merge(pair[1]))
		require.Equal(t, inbox, merged.Ticket)
		require.Equal(t, kept, merged.Kept)
		require.Equal(t, now, merged.giveUpAt)
		require.True(t, merged.MayExist && merged.Lost)
		require.Len(t, merged.Calls, 1)
		require.Zero(t, merged.windowStart, "the window restarts")
		require.Equal(t, minPause, merged.pause)
	}
	require.False(t, full().merge(&Task{Ticket: (&protocol.Spec{}).TicketFor("another")}))
	require.True(t, full().merge(&Task{Ticket: (&protocol.Spec{}).TicketFor("inbox")}))
}

// The reply to an attempt says nothing about what happened after it was sent.
func TestStaleAttemptDoesNotFinishTask(t *testing.T) {
	for name, notify := range map[string]func(c *Cleaner, task *Task){
		"another task": func(c *Cleaner, task *Task) { c.Add(task) },
		"a grant":      func(c *Cleaner, task *Task) { c.Pushed(task.Token.Text) },
	} {
		t.Run(name, func(t *testing.T) {
			fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
				c := newTestCleaner(r)
				arrive := r.Net.DelayReply("release")
				c.Add(orphan(t, "a"))
				synctest.Wait() // the first attempt finds nothing
				task := orphan(t, "a")
				require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
				r.Net.Fail("release", memnet.CutRequest, 1)
				notify(c, task)
				synctest.Wait()
				arrive()
				time.Sleep(5 * time.Second)
				require.Empty(t, r.LockKeys())
				c.requireIdle(t)
			})
		})
	}
}

func TestMergedTaskWatchesForLateRequests(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		r.SetRTT(100 * time.Millisecond)
		c.Add(orphan(t, "a"))
		task := orphan(t, "a")
		task.Lost = true
		c.Add(task)
		time.Sleep(Window / 2)
		require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
		time.Sleep(Window)
		require.Empty(t, r.LockKeys())
		c.requireIdle(t)
	})
}

// movingCluster is a cluster whose slots all move at once.
type movingCluster struct {
	transport.Engine
	node atomic.Int32
}

func (w *movingCluster) NodeFor(string) (string, transport.Subscriber) {
	return fmt.Sprint(w.node.Load()), nil
}

func TestTaskFollowsSlotMigration(t *testing.T) {
	for name, replyDelay := range map[string]time.Duration{"replied": 0, "without a reply": 2 * AttemptTimeout} {
		t.Run(name, func(t *testing.T) {
			fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
				c := newTestCleaner(r)
				cluster := &movingCluster{Engine: c.conn.Engine}
				c.conn.Engine = cluster
				arrive := r.Net.DelayReply("release")
				task := orphan(t, "a")
				task.Lost = true
				c.Add(task)
				synctest.Wait() // the first attempt finds nothing
				cluster.node.Add(1)
				time.Sleep(replyDelay)
				require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
				if replyDelay == 0 {
					arrive()
				}
				time.Sleep(Window / 2)
				require.Empty(t, r.LockKeys())
				if replyDelay > 0 {
					arrive()
				}
				time.Sleep(Window)
				c.requireIdle(t)
			})
		})
	}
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
		tasks, _ := c.Len()
		require.Equal(t, 1, tasks)
		time.Sleep(Window + 5*time.Second)
		c.requireIdle(t)
	})
}

func TestAttemptsStaySpacedAfterLongOutage(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		c := newTestCleaner(r)
		r.SetRTT(10 * time.Millisecond)
		r.Net.Down()
		task := orphan(t, "a")
		task.Lost = true
		c.Add(task)
		time.Sleep(5 * time.Minute) // enough doublings to overflow a Duration
		r.Net.Up()
		time.Sleep(Window / 2)
		require.NoError(t, r.Set(task.Keys.Lock, task.Token.Text))
		time.Sleep(Window)
		require.Empty(t, r.LockKeys())
		require.Less(t, r.Requests("release"), 20)
		c.requireIdle(t)
	})
}
