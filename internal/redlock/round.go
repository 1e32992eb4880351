package redlock

import (
	"context"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// A round is one request to several nodes, and the count of their votes. Only
// one goroutine at a time may use it.
type round struct {
	quorum   *Quorum
	judge    judge
	outcomes chan outcome
	votes    []vote // by node

	pace pace
	// patientUntil, if set, reports whether the round can do without the remaining
	// votes. Until then no node is late, even if a majority has answered.
	patientUntil func() bool

	pending, yes, no int
	deadConns        int  // requests that met a dead connection
	cutShort         bool // counting stopped before all nodes replied
	timedOut         bool // a node exceeded its timeout
}

// A judge reports whether a reply is a vote in favor.
type judge func(n *node, reply string) (bool, error)

func judgeDone(_ *node, reply string) (bool, error) { return protocol.ParseDone(reply) }

// A vote is one node's part in a round.
type vote struct {
	call    *transport.Call // nil if the node was not asked
	pending bool
	against bool
	err     error
}

// send starts a round without blocking.
func (q *Quorum) send(ctx context.Context, majorityTimeout time.Duration, to []*node, judge judge, request func(*node) transport.Request) *round {
	r := &round{quorum: q, judge: judge, outcomes: make(chan outcome, len(to)), votes: make([]vote, len(q.nodes)), pending: len(to)}
	r.pace = pace{began: time.Now(), majorityTimeout: majorityTimeout, known: make(chan struct{})}
	for _, n := range to {
		r.votes[n.index] = vote{call: n.start(ctx, request(n), &r.pace, r.outcomes), pending: true}
	}
	return r
}

// same makes a round send r to every node.
func same(r transport.Request) func(*node) transport.Request {
	return func(*node) transport.Request { return r }
}

// waitUntil takes votes until enough reports true, all are in, or ctx ends.
func (r *round) waitUntil(ctx context.Context, enough func() bool) {
	for r.pending > 0 && !enough() {
		select {
		case o := <-r.outcomes:
			r.add(o)
		case <-ctx.Done():
			if len(r.outcomes) == 0 {
				r.cutShort = true
				return
			}
		}
	}
}

// finish takes the remaining votes, which the timeouts bound.
func (r *round) finish() { r.waitUntil(context.Background(), r.complete) }

func (r *round) add(o outcome) {
	yes, err := false, o.err
	if err == nil {
		yes, err = r.judge(o.node, o.reply)
	}
	v := &r.votes[o.node.index]
	v.pending, v.against, v.err = false, err == nil && !yes, err
	r.pending--
	switch {
	case failure.MaybeDeadConn(err):
		r.deadConns++
	case err != nil:
		r.timedOut = r.timedOut || failure.IsContextError(err)
	case yes:
		r.yes++
	default:
		r.no++
	}
	if r.pace.late.IsZero() && r.setsPace() {
		r.quorum.roundTrip.Store(int64(r.pace.set()))
	}
}

// setsPace reports whether the remaining nodes must keep up with those that have
// answered. A dead connection counts as an answer. The caller will try the next
// one at once, and must not wait for a frozen node each time.
func (r *round) setsPace() bool {
	if r.deadConns > 0 {
		return r.yes+r.no+r.deadConns >= r.quorum.majority()
	}
	return r.heard() && (r.patientUntil == nil || r.patientUntil())
}

func (r *round) complete() bool { return r.pending == 0 }
func (r *round) heard() bool    { return r.yes+r.no >= r.quorum.majority() }
func (r *round) won() bool      { return r.yes >= r.quorum.majority() }
func (r *round) lost() bool     { return r.no > r.quorum.minority() }

// winnerKnown reports whether the round has been won or can no longer be.
func (r *round) winnerKnown() bool { return r.won() || r.yes+r.pending < r.quorum.majority() }

// decided is like winnerKnown, but also requires knowing whether a failure is
// due to votes against or to an outage.
func (r *round) decided() bool {
	return r.won() || r.lost() || r.winnerKnown() && r.no+r.pending <= r.quorum.minority()
}

// onlySuspectsLeft reports whether a majority has voted and only suspect nodes
// remain. Waiting for a dead node would cost a node timeout for each tie.
func (r *round) onlySuspectsLeft() bool { return r.heard() && r.expected() == 0 }

// mayBeHeard reports whether a majority has answered or is expected to.
func (r *round) mayBeHeard() bool { return r.yes+r.no+r.expected() >= r.quorum.majority() }

// expected returns the number of pending votes whose nodes are not suspect.
func (r *round) expected() (n int) {
	for i, v := range r.votes {
		if v.pending && !r.quorum.nodes[i].health.suspect() {
			n++
		}
	}
	return n
}

// noQuorum returns the [Error] of a round that was neither won nor lost.
func (r *round) noQuorum() *Error {
	q := r.quorum
	e := &Error{Nodes: len(q.nodes), need: q.majority(), yes: r.yes, no: r.no}
	var persistent, fatal int
	for i, v := range r.votes {
		if v.call == nil {
			continue
		}
		// An unreadable reply may stand for a write, like a vote in favor.
		e.executed = e.executed || !v.call.OutcomeKnown() || v.call.Err == nil && !v.against
		if v.pending && (r.cutShort || q.nodes[i].health.suspect()) {
			v.err = context.DeadlineExceeded
		}
		if v.err == nil {
			continue
		}
		e.causes = append(e.causes, fmt.Errorf("%s: %w", q.nodes[i], q.nodes[i].cause(v.err, v.call, r.pace.majorityTimeout)))
		if failure.IsContextError(v.err) {
			continue
		}
		if !failure.IsTransient(v.err) {
			persistent++
		}
		if failure.EndsWait(v.err) {
			fatal++
		}
	}
	e.transient, e.outage = persistent <= q.minority(), fatal <= q.minority()
	return e
}
