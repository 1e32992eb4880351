package redlock

import (
	"cmp"
	"context"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// maxLinger caps how long a release waits for the nodes beyond the majority.
const maxLinger = 5 * time.Millisecond

// Release succeeds if a majority held the token. It hands the lock to no local
// waiter, which instead makes an attempt when Release returns.
func (c *claim) Release(ctx context.Context, a backend.ReleaseAttempt) (protocol.ReleaseReply, error) {
	op := c.begin(ctx, 0, cutoffFor(ctx))
	defer op.end()
	revoked := false
	r := op.vacate(a, func(n *node, text string) (bool, error) {
		reply, err := protocol.ParseRelease(text)
		if err == nil {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.states[n.index].MayExist = false // but for requests that were in flight
			revoked = revoked || reply.Revoked
		}
		return reply.Found, err
	})
	attempts := c.recordRelease(r)
	r.waitUntil(op.wait, r.decided)

	var err error
	if !r.won() && !r.lost() {
		err = undecided(ctx, r)
	} else if a.Next.To == nil {
		op.linger(r)
	}
	if err == nil || failure.MaybeExecuted(err) { // otherwise the handle lives on
		op.after = func() {
			op.awaitAttempts(attempts[0], err)
			op.sweep(r)
		}
	}
	reply := protocol.ReleaseReply{Sent: op.began, Found: r.won(), Revoked: r.lost() && revoked}
	if r.lost() && !revoked && len(attempts) > 1 {
		var v verdict
		v, err = op.concludeRetry(r, attempts, a.MayBeFreed)
		reply.Lost, reply.Revoked = v.lost, v.revoked
	}
	return reply, err
}

// concludeRetry judges a repeated release that found nothing on a majority. It
// fails if an earlier attempt may have freed the lock, and only silent nodes
// could tell.
func (op *operation) concludeRetry(r *round, attempts [][]*transport.Call, mayBeFreed bool) (verdict, error) {
	v := op.review(op.wait, attempts)
	if v.open && mayBeFreed {
		r.waitUntil(op.wait, r.complete) // so that the error names the silent nodes
		return v, undecided(op.ctx, r)
	}
	if !v.lost { // one more reply may avoid a false warning
		r.waitUntil(op.wait, func() bool { return !op.SawOtherHolder() })
	}
	return v, nil
}

// awaitAttempts delays cleanup after a release that failed with err. Cleanup that
// overtook an attempt would make its replies look like a loss.
func (op *operation) awaitAttempts(first []*transport.Call, err error) {
	if err == nil {
		return
	}
	for _, call := range first {
		<-call.Done()
	}
	if failure.MaybeDeadConn(err) { // the retries follow at once
		time.Sleep(min(op.lateAfter(), cleanup.AttemptTimeout))
	}
}

// recordRelease adds r to the claim's attempts to release, and returns them.
func (c *claim) recordRelease(r *round) [][]*transport.Call {
	calls := make([]*transport.Call, len(r.votes))
	for i, v := range r.votes {
		calls[i] = v.call
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.releases = append(c.releases, calls)
	return c.releases
}

// vacate closes the claim and sends its release.
func (op *operation) vacate(a backend.ReleaseAttempt, judge judge) *round {
	op.mu.Lock()
	defer op.mu.Unlock()
	op.closed, op.kept, op.leased = true, a.Kept, a.TTL
	if len(op.releases) == 0 { // a reply to any attempt covers what has ended by now
		for i := range op.states {
			op.states[i].Update()
		}
	}
	args := protocol.ReleaseArgs{Token: op.Token, Ticket: op.ticketText(), Turn: protocol.Turn{
		More:  a.Next.To != nil && a.Next.Inbox != protocol.NoInbox,
		Pause: !op.pauseDue.IsZero() && op.began.After(op.pauseDue),
	}}
	return op.send(op.quorum.nodes, judge, func(n *node) transport.Request {
		args.Kept = op.minHoldOn(n)
		request := args.Request(&op.quorum.cfg, op.nodeTimeout, &op.Keys)
		request.WriteHook, request.Unbatched = a.WriteHook, a.Unbatched
		request.Repeatable = a.MayBeFreed // the caller already allows for a lost reply
		return request
	})
}

// linger waits for nodes that are only a little slower than the majority, since
// a process often exits right after its last release.
func (op *operation) linger(r *round) {
	ctx, cancel := context.WithTimeout(op.wait, min(4*time.Since(op.began), maxLinger))
	defer cancel()
	r.waitUntil(ctx, r.onlySuspectsLeft)
}

// sweep starts cleanup on the nodes that did not confirm the release, and on
// those where an earlier request may run after it.
func (op *operation) sweep(r *round) {
	r.finish()
	op.mu.Lock()
	defer op.mu.Unlock()
	for i, n := range op.quorum.nodes {
		why := cleanup.LateRequest
		if op.states[i].MayExist {
			why = cleanup.ReleaseFailed
		}
		op.cleanUp(op.ctx, why, n, time.Time{})
	}
}

// minHoldOn returns the minimum hold on n. Clocks differ, so each node counts
// from its reply to the election that was won, if there is one. Any other vote may be
// much older or newer than the lock. c.mu must be held.
func (c *claim) minHoldOn(n *node) protocol.MinHold {
	kept := c.kept
	if call := c.states[n.index].lastVote; kept.Least > 0 && call != nil && !call.InFlight() {
		v, _ := protocol.ParseVote(call.Reply) // zero after a failure
		kept.Granted = cmp.Or(v.Server, kept.Granted)
	}
	return kept
}

// Await implements [backend.Backend].
func (q *Quorum) Await(ctx context.Context, token string) {
	_ = q.pending.Wait(ctx, token)
	for _, n := range q.nodes {
		_ = n.cleaner.Pending.Wait(ctx, token)
	}
}

// Drain succeeds once a majority of the nodes is clean, since what is left on the
// others keeps nobody from the lock. They get one more attempt's time, because a
// leftover would count if another node failed.
func (q *Quorum) Drain(ctx context.Context) error {
	if err := q.pending.Drain(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	results := make(chan error, len(q.nodes))
	for _, n := range q.nodes {
		go func() { results <- n.cleaner.Pending.Drain(ctx) }()
	}
	for clean, failed := 0, 0; clean < q.majority(); {
		if err := <-results; err == nil {
			clean++
		} else if failed++; failed > q.minority() {
			return err
		}
	}
	grace, cancel := context.WithTimeout(ctx, cleanup.AttemptTimeout)
	defer cancel()
	for _, n := range q.nodes {
		_ = n.cleaner.Pending.Drain(grace)
	}
	return nil
}
