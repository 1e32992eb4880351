package redlock

import (
	"cmp"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// A Server is a member of a quorum.
type Server struct {
	Addr   string // may be empty
	Client transport.Processor
	Conn   transport.Conn
}

// A Log receives the quorum's warnings and events, and the client's panics.
type Log interface {
	transport.Log
	Warn(message string, args ...any)
	ServerFailing(err error)
}

// A Quorum sends each request to all of its nodes and returns the majority's
// result.
type Quorum struct {
	cfg     protocol.Config
	timeout time.Duration   // 0 for the default
	pending cleanup.Pending // operations that are still collecting votes
	log     Log
	nodes   []*node
	runIDs  runIDs
	active  atomic.Int64 // operations whose callers are waiting

	roundTrip atomic.Int64 // how long the last majority took, as a time.Duration
}

// New returns the backend for a majority of servers. A zero timeout selects
// the default node timeout. It fails if a server is listed twice, or if refusals
// leave no majority.
func New(servers []Server, cfg *protocol.Config, timeout time.Duration, hooks cleanup.Hooks, log Log) (*Quorum, error) {
	q := &Quorum{cfg: *cfg, timeout: timeout, log: log}
	q.cfg.TurnGrace = q.turnGrace
	for i, s := range servers {
		q.nodes = append(q.nodes, &node{Server: s, quorum: q, index: i, cleaner: cleanup.New(s.Conn, &q.cfg, hooks)})
	}
	byAddr := func(a, b *node) int { return cmp.Compare(a.Addr, b.Addr) }
	for rank, n := range slices.SortedStableFunc(slices.Values(q.nodes), byAddr) {
		n.rank = rank
	}
	return q, q.identify()
}

// majority counts the configured nodes, since an unreachable one may have voted
// for another token.
func (q *Quorum) majority() int { return len(q.nodes)/2 + 1 }

// minority returns how many nodes a majority can do without.
func (q *Quorum) minority() int { return len(q.nodes) - q.majority() }

// cutOff reports whether the suspect nodes leave no majority.
func (q *Quorum) cutOff() bool {
	suspects := 0
	for _, n := range q.nodes {
		if n.health.suspect() {
			suspects++
		}
	}
	return suspects > q.minority()
}

// Coalesce lets the next n requests share a round trip to each node.
func (q *Quorum) Coalesce(n int) {
	for _, node := range q.nodes {
		node.Conn.Coalesce(n)
	}
}

// NodeFor returns no server, because waiters subscribe on all of them.
func (q *Quorum) NodeFor(string) (addr string, on transport.Subscriber) { return "", nil }
