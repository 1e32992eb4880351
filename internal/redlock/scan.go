package redlock

import (
	"context"
	"iter"
	"time"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// Scan yields the matching keys of every node. It tolerates failures until the
// failed nodes could hide a lock, which takes a majority.
//
// Nodes are scanned in turn, so none sets the pace for the others. If a majority
// fails under the default timeout, a second pass gives each node as long as one
// server would get.
func (q *Quorum) Scan(ctx context.Context, pattern string) iter.Seq2[[]string, error] {
	return func(yield func([]string, error) bool) {
		err := q.scan(ctx, pattern, 0, yield)
		if err != nil && q.timeout == 0 && ctx.Err() == nil {
			err = q.scan(ctx, pattern, backend.ReplyTimeout(0), yield)
		}
		if err != nil {
			yield(nil, err)
		}
	}
}

// scan makes one pass over the nodes, and allows each step at least minLimit.
func (q *Quorum) scan(ctx context.Context, pattern string, minLimit time.Duration, yield func([]string, error) bool) error {
	failed := 0
	for _, n := range q.nodes {
		limit := q.nodeTimeout(0)
		if !n.health.suspect() {
			limit = min(limit, protocol.MaxLease/transport.SetupTrips) * transport.SetupTrips
		}
		for keys, err := range n.Conn.ScanStrings(ctx, max(limit, minLimit), pattern) {
			if err != nil {
				if failed++; failed >= q.majority() || ctx.Err() != nil {
					return err
				}
			} else if !yield(keys, nil) {
				return nil
			}
		}
	}
	return nil
}
