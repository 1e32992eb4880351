package transport

import (
	"fmt"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/own"
)

// pooled is a client with a connection pool for one server.
type pooled interface {
	PoolStats() *redis.PoolStats
	Options() *redis.Options
}

// shortageOf describes the client's pool if all its connections are in use. It
// ignores the separate pool for pipelines that go-redis has had since 9.23.
func shortageOf(client any) string {
	c, ok := client.(pooled)
	if !ok {
		return ""
	}
	stats, size := c.PoolStats(), c.Options().PoolSize
	if used := int(stats.TotalConns) - int(stats.IdleConns); used < size {
		return ""
	}
	return fmt.Sprintf("all %d connections of the client are in use", size)
}

// attemptsToRedial returns the number of attempts needed to reach a new
// connection. go-redis closes a connection after READONLY, but all the others in
// the pool may lead to the same demoted primary.
func attemptsToRedial(client any) int {
	c, ok := client.(interface{ PoolStats() *redis.PoolStats })
	if !ok {
		return 3 // the default MaxRetries of go-redis
	}
	stats := c.PoolStats()
	open := int(stats.TotalConns)
	if stats.PipelineStats != nil {
		open += int(stats.PipelineStats.TotalConns)
	}
	return open + 1
}

// A closedError is the error of a connection that the other side has closed.
type closedError struct {
	error
	idle int // connections left in the pool, which may be closed too
}

func (e *closedError) Unwrap() error { return e.error }

// ClosedIn records in err how many idle connections client has, if err is a
// hang-up. It returns any other error unchanged.
func ClosedIn(client any, err error) error {
	if !isHangUp(err) || !MaybeExecuted(err) { // only a new connection fails before the write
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

// A StalePool tells old connections from an outage, for one series of attempts.
// A gateway forgets connections that stay idle, and closes each at its next
// bytes. Only a new connection then shows whether Redis is reachable. The zero
// value is ready to use.
type StalePool struct {
	size   int // idle connections at the first hang-up
	closed int
}

// Explains reports whether err may be due to an old connection. The attempt
// should then be repeated at once, and not be counted. Other callers may keep
// refilling the pool, so it allows only one repeat for each connection that was
// idle at the first hang-up.
func (p *StalePool) Explains(err error) bool {
	idle := idleAfter(err)
	if p.closed == 0 {
		p.size = idle
	}
	if idle == 0 || p.closed == p.size {
		return false
	}
	p.closed++
	return true
}
