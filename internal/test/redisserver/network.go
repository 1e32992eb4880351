package redisserver

import (
	"context"
	"net"
	"slices"
	"sync"
	"testing"
	"time"
)

// A Network connects hosts that a partition can separate while all of them keep
// running. Unlike a [Relay], it carries any traffic, including replication,
// Sentinel's gossip and the cluster bus. It needs no privileges.
//
// Host N dials from 127.0.1.N. Its server announces 127.0.2.N, where a relay
// listens, which thus knows both ends of each connection. A connection from any
// other address, such as that of [Server.Do], reaches both sides.
//
// Its methods are safe for concurrent use.
type Network struct {
	ctx context.Context // ends after the test's servers have stopped
	wg  sync.WaitGroup

	mu     sync.Mutex
	hosts  []*Host
	cutOff []*Host
	healed chan struct{} // closed when the current partition ends
	delay  time.Duration
}

// NewNetwork returns a network without hosts. It skips the test on a system that
// has only one loopback address, such as macOS.
func NewNetwork(t testing.TB) *Network {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.2.1:0")
	if err != nil {
		t.Skipf("redisserver: partitions need several loopback addresses: %v", err)
	}
	_ = l.Close()
	ctx, cancel := context.WithCancel(context.Background())
	n := &Network{ctx: ctx}
	t.Cleanup(func() {
		cancel()
		n.wg.Wait()
	})
	return n
}

// Partition separates the given hosts from all others, and replaces any earlier
// partition. Connections between the sides go silent. The methods of [Sentinel]
// and [Cluster] ignore the servers that are cut off.
func (n *Network) Partition(cutOff ...*Host) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.healed != nil {
		close(n.healed)
	}
	n.cutOff, n.healed = slices.Clone(cutOff), make(chan struct{})
}

// Heal ends the partition. Older connections deliver what was sent meanwhile, as
// TCP would. Those that were opened across the partition are closed.
func (n *Network) Heal() { n.Partition() }

// SetRTT sets the time of a round trip between any two hosts.
func (n *Network) SetRTT(d time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.delay = d / 2
}

// route returns when data that is sent now between a and b is due. If they are
// separated, it also returns a channel to wait for. Either host may be nil.
func (n *Network) route(a, b *Host) (due time.Time, healed <-chan struct{}) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if a == nil || b == nil {
		return time.Time{}, nil
	}
	if slices.Contains(n.cutOff, a) != slices.Contains(n.cutOff, b) {
		healed = n.healed
	}
	return time.Now().Add(n.delay), healed
}

// expose relays a port of h's announced address to the same port of 127.0.0.1.
func (n *Network) expose(h *Host, port int) error {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: h.announced, Port: port})
	if err != nil {
		return err
	}
	context.AfterFunc(n.ctx, func() { _ = l.Close() })
	n.wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return // closed
			}
			n.wg.Go(func() { n.relay(conn, h, port) })
		}
	})
	return nil
}

// relay serves one connection until either end closes it.
func (n *Network) relay(client net.Conn, to *Host, port int) {
	defer client.Close()
	from := n.hostAt(client.RemoteAddr())
	if _, healed := n.route(from, to); healed != nil {
		packet{hold: healed}.wait(n.ctx.Done())
		return
	}
	server, err := net.Dial("tcp", loopback(port))
	if err != nil {
		return
	}
	defer server.Close()

	ctx, hangUp := context.WithCancel(n.ctx)
	defer hangUp()
	for _, ends := range [][2]net.Conn{{client, server}, {server, client}} {
		out := newOutbox()
		n.wg.Go(func() { n.receive(ends[0], from, to, out) })
		n.wg.Go(func() {
			defer hangUp()
			out.drain(ctx.Done(), new(gate), func(p packet) bool {
				_, err := ends[1].Write(p.data)
				return err == nil && !p.last
			})
		})
	}
	<-ctx.Done()
}

// receive queues what conn sends between a and b, including its end.
func (n *Network) receive(conn net.Conn, a, b *Host, out *outbox) {
	buf := make([]byte, 16<<10)
	for {
		size, err := conn.Read(buf)
		due, healed := n.route(a, b)
		out.push(packet{data: slices.Clone(buf[:size]), due: due, hold: healed, last: err != nil})
		if err != nil {
			return
		}
	}
}
