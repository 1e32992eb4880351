// Package transport sends scripts to Redis. It batches concurrent requests,
// keeps go-redis from retrying them, follows cluster failovers and waits for
// replicas. It does not know what the scripts do.
//
// A [Request] is a script with its arguments, and a [Call] is one attempt at it.
// A [Conn] starts the call on an [Engine] and bounds the wait for the reply. The
// engine picks a pipeline, which batches calls, and the pipeline's sender passes
// each to go-redis as a [NoRetryCmd]. After an error, package failure reports
// whether to retry, and whether the script may have run.
//
// A panic in a hook of the client becomes the error of its calls.
package transport

import (
	"context"
	"time"

	"github.com/redis/go-redis/v9"
)

// An Engine routes requests to the servers behind one client.
type Engine interface {
	// Start sends a request without blocking. If ctx ends, a request that is
	// still queued is dropped, and one that was written runs to completion.
	Start(ctx context.Context, r Request) *Call
	// Do is like Start, but returns only when the call is done, which may be
	// long after ctx has ended.
	Do(ctx context.Context, r Request) *Call
	// Coalesce announces that n requests are about to be made concurrently, so
	// that they can share a round trip.
	Coalesce(n int)
	// NodeFor returns the server that owns key and a way to subscribe there.
	// The Subscriber is nil if the server is unknown. NodeFor does not block.
	NodeFor(key string) (addr string, on Subscriber)
	// RefreshTopology looks for a failover in the background after a request
	// for key has timed out. The key is empty if the request had none.
	RefreshTopology(key string)
	// PoolShortage describes the connection pool of the server that owns key if
	// it is exhausted, and returns "" otherwise.
	PoolShortage(key string) string
	// Primaries returns the servers that share the keyspace: at least one, or an
	// error. It may block past the end of ctx.
	Primaries(ctx context.Context) ([]Processor, error)
}

// Client is the part of a go-redis client that this package uses.
type Client interface {
	Processor
	Pipeline() redis.Pipeliner
	Subscriber
}

// A Processor runs commands.
type Processor interface {
	Process(ctx context.Context, cmd redis.Cmder) error
}

// A Subscriber opens subscriptions.
type Subscriber interface {
	Subscribe(ctx context.Context, channels ...string) *redis.PubSub
}

// Topology holds the methods that distinguish a Redis Cluster client.
type Topology interface {
	ForEachMaster(ctx context.Context, fn func(ctx context.Context, master *redis.Client) error) error
	MasterForKey(ctx context.Context, key string) (*redis.Client, error)
	ReloadState(ctx context.Context)
}

// A Log receives errors that need attention. It must not block.
type Log interface {
	Error(message string, args ...any)
}

// Config describes the deployment behind a client.
type Config struct {
	Cluster        Topology      // nil unless the client is known to use a cluster
	Single         bool          // the client is known to use one server
	Replicas       int           // replicas to wait for; see Request.Acknowledged
	ReplicaTimeout time.Duration // how long to wait for them
	Log            Log
}

// NewEngine returns the engine that suits config.
func NewEngine(client Client, config Config) Engine {
	replicas := newReplication(config)
	if config.Cluster != nil {
		return newCluster(client, config.Cluster, replicas, config.Log)
	}
	return newServer(client, config, replicas)
}
