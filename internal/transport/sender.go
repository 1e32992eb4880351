package transport

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/retry"
)

// A sender turns batches of calls into go-redis commands and finishes the calls
// with the replies.
type sender struct {
	client      Client
	poolSize    int // of the client for this server
	log         Log
	served      *atomic.Bool // a request of the engine has succeeded
	mayRedirect bool         // the client may resend a command to another server
	background  bool         // see Request.Background
	replicas    *replication // nil unless batches wait for replicas

	// emptied is when a request last went through the whole pool in vain, if none
	// has succeeded since.
	emptied *atomic.Pointer[time.Time]

	cluster *cluster // nil outside a cluster
	addr    string   // of the cluster node; empty if unknown
}

// send finishes every call of batch, even if the client panics. This is the one
// place where a script meets the client's hooks, so callers need no recovery of
// their own.
func (s *sender) send(batch []*Call) {
	failure.Recover(func() { s.exchange(batch) }, func(err *failure.PanicError) {
		err.Log(s.log)
		for _, c := range batch {
			if c != nil { // exchange removes abandoned calls
				c.Finish("", err)
			}
		}
	})
}

// exchange finishes every call of batch. It resends a request after one of three
// replies, all of which mean that the request was not executed:
//
//   - NOSCRIPT, after a restart, a failover or SCRIPT FLUSH. Sending the source
//     also caches the script again.
//   - READONLY, until a new connection has given the same reply. On a cluster,
//     such a refusal is resent once, after a reload of the topology.
//   - TRYAGAIN, for as long as [Request.Fallback] can drop keys.
//
// It also resends a [Request.Repeatable] request that met a dead connection.
func (s *sender) exchange(batch []*Call) {
	var pool retry.DeadConns
	withSource, reloaded := false, false
	lastAttempt := 0 // for READONLY; set at the first such reply
	for attempt := 0; ; attempt++ {
		if batch = slices.DeleteFunc(batch, (*Call).dropIfAbandoned); len(batch) == 0 {
			return
		}
		cmds := s.roundTrip(batch, withSource)
		var again []*Call
		reload := false
		sentSource, repeat := withSource, s.repeats(&pool, cmds)
		for i, c := range batch {
			reply, err := cmds[i].reply, cmds[i].err
			demoted := s.cluster == nil && failure.HasState(err, "READONLY")
			if demoted && lastAttempt == 0 {
				lastAttempt = attempt + attemptsToRedial(s.client)
			}
			switch {
			case !sentSource && failure.HasState(err, "NOSCRIPT"):
				again, withSource = append(again, c), true
				lastAttempt = 0 // this attempt closed no connection
			case demoted && attempt < lastAttempt:
				again = append(again, c)
			case s.cluster != nil && !reloaded && failure.IsFromReplica(err):
				again, reload = append(again, c), true
			case failure.HasState(err, "TRYAGAIN") && c.fallBack():
				again = append(again, c)
			case !c.Request.Repeatable || !failure.IsHangUp(err):
				c.Finish(reply, c.Request.Script.nameCommand(err))
			case repeat:
				if failure.MaybeExecuted(err) {
					c.Request.progress.repeated.Store(true)
				}
				again = append(again, c)
			default:
				c.Finish(reply, failure.UnmarkDeadConn(err))
			}
		}
		// A client that reads from replicas gets no redirect from a demoted
		// primary, and its own reload comes too late for any retry.
		if reload {
			s.cluster.reload()
			reloaded = true
		}
		batch = again
	}
}

// repeats reports whether to resend the commands that met a dead connection.
//
// Suppose that a proxy hangs up on every request, and MinIdleConns refills the
// pool. Once a request has been through that pool, all its connections are new.
// So the retries that follow need not go through it again.
func (s *sender) repeats(pool *retry.DeadConns, cmds []NoRetryCmd) bool {
	err, emptied := deadConnError(cmds), s.emptied.Load()
	switch {
	case err == nil:
		if emptied != nil && cmds[0].err == nil {
			s.emptied.Store(nil)
		}
	case emptied != nil && time.Since(*emptied) < retry.MaxBackoff:
	case pool.Repeats(err):
		return true
	default:
		now := time.Now()
		s.emptied.Store(&now)
	}
	return false
}

