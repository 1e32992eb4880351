package fakeredis

import (
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/transport"
)

// Network connects clients to the server and injects faults per script.
type Network struct {
	*memnet.Network

	mu     sync.Mutex
	faults []*fault
}

// A fault applies once, to the next request for op.
type fault struct {
	op   string
	fate memnet.Fate
}

func newNetwork(m *miniredis.Miniredis) *Network {
	server := sync.OnceValue(m.Server) // m.Server would race with Close
	n := &Network{Network: memnet.New(func(c net.Conn) { server().ServeConn(c) })}
	n.SetFate(n.fateOf)
	return n
}

// Fail injects a fault into the given number of upcoming requests for op.
func (n *Network) Fail(op string, kind memnet.Kind, times int) {
	for range times {
		n.add(&fault{op: op, fate: memnet.Fate{Kind: kind}})
	}
}

// Delay holds the next request for op until arrive is called.
func (n *Network) Delay(op string) (arrive func()) { return n.delay(op, memnet.LateRequest) }

// DelayReply is like Delay but holds the reply.
func (n *Network) DelayReply(op string) (arrive func()) { return n.delay(op, memnet.LateReply) }

func (n *Network) delay(op string, kind memnet.Kind) (arrive func()) {
	until := make(chan struct{})
	n.add(&fault{op: op, fate: memnet.Fate{Kind: kind, Until: until}})
	return sync.OnceFunc(func() { close(until) })
}

func (n *Network) add(f *fault) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = append(n.faults, f)
}

func (n *Network) fateOf(request []byte) memnet.Fate {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.faults) == 0 {
		return memnet.Fate{}
	}
	ops := scriptsIn(string(request))
	for i, f := range n.faults {
		if slices.Contains(ops, f.op) {
			n.faults = slices.Delete(n.faults, i, i+1)
			return f.fate
		}
	}
	return memnet.Fate{}
}

// Shorten selects for a fault only those requests for "extend" that cut a lease.
const Shorten = "shorten"

// scriptsIn returns the names of the scripts that a request runs, and Shorten if
// that applies.
func scriptsIn(request string) (names []string) {
	if strings.Contains(request, "\r\nshorten\r\n") {
		names = append(names, Shorten)
	}
	for _, s := range Scripts {
		if strings.Contains(request, s.Digest()) || strings.Contains(request, s.Source()) {
			names = append(names, s.Name)
		}
	}
	return names
}

// Stall holds all traffic, including that of new connections, until Unstall.
func (n *Network) Stall() { n.Hold(true, memnet.ToServer, memnet.ToClient) }

// Unstall delivers the traffic that Stall held.
func (n *Network) Unstall() { n.Hold(false, memnet.ToServer, memnet.ToClient) }

// Down closes all connections and refuses new ones until Up.
func (n *Network) Down() { n.Refuse(true); n.Cut() }

// Up accepts connections again after Down.
func (n *Network) Up() { n.Refuse(false) }

// WriteBufferSize is large enough to send a batch in a single write.
const WriteBufferSize = 64 << 10

// ClearFaults discards the faults that have not happened yet.
func (n *Network) ClearFaults() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.faults = nil
}

// RTT is the round-trip time that AddLatency sets.
const RTT = 10 * time.Millisecond

// WarmUpWithLatency calls AddLatency and opens connections in advance. It fills
// both pools, since go-redis 9.23 has a separate one for pipelines.
func (r *Redis) WarmUpWithLatency() {
	r.AddLatency() // makes the requests overlap
	Concurrently(3*transport.BurstTrips, func(int) {
		r.Client.Get(r.T.Context(), "x")
		_, _ = r.Client.Pipelined(r.T.Context(), func(p redis.Pipeliner) error {
			p.Get(r.T.Context(), "x")
			return p.Get(r.T.Context(), "x").Err()
		})
	})
}

// AddLatency makes each round trip take RTT.
func (r *Redis) AddLatency() { r.SetRTT(RTT) }

// SetRTT sets the time of a round trip.
func (r *Redis) SetRTT(d time.Duration) {
	r.Net.SetLatency(func() time.Duration { return d / 2 })
}

// ConnectOver returns a client with a network of its own, as for a host at a distance.
func (r *Redis) ConnectOver(rtt time.Duration) (*Network, *redis.Client) {
	n := newNetwork(r.Miniredis)
	r.T.Cleanup(n.Close)
	n.SetLatency(func() time.Duration { return rtt / 2 })
	return n, r.Connect(func(o *redis.Options) { o.Dialer = n.Dial })
}
