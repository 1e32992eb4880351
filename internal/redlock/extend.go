package redlock

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// A reelection is a ballot for an extension, with what the nodes replied.
type reelection struct {
	*ballot
	held      protocol.ExtendReply // from a node that holds the token
	available map[*node]string     // see protocol.ExtendReply.Record
	revoked   bool
	floors    []time.Duration // by node, as of the sending; see leaseFloor
}

func (r *reelection) record(n *node, text string) (bool, error) {
	reply, err := protocol.ParseExtend(text)
	switch {
	case reply.Held:
		r.held = reply
		r.grant(n, reply.Fence)
	case reply.Free:
		r.available[n] = reply.Record
	case reply.Revoked:
		r.revoked = true
	}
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
	case !a.Grow:
		// One more vote may give the caller the whole new lease. But its present
		// lease must not end meanwhile.
		wait, cancel := context.WithTimeout(op.wait, time.Until(a.Until)/2)
		r.waitUntil(wait, func() bool { return r.leaseFloor() >= a.TTL || r.onlySuspectsLeft() })
		cancel()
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
	if behind { // a renewal raises the records
		return c.Extend(ctx, backend.ExtendAttempt{TTL: a.TTL, Grow: true})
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
	return protocol.ExtendReply{Sent: r.sent, Held: true, Fence: fence, Floor: r.leaseFloor()}, nil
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
	r := &reelection{ballot: op.newBallot(), available: make(map[*node]string)}
	for i := range op.states {
		r.floors = append(r.floors, op.states[i].extensions.floor())
	}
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
	if !a.Grow {
		for i, v := range r.votes {
			op.states[i].extensions.add(v.call, a.TTL)
		}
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

// leaseFloor returns the lease that a majority among r's voters keeps even if
// earlier extensions run after r. That includes any that was answered while r was
// under way, since replies on different connections do not show the order.
func (r *reelection) leaseFloor() time.Duration {
	var floors []time.Duration
	for n := range r.fences {
		floors = append(floors, r.floors[n.index])
	}
	slices.Sort(floors)
	return floors[len(floors)-r.quorum.majority()]
}

// extensions tracks the requests that may still shorten the lease on one node.
type extensions struct {
	inFlight []extension
	lost     time.Duration // the shortest TTL that got no reply, or 0
}

type extension struct {
	call *transport.Call
	ttl  time.Duration
}

func (x *extensions) add(call *transport.Call, ttl time.Duration) {
	x.prune()
	x.inFlight = append(x.inFlight, extension{call, ttl})
}

func (x *extensions) prune() {
	x.inFlight = slices.DeleteFunc(x.inFlight, func(e extension) bool {
		if e.call.InFlight() {
			return false
		}
		if !e.call.OutcomeKnown() {
			x.lost = min(cmp.Or(x.lost, e.ttl), e.ttl)
		}
		return true
	})
}

// floor returns the shortest lease that a late request can set.
func (x *extensions) floor() time.Duration {
	x.prune()
	floor := cmp.Or(x.lost, protocol.MaxLease)
	for _, e := range x.inFlight {
		floor = min(floor, e.ttl)
	}
	return floor
}
