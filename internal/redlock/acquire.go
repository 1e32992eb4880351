package redlock

import (
	"cmp"
	"context"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/transport"
)

// A holder gives its rivals vacateDelay to leave the other nodes, since shorter critical
// sections are not worth a request. A distant rival needs longer, so the delay doubles
// up to maxVacateDelay. A token that stays even then is stale, and left to renewals.
const (
	vacateDelay    = 10 * time.Millisecond
	maxVacateDelay = 640 * time.Millisecond
)

func (c *claim) Acquire(ctx context.Context, a backend.AcquireAttempt) (r protocol.AcquireReply, err error) {
	op := c.begin(ctx, c.TTL, c.cutoff(ctx, a))
	defer op.end()
	if a.NoWait {
		r, err = op.try()
	} else if err = op.awaitMajority(a); err == nil {
		r, err = op.takeTurn(a.Registration)
	}
	if r.Acquired && lease.From(r.Sent, c.TTL).Remaining(time.Now()) <= 0 {
		return protocol.AcquireReply{Final: r.Final}, backend.ErrLate
	}
	// If the caller's deadline cut the attempt short, the silent nodes may be
	// healthy. There is then no outage to wait for, or to warn of.
	r.Opposed = isOpposed(err) && op.wait.Err() == nil
	return r, err
}

// cutoff returns when an attempt stops waiting for votes, or zero.
func (c *claim) cutoff(ctx context.Context, a backend.AcquireAttempt) time.Time {
	if a.Waiting { // a cutoff would report a waiter's deadline as an outage
		return time.Time{}
	}
	return earliest(cutoffFor(ctx), c.tryUntil)
}

// try makes one attempt of a TryAcquire. Callers that split the votes hold a
// runoff, so that one of them wins. A caller that got no vote drops out.
func (op *operation) try() (r protocol.AcquireReply, err error) {
	if op.tries++; op.tries == 1 && !op.quorum.adaptive() {
		op.mu.Lock()
		op.tryUntil = op.began.Add(2 * op.nodeTimeout)
		op.mu.Unlock()
	}
	contested := func(e *election) bool { return e.contested(max(time.Second, 4*op.lateAfter())) }
	for runoffs := 0; ; runoffs++ {
		e := op.elect(false)
		r, err = op.conclude(e, func() bool { return e.decided() && !contested(e) })
		split := !e.won() && e.yes > 0 && contested(e)
		// On a slow quorum, a runoff can lose a vote to its own late handback.
		undone := e.won() && isOpposed(err) && op.quorum.adaptive()
		if !split && !undone || !op.mayRunOff(runoffs) || !op.awaitRunoff(e.ballot, runoffs) {
			break
		}
	}
	// With less than half a node timeout after the backoff, another attempt
	// would blame healthy nodes.
	r.Final = !op.tryUntil.IsZero() &&
		time.Until(op.tryUntil) < op.nodeTimeout/2+retry.MinBackoff<<min(op.tries-1, retry.MaxAttempts-2)
	return r, err
}

// elect asks all nodes for their votes.
func (op *operation) elect(ignoreQueue bool) *election {
	op.mu.Lock()
	defer op.mu.Unlock()
	e := op.requestVotes(op.quorum.nodes, op.Spec, ignoreQueue)
	for i, v := range e.votes {
		op.states[i].lastVote = v.call
	}
	return e
}

// requestVotes starts an election on nodes. op.mu must be held.
func (op *operation) requestVotes(nodes []*node, spec protocol.Spec, ignoreQueue bool) *election {
	if op.closed {
		nodes = nil
	}
	args := protocol.VoteArgs{
		Spec: &spec, Ticket: op.ticketToQueue(), OldTicket: op.registration.OldTicket, Place: op.place,
		IgnoreQueue: ignoreQueue, Admitted: op.registration.Admitted, Floor: op.bound, Nodes: len(op.states),
	}
	e := &election{ballot: op.newBallot()}
	e.round = op.send(nodes, e.record, func(n *node) transport.Request {
		return args.Request(&op.quorum.cfg, op.nodeTimeout, n.rank)
	})
	op.track(e.round)
	e.take = op.takes
	return e
}

// conclude commits an election or hands its votes back. After a failure it
// keeps counting until enough reports true, to learn the reason.
func (op *operation) conclude(e *election, enough func() bool) (r protocol.AcquireReply, err error) {
	e.waitUntil(op.wait, func() bool { return e.winnerKnown() || e.restIgnored() })
	var first *round
	if !e.won() {
		op.mu.Lock()
		op.place = cmp.Or(op.place, e.lastPlace())
		op.mu.Unlock()
		if e.winnerKnown() { // free the nodes while the others are still voting
			first = op.handBack(e.ballot)
			e.waitUntil(op.wait, func() bool { return enough() || e.restIgnored() })
		}
	} else if r, err = op.accept(e); err == nil {
		return r, nil
	}
	op.awaitHandBacks(first, op.handBack(e.ballot))
	op.after = func() { op.handBackLate(e.ballot) }

	switch {
	case op.ctx.Err() != nil:
		err = failure.ContextError(op.ctx)
	case e.lost():
		r = e.refusal()
	case err == nil:
		err = e.noQuorum()
	}
	r.Sent = e.sent
	return r, err
}

// accept turns an election that was won into a grant.
func (op *operation) accept(e *election) (protocol.AcquireReply, error) {
	fence, err := op.commit(e.ballot)
	if err != nil {
		return protocol.AcquireReply{}, err
	}
	if e.pauseIn > 0 {
		op.mu.Lock()
		op.pauseDue = e.sent.Add(e.pauseIn)
		op.mu.Unlock()
	}
	op.after = func() { op.takeRemainingNodes(e, vacateDelay) }
	return protocol.AcquireReply{Sent: e.sent, Acquired: true, Fence: fence, Server: e.server, Holders: e.holders}, nil
}

// takeRemainingNodes asks again, after delay, for the nodes that a rival or the previous
// holder had not yet left in e. A bare majority would not survive the loss of a node.
func (op *operation) takeRemainingNodes(e *election, delay time.Duration) {
	if e.finish(); len(e.occupied) == 0 || delay > maxVacateDelay {
		return
	}
	time.AfterFunc(delay, func() {
		op := op.begin(op.ctx, op.ttl, time.Time{})
		defer op.end()
		op.mu.Lock()
		defer op.mu.Unlock()
		// Suppose that a renewal has taken one of the nodes since, and Break has freed
		// it. A new vote there could restore the majority.
		if op.takes != e.take {
			return
		}
		op.registration.Admitted = true // a reader that has the lock yields to no writer
		spec := op.Spec
		spec.TTL = cmp.Or(op.leased, spec.TTL)
		next := op.requestVotes(e.occupied, spec, true)
		op.after = func() { op.takeRemainingNodes(next, 2*delay) }
	})
}
