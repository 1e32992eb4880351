package memnet

import (
	"context"
	"net"
	"slices"
	"sync"
	"syscall"
	"time"
)

// Network connects clients with one server. It is safe for concurrent use.
type Network struct {
	serve func(net.Conn) // gives the server its end of a new connection

	mu      sync.Mutex
	conns   []*Conn // the clients' ends, oldest first
	closed  bool
	refuse  bool
	held    [2]chan struct{} // by Direction; non-nil while paused, closed on resume
	latency func() time.Duration
	fate    func(request []byte) Fate
}

// Direction is the direction of traffic on a connection.
type Direction int

// The directions.
const (
	ToServer Direction = iota
	ToClient
)

// New returns a network that calls serve with the server's end of each new
// connection. serve must not block.
func New(serve func(net.Conn)) *Network {
	return &Network{
		serve: serve, latency: func() time.Duration { return 0 }, fate: func([]byte) Fate { return Fate{} },
	}
}

// Close closes all connections and refuses new ones.
func (n *Network) Close() {
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	n.Cut()
	n.Hold(false, ToServer, ToClient)
}

// SetLatency sets the function that returns the delay of each write, in either
// direction. Order is preserved within a connection but not across connections.
func (n *Network) SetLatency(f func() time.Duration) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.latency = f
}

// SetFate sets the function that chooses the fault for each client write. A
// batch sent in one write shares one fault. f must not call methods of n.
func (n *Network) SetFate(f func(request []byte) Fate) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.fate = f
}

// Hold pauses or resumes delivery in the given directions, on both existing and
// future connections.
func (n *Network) Hold(held bool, directions ...Direction) {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, d := range directions {
		switch {
		case held && n.held[d] == nil:
			n.held[d] = make(chan struct{})
		case !held && n.held[d] != nil:
			close(n.held[d])
			n.held[d] = nil
		}
	}
}

// Refuse sets whether new connections are refused.
func (n *Network) Refuse(refuse bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.refuse = refuse
}

// Cut closes all connections. Requests already sent are still delivered.
func (n *Network) Cut() {
	n.mu.Lock()
	conns := slices.Clone(n.conns)
	n.mu.Unlock()
	for _, c := range conns {
		c.cut()
	}
}

// Forget makes each open connection close at its client's next write, which is
// lost. Until then, neither end notices anything.
func (n *Network) Forget() {
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, c := range n.conns {
		c.forgotten = true
	}
}

// Open returns the number of open client connections.
func (n *Network) Open() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.conns)
}

// ErrRefused is returned by Dial when the connection is refused.
var ErrRefused error = &net.OpError{Op: "dial", Net: "tcp", Err: syscall.ECONNREFUSED}

// Dial connects to the server immediately. It ignores its arguments, which
// exist to match the Dialer option of go-redis.
func (n *Network) Dial(context.Context, string, string) (net.Conn, error) {
	client := n.connect()
	if client == nil {
		return nil, ErrRefused
	}
	n.serve(client.peer)
	return client, nil
}

func (n *Network) connect() *Conn {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.refuse || n.closed {
		return nil
	}
	up, down := newStream(n, ToServer), newStream(n, ToClient)
	client, server := &Conn{net: n, in: down, out: up}, &Conn{net: n, in: up, out: down}
	client.peer = server
	client.isClient = true
	n.conns = append(n.conns, client)
	return client
}

func (n *Network) remove(c *Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns = slices.DeleteFunc(n.conns, func(other *Conn) bool { return other == c })
}

// resumed returns a channel that is closed when delivery in direction d
// resumes, or nil if it is not paused.
func (n *Network) resumed(d Direction) <-chan struct{} {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.held[d]
}

func (n *Network) arrival(now time.Time) time.Time {
	n.mu.Lock()
	defer n.mu.Unlock()
	return now.Add(n.latency())
}

func (n *Network) fateOf(c *Conn, request []byte) Fate {
	n.mu.Lock()
	defer n.mu.Unlock()
	if c.forgotten {
		return Fate{Kind: CutRequest}
	}
	return n.fate(request)
}
