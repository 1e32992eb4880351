package redlock

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/transport"
)

// IdentifyLimit is how long [New] waits for the servers' run IDs.
const IdentifyLimit = time.Second

// runIDs records which node each server belongs to. A server that was listed
// twice would have two votes.
type runIDs struct{ nodes sync.Map }

// register returns an error if id belongs to a node other than n.
func (r *runIDs) register(id string, n *node) error {
	if first, _ := r.nodes.LoadOrStore(id, n); id != "" && first != n {
		return &sameServerError{first.(*node)}
	}
	return nil
}

// A sameServerError reports that two nodes are one server. It is a redis.Error
// so that it is not classified as transient.
type sameServerError struct{ first *node }

func (e *sameServerError) Error() string {
	return fmt.Sprintf("same server as %s, by its run id", e.first)
}

func (e *sameServerError) RedisError() {}

// identify asks all nodes for their run IDs. A node that refuses, or does not
// answer in time, is asked again before its first request. A silent one is not
// suspect, since a distant one can take longer than that to connect.
func (q *Quorum) identify() error {
	ctx, cancel := context.WithTimeout(context.Background(), IdentifyLimit)
	defer cancel()
	results := make(chan outcome, len(q.nodes))
	for _, n := range q.nodes {
		n.identify(ctx, IdentifyLimit, func(err error) {
			n.health.record(err)
			results <- outcome{node: n, err: err}
		})
	}
	refusals := 0
	for range q.nodes {
		select {
		case o := <-results:
			// A refused certificate may show as a mere reset, so failing for it
			// would make a program start only some of the time.
			if isRefusal(o.err) && !failure.IsCertificateRefused(o.err) {
				refusals++
			}
			if refusals > q.minority() || own.As(o.err, new(*sameServerError)) {
				return fmt.Errorf("%s: %w", o.node, o.err)
			}
		case <-ctx.Done():
		}
	}
	for _, n := range q.nodes {
		n.warnOfRefusal(n.health.lastError())
	}
	return nil
}

// isRefusal reports whether a node could not be identified for a reason that a
// prompt retry does not cure, such as a wrong password.
func isRefusal(err error) bool { return err != nil && !failure.IsTransient(err) }

// warnOfRefusal logs the first refusal of n. The majority hides it from the
// callers, and a short job ends before the node is reported as failing.
func (n *node) warnOfRefusal(err error) {
	if isRefusal(err) && !n.refused.Swap(true) {
		n.quorum.log.Warn("redislock: a server of the quorum cannot be used; going on without it", "addr", cmp.Or(n.Addr, n.String()), "error", err)
	}
}

// identify checks in the background that no other node has n's run ID, and
// passes the result to done.
func (n *node) identify(ctx context.Context, limit time.Duration, done func(error)) {
	go failure.Recover(func() {
		id, err := n.runID(transport.ClientContext(ctx, limit))
		if err == nil {
			err = n.quorum.runIDs.register(id, n)
		}
		if err == nil {
			n.identified.Store(true)
		}
		done(err)
	}, func(err *failure.PanicError) {
		err.Log(n.quorum.log)
		done(err)
	})
}

// runID returns the server's run ID. A server that does not implement INFO has
// none and is trusted, but one that forbids the command is an error.
func (n *node) runID(ctx context.Context) (string, error) {
	cmd, err := transport.Command(ctx, n.Client, func() *transport.NoRetryCmd {
		return transport.NewNoRetryCmd(ctx, "info", "server")
	})
	var reply redis.Error
	switch {
	case err == nil:
		text, _ := cmd.Text()
		return parseRunID(text), nil
	case own.As(err, &reply) && !failure.IsOutage(err) && !failure.HasState(reply, "NOPERM"):
		return "", nil
	}
	return "", fmt.Errorf("INFO: %w", err)
}

// parseRunID returns the run ID in a reply to INFO, or "".
func parseRunID(info string) string {
	for line := range strings.Lines(info) {
		if id, found := strings.CutPrefix(line, "run_id:"); found {
			return strings.TrimSpace(id)
		}
	}
	return ""
}