// deadConnError returns an error of cmds that satisfies
// [failure.MaybeDeadConn], or nil. That error applies to the whole batch, since
// the last commands of a large one fail before they are written.
func deadConnError(cmds []NoRetryCmd) error {
	for i := range cmds {
		if failure.MaybeDeadConn(cmds[i].err) {
			return cmds[i].err
		}
	}
	return nil
}

// roundTrip sends batch once and returns a command with the result of each call.
func (s *sender) roundTrip(batch []*Call, withSource bool) []NoRetryCmd {
	contextFor := batchContext
	if s.background {
		contextFor = backgroundContext
	}
	ctx, cancel := contextFor(batch)
	defer cancel()
	cmds := s.commands(batch, withSource)
	switch {
	case s.cluster != nil:
		defer s.cluster.monitor(s.addr, batch).stop()
		process(ctx, s.client, cmds, nil)
		if s.replicas != nil {
			s.replicas.confirmOnPrimaries(ctx, s.cluster, batch, cmds)
		}
		s.cluster.observe(batch, cmds)
	case s.replicas != nil:
		s.replicas.processOnServer(ctx, s.client, batch, cmds)
	default:
		process(ctx, s.client, cmds, nil)
	}
	for i := range cmds {
		cmds[i].err = s.explain(batch[i], cmds[i].err)
	}
	s.nameMissingPassword(ctx, cmds)
	return cmds
}

// explain adds what the sender knows to the error of c.
func (s *sender) explain(c *Call, err error) error {
	switch {
	case err == nil:
		return nil
	case s.cluster == nil:
		return ClosedIn(s.client, err)
	case failure.IsRedirect(err):
		return failure.Redirected(err)
	case failure.IsHangUp(err) && !failure.MaybeExecuted(err): // never written, so not redirected
		if _, node := s.cluster.NodeFor(c.Request.Key()); node != nil {
			return ClosedIn(node, err)
		}
	}
	return ClosedIn(s.cluster.topology, err) // after a redirect, any node may be the one
}

func (s *sender) commands(batch []*Call, withSource bool) []NoRetryCmd {
	total := 0
	for _, c := range batch {
		total += c.current().numArgs()
	}
	cmds, args := allocCommands(len(batch), total)
	for i, c := range batch {
		n := c.current().numArgs()
		cmds[i].init(c.ctx, c.current(), args[:n:n], withSource)
		args = args[n:]
		if s.mayRedirect && (len(batch) > 1 || s.replicas != nil) {
			cmds[i].recordWrites(s.replicas != nil)
		}
	}
	return cmds
}

// allocCommands allocates n commands and their arguments. A lone command of
// ordinary size, which is the uncontended case, takes a single allocation.
func allocCommands(n, args int) ([]NoRetryCmd, []any) {
	const inline = 13 // enough for a release with a handoff
	if n > 1 || args > inline {
		return make([]NoRetryCmd, n), make([]any, args)
	}
	one := new(struct {
		cmd  [1]NoRetryCmd
		args [inline]any
	})
	return one.cmd[:], one.args[:args]
}

// process runs cmds, followed by last unless it is nil, and stores their
// results. A lone command is not pipelined, so the client's pool and hooks treat
// it like any other.
func process(ctx context.Context, client Client, cmds []NoRetryCmd, last redis.Cmder) {
	if len(cmds) == 1 && last == nil {
		cmds[0].storeResult(client.Process(ctx, &cmds[0]))
		return
	}
	pipe := client.Pipeline()
	for i := range cmds {
		_ = pipe.Process(ctx, &cmds[i]) // only queues
	}
	if last != nil {
		_ = pipe.Process(ctx, last)
	}
	_, err := pipe.Exec(ctx)
	for i := range cmds {
		cmds[i].keepReply()
		cmds[i].storeResult(err)
	}
}
