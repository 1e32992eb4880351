package redlock

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
)

// A ballot is a round whose votes give the token a node and a fence. It ends
// with commit if it wins, and with handBack if it does not.
type ballot struct {
	*round
	number int // within the claim
	sent   time.Time
	fences map[*node]int64 // votes that have not been handed back
	rank   int             // the lowest rank of the nodes that voted in favor
	from   string          // the token that the votes were taken from, or empty
}

// newBallot starts a ballot. Earlier ones hand nothing back from now on, since
// a node may have voted anew. c.mu must be held.
func (c *claim) newBallot() *ballot {
	c.ballots++
	return &ballot{number: c.ballots, sent: time.Now(), fences: make(map[*node]int64), rank: len(c.states)}
}

func (b *ballot) grant(n *node, fence int64) { b.fences[n], b.rank = fence, min(b.rank, n.rank) }

// fenceOf returns the fence that b must record. c.mu must be held.
func (c *claim) fenceOf(b *ballot) int64 {
	fence := c.bound + 1
	for _, f := range b.fences {
		fence = max(fence, f)
	}
	return fence
}

// commit records b's fence on a majority that still holds the token.
func (op *operation) commit(b *ballot) (int64, error) {
	op.mu.Lock()
	args := protocol.RaiseArgs{Token: op.Token, Fence: op.fenceOf(b), TTL: op.ttl, HandedBack: op.bound > 0}
	op.mu.Unlock()
	var behind []*node
	recorded := 0
	for i, n := range op.quorum.nodes {
		switch f, voted := b.fences[n]; {
		case f == args.Fence:
			recorded++
		// A node that has yet to vote can replace one that fails now, but only
		// in the first ballot. In a later one it might hold just an earlier
		// vote, whose lease ends sooner.
		case voted, b.number == 1 && b.votes[i].pending && !n.health.suspect():
			behind = append(behind, n)
		}
	}
	if recorded < op.quorum.majority() {
		r := op.send(behind, judgeDone, same(args.Request(&op.quorum.cfg, op.nodeTimeout, &op.Keys)))
		r.yes = recorded
		r.waitUntil(op.wait, r.winnerKnown)
		if !r.won() {
			return 0, undecided(op.ctx, r)
		}
	}
	op.mu.Lock()
	defer op.mu.Unlock()
	op.fence = max(op.fence, args.Fence)
	return args.Fence, nil
}

// handBack starts to return the votes that b has received so far. It returns
// nil if there are none, or if a later ballot or cleanup is in charge of them.
func (op *operation) handBack(b *ballot) *round {
	op.mu.Lock()
	defer op.mu.Unlock()
	if op.closed || op.ballots != b.number || len(b.fences) == 0 {
		return nil
	}
	op.bound = op.fenceOf(b)
	args := protocol.HandBackArgs{Token: op.Token, Bound: op.bound, To: b.from, Ticket: op.ticketToQueue(), Place: op.place}
	// Suppose that only this waiter is cut off from the majority. Back at the front,
	// it would keep these nodes from the waiters that need them. A later attempt
	// restores its place.
	if args.Ticket != "" && !b.mayBeHeard() {
		args.Ticket = ""
	}
	nodes := slices.DeleteFunc(slices.Clone(op.quorum.nodes), func(n *node) bool { return b.fences[n] == 0 })
	clear(b.fences)
	return op.send(nodes, func(n *node, reply string) (bool, error) {
		done, err := protocol.ParseDone(reply)
		op.mu.Lock()
		defer op.mu.Unlock()
		if done && args.Ticket == "" && op.ballots == b.number {
			op.cleared(n)
		}
		return done, err
	}, same(args.Request(&op.quorum.cfg, op.nodeTimeout, &op.Keys)))
}

// awaitHandBacks waits for rounds, which may be nil, so that a failed call does
// not block the next. The wait is short, since a late handback is harmless.
func (op *operation) awaitHandBacks(rounds ...*round) {
	limit := op.lateAfter() - op.nodeTimeout/2
	if op.timedOut() {
		limit = min(limit, 2*op.lateAfter()-time.Since(op.began))
	}
	ctx, cancel := context.WithTimeout(op.wait, limit)
	defer cancel()
	for _, r := range rounds {
		if r != nil {
			r.waitUntil(ctx, r.complete)
		}
	}
}

// handBackLate returns the votes that arrive after b has failed.
func (op *operation) handBackLate(b *ballot) {
	for !b.complete() {
		b.waitUntil(context.Background(), func() bool { return len(b.fences) > 0 })
		op.handBack(b)
		clear(b.fences)
	}
}

// A split vote is repeated up to maxRunoffs times, but only minRunoffs times if
// that takes more than two node timeouts.
const (
	minRunoffs = 2
	maxRunoffs = 6
)

// mayRunOff reports whether another runoff may follow the given number.
func (op *operation) mayRunOff(runoffs int) bool {
	return runoffs < minRunoffs || runoffs < maxRunoffs && time.Since(op.began) < 2*op.lateAfter()
}

// awaitRunoff pauses before a split vote is repeated, and reports false if time
// runs out. Contenders have won different nodes, so pausing by node rank
// staggers them. A ballot and its handback together take two round trips.
func (op *operation) awaitRunoff(b *ballot, runoffs int) bool {
	roundTrip := min(max(time.Since(b.sent)/2, 250*time.Microsecond), op.lateAfter())
	if op.timedOut() { // the elapsed time says nothing about the healthy nodes
		roundTrip = max(op.quorum.baseDelay()/10, time.Duration(op.quorum.roundTrip.Load()))
	}
	return retry.Sleep(op.wait, roundTrip*time.Duration((1+2*b.rank)*(1+runoffs))+rand.N(roundTrip))
}
