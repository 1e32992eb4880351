// Package cleanup releases orphaned locks and tickets in the background.
package cleanup

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

const (
	// maxActiveBatches limits the round trips in flight to one server. They
	// bypass the Locker's pipeline, so cleanup never delays a renewal.
	maxActiveBatches = 2
	// overdueAfter is when a batch stops counting as active. Its connection may
	// be stuck while others work.
	overdueAfter = 250 * time.Millisecond
	// maxBatches includes overdue batches. It bounds the connections and
	// goroutines that a silent server can tie up.
	maxBatches = 4
	// forgetAfter is when a batch stops counting at all. A client without
	// timeouts may never give up on a dead connection.
	forgetAfter = 6 * time.Second
	// connectTimeout limits the wait for a connection.
	connectTimeout = 5 * time.Second
	// Batches are large so that the backlog of an outage clears quickly. That
	// does not block Redis, which reads about 16 KiB from a connection at a
	// time and serves other clients in between.
	maxBatchSize  = 1024
	maxBatchBytes = 256 << 10
	// maxPause caps the backoff after a failure.
	maxPause = time.Second
)

// A Cleaner runs the cleanup tasks of a Locker. Each server has its own worker,
// so a silent cluster node does not delay the others. An idle Cleaner has no
// goroutines or timers.
type Cleaner struct {
	conn  transport.Conn
	cfg   *protocol.Config
	hooks Hooks

	mu      sync.Mutex
	byToken map[string]*Task
	workers map[string]*worker // by address, as returned by NodeFor
}

// Hooks receive the results of cleanup. Each may be nil.
type Hooks struct {
	// Pending counts the tasks that Redis has yet to confirm.
	Pending *Pending
	// Undone is called when an orphaned lock was found and released.
	Undone func(ctx context.Context, key, token string)
	// Freed is called when a lock is probably free.
	Freed func(key string)
	// Ended is called, with the Cleaner's mutex held, when Redis no longer has
	// the token.
	Ended func(token string)
}

// New returns a Cleaner that sends its requests over conn.
func New(conn transport.Conn, cfg *protocol.Config, hooks Hooks) *Cleaner {
	return &Cleaner{conn: conn, cfg: cfg, hooks: hooks}
}

// Add starts t, or merges it into the running task for the same token.
func (c *Cleaner) Add(t *Task) {
	t, calls := c.register(t)
	if len(calls) == 0 {
		return
	}
	ended := func() { c.callEnded(t) }
	for _, call := range calls {
		call.WhenDone(ended)
	}
}

// register schedules t. It returns the task that now covers the token, and t's
// calls in flight.
func (c *Cleaner) register(t *Task) (task *Task, calls []*transport.Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	due := t.Due
	if due.Before(now) {
		due = now
	}
	t.Ctx = context.WithoutCancel(t.Ctx)
	t.next.Value, t.pause = t, minPause
	t.giveUpAt = now.Add(Window + t.lifetime(c.cfg))
	t.Update()
	if t.Clean() {
		return t, nil
	}
	calls = slices.Clone(t.Calls)
	if known := c.byToken[t.Token.Text]; known != nil && known.merge(t) {
		t = known
	} else {
		if c.byToken == nil {
			c.byToken = make(map[string]*Task)
		}
		c.byToken[t.Token.Text] = t
	}
	c.setPending(t, true)
	c.schedule(t, due).advance(now)
	return t, calls
}

// callEnded schedules an attempt once the last of t's calls has ended.
func (c *Cleaner) callEnded(t *Task) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if t.done || t.InFlight() {
		return
	}
	t.Update()
	if t.Clean() {
		c.finish(t)
		return
	}
	t.invalidate()
	c.setPending(t, true)
	t.windowStart, t.pause = time.Time{}, minPause
	now := time.Now()
	c.schedule(t, now).advance(now)
}

// Pushed handles a grant that has no waiter. If token has a task, the lock is
// released at once.
func (c *Cleaner) Pushed(token string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t := c.byToken[token]
	if t == nil {
		return
	}
	t.MayExist = true
	t.invalidate()
	c.setPending(t, true)
	now := time.Now()
	c.schedule(t, now).advance(now)
}

// schedule queues t to run no later than due, and returns the worker of the
// server that currently owns its key.
func (c *Cleaner) schedule(t *Task, due time.Time) *worker {
	server, _ := c.conn.NodeFor(t.Keys.Lock)
	w := c.workers[server]
	if w == nil {
		if c.workers == nil {
			c.workers = make(map[string]*worker)
		}
		w = &worker{cleaner: c, server: server}
		c.workers[server] = w
	}
	if t.next.Heap() != &w.queue || due.Before(t.next.Due()) {
		w.queue.Schedule(&t.next, due)
	}
	return w
}

// setPending sets whether t counts in Hooks.Pending. It stops counting once an
// attempt has succeeded with no other request in flight, even if it goes on to
// check for lost requests as a precaution.
func (c *Cleaner) setPending(t *Task, pending bool) {
	switch {
	case pending && !t.pending:
		c.hooks.Pending.Begin(t.Token.Text)
	case !pending && t.pending:
		c.hooks.Pending.End(t.Token.Text)
	}
	t.pending = pending
}

func (c *Cleaner) finish(t *Task) {
	t.done = true
	c.setPending(t, false)
	t.next.Remove()
	if c.byToken[t.Token.Text] == t {
		delete(c.byToken, t.Token.Text)
	}
}

// retire stops retrying t. If it has calls in flight, callEnded resumes it.
func (c *Cleaner) retire(t *Task) {
	t.next.Remove()
	if !t.InFlight() {
		c.finish(t)
	}
}

// Len returns the number of unfinished tasks and of servers with a worker.
func (c *Cleaner) Len() (tasks, servers int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.byToken), len(c.workers)
}
