package redlock

import (
	"cmp"
	"context"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
)

const (
	// maxQueueFailures is how many attempts in a row may fail to queue a waiter's
	// ticket, as for lack of a subscription. The waiter then takes a free lock
	// regardless of the queue, where it might never get a turn.
	maxQueueFailures = 5
	// maxTies is how many ties in a row count as contention, not as an outage.
	maxTies = 3
	// maxRecounts is how often one call asks the near nodes again instead of waiting
	// for a slow one. If they keep disagreeing, as over an old key, only that one can
	// decide.
	maxRecounts = 2
	// nearRoundTrip is how soon a majority must answer to be near. Across regions, a
	// recount would take longer than the missing vote.
	nearRoundTrip = 25 * time.Millisecond
)

// takeTurn makes one attempt of a waiter.
func (op *operation) takeTurn(reg protocol.Registration) (protocol.AcquireReply, error) {
	op.registration = reg
	queues := reg.Ticket != "" && !op.withdraws()
	if queues {
		op.mu.Lock()
		op.ticket, op.place = op.TicketFor(reg.Inbox), cmp.Or(op.place, reg.Place)
		op.mu.Unlock()
	}
	e, r, err := op.collectVotes(op.queueFailures >= maxQueueFailures && !op.withdraws())
	misplaced := func(v protocol.Vote) bool { return v.Queued && v.Place != op.place }
	// Vote again at once if the nodes gave the ticket different places, or if a
	// voter failed before it recorded the fence.
	again := !e.won() && e.refused(misplaced) > 0 || e.won() && failure.IsTransient(err)
	if again && op.wait.Err() == nil {
		e, r, err = op.collectVotes(false)
	}
	if r.Acquired || op.ctx.Err() != nil {
		return r, err
	}

	if pause, ok := op.excuseTie(e, err); ok {
		// If no node refused, it is the handback that has queued the ticket.
		r, err = protocol.AcquireReply{Sent: e.sent, Left: pause, Revoked: e.revoked, Queued: queues && e.won()}, nil
	}
	if queues && e.lastPlace() > 0 {
		r.Queued, r.Place = true, op.place
		op.queueFailures = 0
	} else if !op.withdraws() {
		op.queueFailures++
	}
	return r, err
}

// awaitMajority keeps a waiter that has lost the majority from asking for more
// votes. It reads the lock instead, and fails unless a majority answers.
//
// Each attempt keeps its votes until the other nodes have failed, which can take
// seconds. Two such waiters would never leave their nodes free at the same time.
//
// A new call makes its first few attempts anyway, to see whether the lock is held.
// But with a live subscription, it has a ticket at once and counts as a waiter.
func (op *operation) awaitMajority(a backend.AcquireAttempt) error {
	op.tries++
	if isNew := !a.Waiting && op.tries <= retry.MaxAttempts; isNew || !op.quorum.cutOff() {
		return nil
	}
	read := protocol.Inspection{Keys: &op.Keys, Token: op.Token.Text}.Request(&op.quorum.cfg, op.nodeTimeout)
	read.Repeatable = true // like a vote, so that dead connections are passed only once
	r := op.send(op.quorum.nodes, func(*node, string) (bool, error) { return true, nil }, same(read))
	if r.waitUntil(op.wait, r.winnerKnown); !r.won() {
		return undecided(op.ctx, r)
	}
	for _, n := range op.quorum.nodes { // or the vote would skip those that have yet to answer
		n.health.probeNow()
	}
	return nil
}

// collectVotes holds a waiter's election and any recounts, and returns the last.
func (op *operation) collectVotes(ignoreQueue bool) (*election, protocol.AcquireReply, error) {
	for {
		e := op.elect(ignoreQueue)
		e.recounted = op.recounts < maxRecounts && e.hangsOnSlowNode(op.wait)
		r, err := op.conclude(e, e.waitKnown)
		if !e.recounted || op.wait.Err() != nil {
			return e, r, err
		}
		// Another waiter may have won the other node. Without tickets, neither goes
		// first, so if both asked at once, they would split the votes again.
		if op.registration.Ticket == "" && e.yes > 0 && !op.awaitRunoff(e.ballot, op.recounts) {
			return e, r, err
		}
		op.recounts++
	}
}

// hangsOnSlowNode takes the votes of the near nodes. It reports whether they are a
// majority, but disagree.
//
// A release has reached one near node, and not yet the other. A waiter that went on
// to wait for the third would leave the name idle, or miss its turn. The near nodes
// are about to agree, so it is quicker to ask them again.
func (e *election) hangsOnSlowNode(ctx context.Context) bool {
	settled := func() bool { return e.won() || e.waitKnown() || e.onlySuspectsLeft() }
	e.waitUntil(ctx, func() bool { return e.heard() || e.winnerKnown() })
	took := time.Since(e.sent)
	if !e.heard() || settled() || took > nearRoundTrip {
		return false
	}
	// A node that is just behind the majority is near too.
	ctx, cancel := context.WithTimeout(ctx, max(took, time.Millisecond))
	defer cancel()
	e.waitUntil(ctx, settled)
	return !settled()
}

// excuseTie counts an attempt that failed with err. It reports whether that was a
// tie to be treated like a refusal, and how long to pause before the next attempt.
//
// With a node down, an attempt that races with a release is often neither won nor
// lost. Nor is one that loses a vote to its own late handback. Both pass quickly.
func (op *operation) excuseTie(e *election, err error) (pause time.Duration, ok bool) {
	if e.lost() {
		op.ties = 0
		return 0, false
	}
	op.ties++
	raced := isOpposed(err) && e.heard() && (e.won() || len(e.occupied) > 0)
	if !raced || op.ties > maxTies {
		return 0, false
	}
	return time.Since(e.sent) << (op.ties - 1), true
}

// withdraws reports whether the waiter leaves the queue to let others go first.
func (op *operation) withdraws() bool { return op.registration.Inbox == protocol.NoInbox }

// ticketToQueue returns the ticket that a node should keep unless it votes in
// favor, or "". op.mu must be held.
func (op *operation) ticketToQueue() string {
	if op.withdraws() {
		return ""
	}
	return op.ticketText()
}
