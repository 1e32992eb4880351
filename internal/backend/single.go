package backend

import (
	"context"
	"iter"
	"time"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// Single is the backend on one Redis: a single server, a primary with its
// replicas, or a cluster.
type Single struct {
	conn           transport.Conn
	cfg            *protocol.Config
	cleaner        *cleanup.Cleaner
	replicaTimeout time.Duration
}

// NewSingle returns the backend for one Redis. A nonzero replicaTimeout extends
// the time that requests wait for their reply.
func NewSingle(engine transport.Engine, cfg *protocol.Config, replicaTimeout time.Duration, hooks cleanup.Hooks) *Single {
	conn := transport.NewConn(engine)
	return &Single{conn: conn, cfg: cfg, cleaner: cleanup.New(conn, cfg, hooks), replicaTimeout: replicaTimeout}
}

// Claim implements [Backend].
func (s *Single) Claim(spec protocol.Spec) Claim { return &singleClaim{s: s, Spec: spec} }

// Inspect implements [Backend].
func (s *Single) Inspect(ctx context.Context, a protocol.Inspection) (r protocol.InspectReply, err error) {
	_, reply, err := s.conn.SendWithRetry(ctx, a.Request(s.cfg, s.replyTimeout(0)))
	if err != nil {
		return r, err
	}
	return protocol.ParseInspect(reply)
}

// Scan implements [Backend].
func (s *Single) Scan(ctx context.Context, pattern string) iter.Seq2[[]string, error] {
	return s.conn.ScanStrings(ctx, s.replyTimeout(0), pattern)
}

// Remove implements [Backend].
func (s *Single) Remove(ctx context.Context, a protocol.Removal) (was protocol.InspectReply, err error) {
	was, err = s.Inspect(ctx, protocol.Inspection{Keys: &a.Keys})
	if err != nil || !was.Removable() {
		return was, err
	}
	_, reply, err := s.conn.SendWithRetry(ctx, a.Request(s.cfg, s.replyTimeout(0), was.Target()))
	if err == nil {
		_, err = protocol.ParseDone(reply)
	}
	return was, err
}

// Tick implements [Backend].
func (s *Single) Tick(ctx context.Context, a protocol.TickArgs) (protocol.TickReply, error) {
	_, reply, err := s.conn.Send(ctx, a.Request(s.cfg, s.replyTimeout(a.Spec.TTL/3)))
	if err != nil {
		return protocol.TickReply{}, err
	}
	return protocol.ParseTick(reply)
}

// LastTick implements [Backend].
func (s *Single) LastTick(ctx context.Context, keys *protocol.Keys) (protocol.Tick, error) {
	_, reply, err := s.conn.SendWithRetry(ctx, protocol.LastTickRequest(s.cfg, s.replyTimeout(0), keys))
	if err != nil {
		return 0, err
	}
	return protocol.ParseLastTick(reply)
}

// Coalesce implements [Backend].
func (s *Single) Coalesce(n int) { s.conn.Coalesce(n) }

// NodeFor implements [Backend].
func (s *Single) NodeFor(key string) (addr string, on transport.Subscriber) {
	return s.conn.NodeFor(key)
}

// Await implements [Backend].
func (s *Single) Await(ctx context.Context, token string) { _ = s.cleaner.Pending.Wait(ctx, token) }

// Drain implements [Backend].
func (s *Single) Drain(ctx context.Context) error { return s.cleaner.Pending.Drain(ctx) }

const (
	minReplyTimeout = time.Second
	// MaxReplyTimeout is go-redis's default read timeout.
	MaxReplyTimeout = 5 * time.Second
)

// ReplyTimeout returns how long one server may take to answer a request for a
// lease of ttl, which is 0 if the request sets no lease.
func ReplyTimeout(ttl time.Duration) time.Duration {
	return min(max(ttl, minReplyTimeout), MaxReplyTimeout)
}

// replyTimeout is ReplyTimeout plus time for the WAIT of the request's own batch
// and of the one before.
func (s *Single) replyTimeout(ttl time.Duration) time.Duration {
	return ReplyTimeout(ttl) + 2*s.replicaTimeout
}

// Conn returns the connection that the backend sends its requests over.
func (s *Single) Conn() transport.Conn { return s.conn }

// Cleaner returns the backend's cleaner.
func (s *Single) Cleaner() *cleanup.Cleaner { return s.cleaner }
