package transport

import (
	"context"
	"errors"
	"maps"
	"runtime"
	"sync"
	"time"
	"weak"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/failure"
)

// Left alone, go-redis takes up to a minute to notice that a cluster has
// replaced a dead primary. This file makes it reload the topology as soon as a
// node fails or stalls.

const (
	// stallTime is how long a round trip may take before its node becomes a
	// suspect. Round trips to a suspect are checked every stallInterval.
	stallTime     = time.Second
	stallInterval = 250 * time.Millisecond
	// suspectTime is how long a node stays a suspect after its last failure.
	suspectTime = 5 * time.Second
	// maxReloads limits concurrent reloads. One that picks a silent node which
	// is not a suspect blocks until the client's read timeout.
	maxReloads = 10
	// reloadInterval is the least time between the starts of two reloads.
	reloadInterval = stallInterval / 2
	// reloadWait is how long a failed attempt waits for a reload. The attempts of
	// a call for a dead shard must still be over in about a second.
	reloadWait = 250 * time.Millisecond
)

// observe refreshes the topology if a round trip ended in an outage. Only a
// successful command proves that the client has a topology.
func (c *cluster) observe(batch []*Call, cmds []NoRetryCmd) {
	for i, call := range batch {
		switch err := cmds[i].err; {
		case err == nil:
			c.loaded.Store(true)
			continue
		case !failure.IsOutage(err): // may be the reply to CLUSTER SLOTS
			continue
		case failure.HasState(err, failure.SlotNotServed): // ReloadState cannot be awaited
			c.startReload()
		case failure.IsServerReply(err) || call.Finished(): // the key's node is not at fault
			c.RefreshTopology("")
		default:
			c.RefreshTopology(call.Request.Key())
		}
		return
	}
}

func (c *cluster) RefreshTopology(key string) {
	if key != "" {
		c.suspect(c.NodeFor(key))
	}
	if c.hasSuspects() {
		c.startReload()
		return
	}
	failure.Recover(func() { c.topology.ReloadState(context.Background()) }, c.logPanic)
}

// suspect marks a node from NodeFor as unresponsive, so that reloads skip it.
func (c *cluster) suspect(addr string, on Subscriber) {
	node, ok := on.(*redis.Client)
	if !ok {
		return
	}
	installSkipHook(node)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.suspects[addr] = time.Now()
}

func (c *cluster) isSuspect(addr string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	failed, ok := c.suspects[addr]
	return ok && time.Since(failed) < suspectTime
}

func (c *cluster) hasSuspects() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.suspects, func(_ string, failed time.Time) bool { return time.Since(failed) >= suspectTime })
	return len(c.suspects) > 0
}

// startReload runs reload in the background, subject to a rate limit.
func (c *cluster) startReload() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.reloads == maxReloads || time.Since(c.lastReload) < reloadInterval || time.Now().Before(c.freshUntil) {
		return
	}
	c.reloads++
	c.lastReload = time.Now()
	go func() {
		defer c.endReload()
		failure.Recover(c.reload, c.logPanic)
	}()
}

// endReload wakes the callers that wait for a reload. The topology then counts as
// fresh for a moment, so that their retries do not load it again.
func (c *cluster) endReload() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reloads--
	if c.reloaded != nil {
		close(c.reloaded)
		c.reloaded = nil
		c.freshUntil = time.Now().Add(reloadInterval)
	}
}

func (c *cluster) isFresh() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Now().Before(c.freshUntil)
}

// awaitReload waits briefly for a running reload, or until ctx ends.
//
// A quiet process learns of a failover when the old primary turns it away. The
// reload then needs a new connection, which takes longer than all the retries.
func (c *cluster) awaitReload(ctx context.Context) {
	c.mu.Lock()
	if c.reloads > 0 && c.reloaded == nil {
		c.reloaded = make(chan struct{})
	}
	reloaded := c.reloaded
	c.mu.Unlock()
	if reloaded == nil {
		return
	}
	select {
	case <-reloaded:
	case <-time.After(reloadWait):
	case <-ctx.Done():
	}
}

// reload loads the topology from a node that is not a suspect. ReloadState
// cannot do that, because it ignores its context.
func (c *cluster) reload() {
	if _, err := c.Primaries(context.Background()); err == nil {
		c.loaded.Store(true)
	}
}

// A skipHook makes this package's topology reloads pass over a suspect node. It
// has no effect on any other command.
//
// go-redis loads the topology from a random node, and since 9.24 concurrent
// reloads share one load. A load that picks the silent node cannot be canceled,
// and would hide the failover until the read timeout.
type skipHook struct{ addr string }

type skipKey struct{}

var errSkipped = errors.New("redislock: not loading the topology from an unresponsive node")

// skippingSuspects returns a context that activates the skipHooks.
func (c *cluster) skippingSuspects(ctx context.Context) context.Context {
	return context.WithValue(ctx, skipKey{}, c)
}

// hookedNodes is the set of node clients that have a skipHook. Hooks cannot be
// removed, so all engines share one for each node.
var hookedNodes sync.Map // keyed by weak.Pointer[redis.Client]

func installSkipHook(node *redis.Client) {
	key := weak.Make(node)
	once, _ := hookedNodes.LoadOrStore(key, new(sync.Once))
	once.(*sync.Once).Do(func() {
		node.AddHook(skipHook{node.Options().Addr})
		runtime.AddCleanup(node, hookedNodes.Delete, any(key))
	})
}

func (h skipHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if c, ok := ctx.Value(skipKey{}).(*cluster); ok && c.isSuspect(h.addr) {
			return errSkipped
		}
		return next(ctx, cmd)
	}
}

func (skipHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (skipHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// A stallMonitor watches one round trip. A connection to a frozen or vanished
// machine reports no error until the read timeout, which can be long after the
// failover. The monitor fails each call whose slot has a new primary, so that
// it can be retried there. If the old primary wakes up, the original request
// may still follow a redirect and be executed.
//
// A round trip that began before the topology was loaded has no known node, so
// any primary counts as new.
type stallMonitor struct {
	cluster *cluster
	addr    string // the node in use; empty if unknown

	mu    sync.Mutex
	batch []*Call // nil once stopped
	timer *time.Timer
}

func (c *cluster) monitor(addr string, batch []*Call) *stallMonitor {
	delay := stallTime
	if c.isSuspect(addr) {
		delay = stallInterval
	}
	m := &stallMonitor{cluster: c, addr: addr, batch: batch}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.timer = time.AfterFunc(delay, m.check)
	return m
}

func (m *stallMonitor) stop() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.batch = nil
	m.timer.Stop()
}

func (m *stallMonitor) check() {
	m.mu.Lock()
	defer m.mu.Unlock()
	stalled := false
	for _, call := range m.batch {
		addr, on := m.cluster.NodeFor(call.Request.Key())
		if on != nil && addr != m.addr {
			call.Finish("", failure.ErrReplaced)
			continue
		}
		m.cluster.suspect(addr, on)
		stalled = true
	}
	if stalled {
		m.cluster.startReload()
		m.timer.Reset(stallInterval)
	}
}
