package transport

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/failure"
)

// A cluster is the Engine for a Redis Cluster. The client routes commands and
// follows redirects. The engine adds a pipeline for each node, so that a slow
// node delays no other, and prompt recovery from a failover (see failover.go).
type cluster struct {
	client    Client   // may be a wrapper
	topology  Topology // the client, or the one that it wraps
	log       Log
	replicas  *replication // nil unless requests wait for replicas
	coalescer coalescer
	loaded    atomic.Bool // the client has a topology, so lookups do not block

	mu         sync.Mutex
	pipelines  map[route]*pipeline
	suspects   map[string]time.Time // when each node last failed to reply
	reloads    int                  // running in the background
	lastReload time.Time
	reloaded   chan struct{} // closed when a reload ends; nil unless one is awaited
	freshUntil time.Time     // see endReload
}

// A route identifies the requests that share a pipeline.
type route struct {
	addr string // of the primary; empty if unknown
	lane lane
}

func newCluster(client Client, topology Topology, replicas *replication, log Log) *cluster {
	return &cluster{
		client: client, topology: topology, replicas: replicas, log: log,
		pipelines: make(map[route]*pipeline), suspects: make(map[string]time.Time),
	}
}

func (c *cluster) Start(ctx context.Context, r Request) *Call {
	addr, node, err := c.lookUp(r.Key())
	// From go-redis 9.24, the lookup fails if the cluster has given up on the
	// primary. The client would reload three more times for each attempt, and
	// any of those may wait for a silent node.
	if err != nil && !r.Background && c.isFresh() {
		call := NewCall(ctx, r)
		call.Finish("", failure.NotSent(err))
		return call
	}
	return c.pipelineFor(route{addr, laneOf(&r, c.replicas)}, node).Start(ctx, r)
}

// Do always sends from another goroutine, so that a stallMonitor can unblock the
// caller.
func (c *cluster) Do(ctx context.Context, r Request) *Call {
	call := c.Start(ctx, r)
	<-call.Done()
	return call
}

func (c *cluster) Coalesce(n int) { c.coalescer.expect(n) }

func (c *cluster) pipelineFor(r route, node Subscriber) *pipeline {
	c.mu.Lock()
	defer c.mu.Unlock()
	p := c.pipelines[r]
	if p == nil {
		s := sender{
			client: c.client, poolSize: poolSizeOf(node), log: c.log, served: &c.loaded,
			mayRedirect: true, cluster: c, addr: r.addr,
		}
		p = r.lane.newPipeline(s, c.replicas, &c.coalescer)
		c.pipelines[r] = p
	}
	return p
}

// NodeFor returns the primary of the key's slot. Waiters must subscribe there,
// because PUBSUB NUMSUB counts only the subscribers of one node.
func (c *cluster) NodeFor(key string) (addr string, on Subscriber) {
	addr, on, _ = c.lookUp(key)
	return addr, on
}

// lookUp is like NodeFor, but also returns the client's error.
func (c *cluster) lookUp(key string) (addr string, on Subscriber, err error) {
	if !c.loaded.Load() {
		return "", nil, nil
	}
	// This runs in timers and under mutexes, where a panic must not escape.
	failure.Recover(func() {
		var primary *redis.Client
		if primary, err = c.topology.MasterForKey(context.Background(), key); err == nil {
			addr, on = primary.Options().Addr, primary
		}
	}, c.logPanic)
	return addr, on, err
}

func (c *cluster) PoolShortage(key string) string {
	_, primary := c.NodeFor(key)
	return shortageOf(primary)
}

// errNoPrimaries is the result of asking a node that was removed from its cluster.
// It counts as transient, since the next attempt may ask another node.
var errNoPrimaries = errors.New("the cluster has no primary with slots")

// Primaries reloads the topology and returns its primaries.
func (c *cluster) Primaries(ctx context.Context) (all []Processor, err error) {
	var mu sync.Mutex
	err = c.topology.ForEachMaster(c.skippingSuspects(ctx), func(_ context.Context, primary *redis.Client) error {
		mu.Lock()
		defer mu.Unlock()
		all = append(all, primary)
		return nil
	})
	if err == nil && len(all) == 0 {
		return nil, errNoPrimaries
	}
	return all, err
}

func (c *cluster) logPanic(err *failure.PanicError) { err.Log(c.log) }
