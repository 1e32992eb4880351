package transport

import (
	"fmt"
	"reflect"

	"github.com/redis/go-redis/v9"
)

const (
	// assumedPoolSize stands in for a size that a wrapper hides. It is the default
	// of go-redis on two processors.
	assumedPoolSize = 20
	// pipelinePoolSize is the default size of the separate pool for pipelines that
	// go-redis has had since 9.23.
	pipelinePoolSize = 10
)

// pooled is a client with a connection pool for one server.
type pooled interface {
	PoolStats() *redis.PoolStats
	Options() *redis.Options
}

// poolSizeOf returns how many connections a client for one server can use at once.
// Beyond MaxActiveConns, go-redis fails a request instead of queueing it.
func poolSizeOf(client any) int {
	d, _ := detect(reflect.ValueOf(client), 0)
	switch {
	case d.Options == nil:
		return assumedPoolSize
	case d.Options.MaxActiveConns > 0:
		return min(d.Options.PoolSize, d.Options.MaxActiveConns)
	}
	return d.Options.PoolSize
}

// shortageOf describes the client's pool if all its connections are in use. It
// ignores the pool for pipelines.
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
