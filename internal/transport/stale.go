package transport

import (
	"context"
	"io"
	"net"
	"reflect"
	"syscall"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/own"
)

// Redis closes its idle connections, or a gateway forgets them. go-redis notices
// that in advance only over plain TCP, and only if it was told. Otherwise a
// request is written to each of them in turn, and seems to lose its reply. Only a
// new connection shows whether Redis is reachable, so the request is repeated at
// once until it gets one.
//
// The sender does that for a [Request.Repeatable] request. The others have
// callers that must see each attempt, and that ask a [StalePool] themselves. No
// error goes to both, or their repeats would multiply.

// isHangUp reports whether err says that a connection has ended. ETIMEDOUT is
// how keep-alive ends one, and is not the error of a deadline.
func isHangUp(err error) bool {
	broken := own.As(err, new(*net.OpError)) && !isDialError(err)
	return own.Is(err, io.EOF) || broken && (!IsTimeout(err) || own.Is(err, syscall.ETIMEDOUT))
}

// A closedError is the error of a connection that may have been dead before the
// request was written.
type closedError struct {
	error
	idle int // connections left in the pool, which may be dead too
}

func (e *closedError) Unwrap() error { return e.error }

// ClosedIn records in err how many idle connections client has, if err is a
// hang-up of one that may be old. It returns any other error unchanged.
func ClosedIn(client any, err error) error {
	if !isHangUp(err) || IsRejected(err) || !MaybeExecuted(err) && !usesOldSparesFirst(client) {
		return err
	}
	idle := 1 // without statistics, one extra attempt makes four, as in go-redis
	if c, ok := client.(interface{ PoolStats() *redis.PoolStats }); ok {
		stats := c.PoolStats()
		if idle = int(stats.IdleConns); stats.PipelineStats != nil {
			idle += int(stats.PipelineStats.IdleConns)
		}
	}
	return &closedError{err, idle}
}

// usesOldSparesFirst reports whether client tries all the connections that
// MinIdleConns has dialed in advance before it tries a new one.
//
// A proxy without a backend accepts a connection and hangs up in its handshake.
// A closed spare connection fails in the same way. But without PoolFIFO its
// replacement is next in line, and an ordinary retry gets that.
func usesOldSparesFirst(client any) bool {
	d, _ := detect(reflect.ValueOf(client), 0)
	if c, ok := d.Cluster.(interface{ Options() *redis.ClusterOptions }); ok {
		return c.Options().PoolFIFO && c.Options().MinIdleConns > 0
	}
	return d.Options != nil && d.Options.PoolFIFO && d.Options.MinIdleConns > 0
}

// notStale undoes ClosedIn.
func notStale(err error) error {
	var closed *closedError
	if own.As(err, &closed) {
		return closed.error
	}
	return err
}

// MaybeStale reports whether err may come from a connection that was already dead.
func MaybeStale(err error) bool { return own.As(err, new(*closedError)) }

// idleAfter returns the greatest count that ClosedIn has recorded in err, or 0.
func idleAfter(err error) (idle int) {
	var multi multiError
	var closed *closedError
	if own.As(err, &multi) {
		for _, part := range multi.Parts() {
			idle = max(idle, idleAfter(part))
		}
	} else if own.As(err, &closed) {
		idle = closed.idle
	}
	return idle
}

// A StalePool tells dead connections from an outage, for one series of attempts.
// The zero value is ready to use.
type StalePool struct {
	allowed  int // repeats
	closed   int // repeats so far
	redialed bool
}

// Explains reports whether the attempt that failed with err should be repeated at
// once, and not be counted, because more dead connections may follow. Other
// callers may keep refilling the pool, so it allows only one repeat for each idle
// connection.
//
// The error of a quorum names only the first nodes to fail. With pools of 15 and
// 30, the larger one may first be named after 15 repeats, when it has 15 left. So
// a quorum gets twice the repeats.
func (p *StalePool) Explains(err error) bool {
	idle := idleAfter(err)
	if own.As(err, new(multiError)) {
		idle *= 2
	}
	p.allowed = max(p.allowed, idle)
	if idle == 0 || p.closed == p.allowed {
		return false
	}
	p.closed++
	return true
}

// repeats is like Explains, but also allows the attempt after the last idle
// connection. The callers of Explains have retries of their own for that.
func (p *StalePool) repeats(err error) bool {
	if p.redialed || !MaybeStale(err) {
		return false
	}
	p.redialed = !p.Explains(err)
	return true
}

// Command runs a plain command that is safe to repeat, past any dead connections.
// newCmd must return a new command each time, since hooks may change it.
func Command[C redis.Cmder](ctx context.Context, on Processor, newCmd func() C) (C, error) {
	var pool StalePool
	for {
		cmd := newCmd()
		err := explainDial(on.Process(ctx, cmd))
		if cmd, ok := any(cmd).(*NoRetryCmd); ok {
			err = cmd.markUnsent(err)
		}
		if !pool.repeats(ClosedIn(on, err)) {
			return cmd, err
		}
	}
}
