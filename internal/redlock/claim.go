package redlock

import (
	"context"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// A claim tracks what one token has, or may yet get, on each node.
type claim struct {
	quorum *Quorum
	protocol.Spec

	// Only the acquiring goroutine uses these.
	tries         int // attempts so far
	queueFailures int // consecutive attempts that left no ticket queued
	recounts      int // elections that were repeated without a slow node's vote
	ties          int // consecutive attempts that were neither won nor lost

	// mu is held while a request is built and sent, so that nothing is sent
	// after the claim has been closed.
	mu       sync.Mutex
	closed   bool             // no more nodes may be taken
	atRisk   bool             // the last extension found no majority
	ballots  int              // rounds that have asked for votes
	takes    int              // rounds that can put the token on nodes
	bound    int64            // the greatest bound of any handback
	fence    int64            // above all bounds; 0 if unknown
	ticket   *protocol.Ticket // may be queued; nil if none was sent
	place    int64            // of the ticket; 0 until it is queued
	pauseDue time.Time        // a release after this time sets Turn.Pause; zero for never
	kept     protocol.MinHold // of the release
	leased   time.Duration    // the TTL of the last extension or release, or 0
	replyBy  time.Time        // when the last request for a node should be done
	tryUntil time.Time        // ends all attempts of a TryAcquire; zero without an explicit timeout
	states   []nodeState

	releases [][]*transport.Call // by attempt and node
}

// nodeState is a claim's state on one node.
type nodeState struct {
	cleanup.State
	lastVote *transport.Call // the request of the latest election on all nodes, or nil
}

// Claim returns the claim of spec's token.
func (q *Quorum) Claim(spec protocol.Spec) backend.Claim {
	return &claim{quorum: q, Spec: spec, states: make([]nodeState, len(q.nodes))}
}

func (c *claim) Adopt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range c.states {
		c.states[i].MayExist = true
	}
}

// Abandon stops the claim from taking more nodes. If a request in flight takes
// a node after another process has released the lock, that key is left to expire.
func (c *claim) Abandon() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
}

// Undo first lets requests in flight finish, since most of them leave nothing.
func (c *claim) Undo(ctx context.Context, why cleanup.Reason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	for _, n := range c.quorum.nodes {
		c.cleanUp(ctx, why, n, earliest(c.replyBy, c.tryUntil))
	}
}

func (c *claim) UndoLate(ctx context.Context, kept protocol.MinHold) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept = kept
	for i, n := range c.quorum.nodes {
		c.states[i].MayExist = false // the other claim's release covers that
		c.cleanUp(ctx, cleanup.LateRequest, n, time.Time{})
	}
}

// cleanUp passes the claim's state on n to that node's cleaner, which waits until
// replyBy for requests in flight. c.mu must be held.
func (c *claim) cleanUp(ctx context.Context, why cleanup.Reason, n *node, replyBy time.Time) {
	if s := c.states[n.index].Take(); !s.Clean() {
		task := c.cleanupTask(ctx, n, s)
		if task.Reason = why; len(s.Calls) > 0 {
			task.Due = replyBy
		}
		n.cleaner.Add(task)
	}
}

// cleanupTask returns the task that removes s from n. c.mu must be held.
func (c *claim) cleanupTask(ctx context.Context, n *node, s cleanup.State) *cleanup.Task {
	return &cleanup.Task{Ctx: ctx, Keys: c.Keys, Token: c.Token, TTL: max(c.TTL, c.leased), Ticket: c.ticket, Kept: c.minHoldOn(n), State: s}
}

// track records a round that can put the token on nodes. c.mu must be held.
func (c *claim) track(r *round) {
	c.takes++
	for i, v := range r.votes {
		if v.call != nil {
			c.states[i].Track(v.call)
			c.replyBy = v.call.Sent.Add(v.call.Request.Timeout)
		}
	}
}

// cleared records that the token has left n, unless a late request puts it
// back. c.mu must be held.
func (c *claim) cleared(n *node) {
	c.states[n.index].Update()
	c.states[n.index].MayExist = false
}

// ticketText returns the ticket as it is stored, or "". c.mu must be held.
func (c *claim) ticketText() string { return c.ticket.Text(c.quorum.cfg.Prefix, &c.Keys, c.Token) }
