// Package diagnose finds settings and usage that put locks at risk.
package diagnose

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// replyTimeout limits each attempt of a request.
const replyTimeout = 2 * time.Second

// A Server is one of a Locker's clients.
type Server struct {
	Addr   string // may be empty
	Client transport.Client
	Conn   transport.Conn
}

// A Log receives warnings. It must not block.
type Log interface {
	Silent() bool
	Warn(message string, args ...any)
}

// A Deployment describes where a Locker keeps its locks.
type Deployment struct {
	Servers        []Server
	Cluster        transport.Topology // set if the only client uses a cluster
	Config         *protocol.Config
	Quorum         bool
	NodeTimeout    time.Duration // of a quorum; zero for the default, which allows for latency
	Replicas       int           // how many must acknowledge
	ReplicaTimeout time.Duration

	lookup sync.Once // see ExplainLoss
}

// A primary is a server that can hold locks.
type primary struct {
	Server                  // routes requests that have a key
	direct transport.Client // for those that have none
	keys   protocol.Keys    // of a scratch name that the server owns
}

// primaries returns the servers that can hold the Locker's keys.
func (d *Deployment) primaries(ctx context.Context) ([]primary, error) {
	if d.Cluster != nil {
		return d.clusterPrimaries(ctx)
	}
	var all []primary
	for i, s := range d.Servers {
		if s.Addr == failoverAddr {
			s.Addr = ""
		}
		if d.Quorum {
			s.Addr = cmp.Or(s.Addr, fmt.Sprint("server ", i+1))
		}
		keys, err := d.scratchKeys(rand.Text())
		if err != nil {
			return nil, err
		}
		all = append(all, primary{s, s.Client, keys})
	}
	return all, nil
}

// maxScratchNames is enough to hit a primary that has one of the 16,384 slots.
const maxScratchNames = 1 << 18

// clusterPrimaries tries scratch names until it has one for each primary. A
// primary without slots, which go-redis lists since 9.24, makes it try them all.
func (d *Deployment) clusterPrimaries(ctx context.Context) ([]primary, error) {
	s := d.Servers[0]
	// go-redis asks a random node, which may be a frozen replica, and tries
	// another only after its read timeout.
	limit := replyTimeout
	if o := d.clusterOptions(); o != nil {
		limit += max(o.ReadTimeout, 0)
	}
	nodes, err := transport.Read(ctx, s.Conn, limit, s.Conn.Primaries)
	if err != nil {
		return nil, fmt.Errorf("reading the cluster's slots: %w", err)
	}
	var all []primary
	id := rand.Text()
	for i := 0; i < maxScratchNames && len(all) < len(nodes); i++ {
		if ctx.Err() != nil {
			return nil, failure.ContextError(ctx)
		}
		name := id + strconv.Itoa(i)
		node, err := d.Cluster.MasterForKey(ctx, d.Config.Prefix+scratchName+name)
		if err != nil {
			return nil, err
		}
		s.Addr = node.Options().Addr
		if slices.ContainsFunc(all, func(p primary) bool { return p.Addr == s.Addr }) {
			continue
		}
		keys, err := d.scratchKeys(name)
		if err != nil {
			return nil, err
		}
		all = append(all, primary{s, node, keys})
		if hashTag.MatchString(d.Config.Prefix) {
			break // every name is in one slot
		}
	}
	slices.SortFunc(all, func(a, b primary) int { return cmp.Compare(a.Addr, b.Addr) })
	return all, nil
}

// scratchName begins the names that Check uses.
const scratchName = "redislock-check:"

func (d *Deployment) scratchKeys(id string) (protocol.Keys, error) {
	return protocol.Naming{Prefix: d.Config.Prefix, Clustered: d.Cluster != nil}.KeysFor(scratchName + id)
}

// do runs a command that is safe to repeat.
func (p *primary) do(ctx context.Context, on transport.Processor, args ...any) (any, error) {
	return transport.Read(ctx, p.Conn, replyTimeout, func(ctx context.Context) (any, error) {
		cmd, err := transport.Command(ctx, on, func() *transport.NoRetryCmd {
			return transport.NewNoRetryCmd(ctx, slices.Clone(args)...)
		})
		return cmd.Val(), err
	})
}
