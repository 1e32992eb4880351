package redlock

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// A reelection is a ballot for an extension, with what the nodes replied.
type reelection struct {
	*ballot
	held      protocol.ExtendReply // from a node that holds the token
	available map[*node]string     // see protocol.ExtendReply.Record
	longer    map[*node]int64      // the server time of those whose lease exceeds the TTL
	revoked   bool
}

func (r *reelection) record(n *node, text string) (bool, error) {
	reply, err := protocol.ParseExtend(text)
	switch {
	case reply.Held:
		r.held = reply
		r.grant(n, reply.Fence)
		if reply.Longer {
			r.longer[n] = reply.Server
		}
	case reply.Free:
		r.available[n] = reply.Record
	case reply.Revoked:
		r.revoked = true
	}
	return reply.Held, err
}

func (r *reelection) recordCut(_ *node, text string) (bool, error) {
	reply, err := protocol.ParseExtend(text)
	if reply.Longer {
		return false, failure.ErrCutTooLate
	}
	r.revoked = r.revoked || reply.Revoked
	return reply.Held, err
}

// Extend succeeds if a majority still holds the token. A free node does not
// count: another holder may have come and gone, and taking the node would hide
// that.
func (c *claim) Extend(ctx context.Context, a backend.ExtendAttempt) (protocol.ExtendReply, error) {
	cutoff := cutoffFor(ctx)
	if a.Limit > 0 {
		cutoff = earliest(cutoff, time.Now().Add(a.Limit))
	}
	op := c.begin(ctx, a.TTL, cutoff)
	defer op.end()

	r := op.reelect(a)
	for runoffs := 0; r != nil && a.From != "" && op.swapBack(r, runoffs); runoffs++ {
		r = op.reelect(a)
	}
	if r != nil && r.from != "" {
		r.waitUntil(op.wait, r.decided) // no runoff follows, so a suspect node gets its time
	}
	reply := protocol.ExtendReply{Sent: op.began}
	switch {
	case r == nil: // a release has begun, and may yet be executed
		return reply, nil
	case r.lost():
		reply.Revoked = r.revoked
		return reply, nil
	case !r.won():
		return reply, undecided(ctx, r.round)
	}

	c.mu.Lock()
	if a.Adopt {
		c.Metadata, c.Keys.Shared = r.held.Metadata, r.held.Shared
	}
	behind := false
	if c.fence == 0 && a.From == "" { // Resume adopts the greatest record; see Leases in doc.go
		c.fence = c.fenceOf(r.ballot)
		behind = slices.Min(slices.Collect(maps.Values(r.fences))) < c.fence
	}
	fence := c.fence
	c.mu.Unlock()
	if behind { // the next round carries the fence, and raises the records
		return c.Extend(ctx, a)
	}
	if fence == 0 { // a new token gets its fence as in an acquisition
		var err error
		if fence, err = op.commit(r.ballot); err != nil {
			return reply, err
		}
	}
	op.after = func() {
		r.finish()
		op.retake(r.available)
		op.removeOldToken(r)
	}
	reply = protocol.ExtendReply{Sent: r.sent, Held: true, Fence: fence}
	if a.Grow {
		return reply, nil
	}
	if err := a.Confirm(r.sent); err != nil || len(r.longer) == 0 {
		return reply, err
	}
	return op.shorten(r, reply, a)
}

// shorten cuts the longer leases that first has found, and amends its reply.
//
// A cut needs a deadline on its node's clock, so it goes only to nodes that have just
// answered. Those beyond the majority are left to a.Cuts.
func (op *operation) shorten(first *reelection, reply protocol.ExtendReply, a backend.ExtendAttempt) (protocol.ExtendReply, error) {
	// The other nodes get a moment to answer. A whole node timeout would slow down
	// every such call beside a distant one.
	took := time.Since(first.sent)
	patience := min(max(nearRoundTrip, took), op.nodeTimeout)
	if deadline, ok := op.wait.Deadline(); ok { // leave time for the second round
		patience = min(patience, time.Until(deadline)/2-took)
	}
	wait, cancel := context.WithTimeout(op.wait, patience)
	defer cancel()
	first.waitUntil(wait, first.onlySuspectsLeft)

	op.quorum.Coalesce(a.Burst)
	op.mu.Lock()
	nodes := slices.Collect(maps.Keys(first.longer))
	if op.closed || op.wait.Err() != nil {
		nodes = nil
	}
	window := backend.CutWindow(first.sent, op.ttl)
	r := op.send(nodes, first.recordCut, func(n *node) transport.Request {
		args := protocol.ExtendArgs{Token: op.Token, TTL: op.ttl, CutBy: first.longer[n] + window.Microseconds()}
		return args.Request(&op.quorum.cfg, op.nodeTimeout, &op.Keys)
	})
	op.mu.Unlock()
	for _, n := range nodes {
		a.Cuts.Track(op.Token.Text, r.votes[n.index].call, window)
	}

	r.yes, r.no = first.yes-len(first.longer), first.no // the nodes with nothing to cut
	r.waitUntil(op.wait, r.decided)
	reply.Held, reply.Revoked = r.won(), r.lost() && first.revoked
	if !r.won() && !r.lost() {
		return reply, undecided(op.ctx, r)
	}
	return reply, nil
}

// reelect sends an extension and counts its votes. It returns nil if the claim is
// closed.
func (op *operation) reelect(a backend.ExtendAttempt) *reelection {
	op.mu.Lock()
	if op.closed {
		op.mu.Unlock()
		return nil
	}
	if op.atRisk { // the lease may end before the next regular probe
		for _, n := range op.quorum.nodes {
			n.health.probeNow()
		}
	}
	op.leased = a.TTL
	r := &reelection{ballot: op.newBallot(), available: make(map[*node]string), longer: make(map[*node]int64)}
	r.round = op.send(op.quorum.nodes, r.record, func(n *node) transport.Request {
		args := protocol.ExtendArgs{
			Token: op.Token, TTL: a.TTL, Grow: a.Grow, Adopt: a.Adopt, From: a.From,
			Fence: op.fence, Floor: op.bound, Rank: n.rank, Nodes: len(op.states),
		}
		return args.Request(&op.quorum.cfg, op.nodeTimeout, &op.Keys)
	})
	if r.from = a.From; r.from != "" {
		op.track(r.round)
	}
	op.mu.Unlock()

	// If a node has lost its data, the lock depends on the slowest of the others.
	r.patientUntil = func() bool { return r.decided() || r.from != "" && r.split() }
	// Two callers may have split the healthy nodes between their new tokens. If
	// each kept its vote while it waited for a silent node, the other's runoff
	// would fail too.
	r.waitUntil(op.wait, func() bool { return r.decided() || r.from != "" && r.split() && r.onlySuspectsLeft() })
	op.mu.Lock()
	defer op.mu.Unlock()
	op.atRisk = !r.won()
	return r
}

// retake puts the lock back on nodes that have lost or never had it.
func (op *operation) retake(available map[*node]string) {
	op.mu.Lock()
	defer op.mu.Unlock()
	if op.closed || op.fence == 0 || len(available) == 0 {
		return
	}
	op.track(op.send(slices.Collect(maps.Keys(available)), judgeDone, func(n *node) transport.Request {
		args := protocol.RetakeArgs{Token: op.Token, Value: op.Value(), TTL: op.ttl, Fence: op.fence, Record: available[n]}
		return args.Request(&op.quorum.cfg, op.nodeTimeout, &op.Keys)
	}))
}
