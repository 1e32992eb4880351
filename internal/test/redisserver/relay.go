package redisserver

import (
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

// A Relay is a fault-injecting TCP proxy for one Redis server. By default it
// forwards all traffic unchanged.
//
// It records every request until ForgetRequests is called. It does not support
// replication, CLIENT REPLY or commands on a MONITOR connection, and it fails
// the test on inline commands. Under EnvTLS, it speaks TLS on both sides.
//
// Its methods are safe for concurrent use.
type Relay struct {
	t        testing.TB
	listener *net.TCPListener
	gate     gate
	delay    atomic.Int64
	ruleSet  ruleSet
	wg       sync.WaitGroup // the accepting goroutine and the links

	mu     sync.Mutex
	target string
	refuse bool
	links  map[*link]struct{}
}

// NewRelay starts a relay to target, a host:port that need not be listening
// yet. When the test ends, the relay closes its connections and waits for its
// goroutines, four per connection.
func NewRelay(t testing.TB, target string) *Relay {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatalf("redisserver: relay: %v", err)
	}
	r := &Relay{t: t, target: target, listener: l.(*net.TCPListener), links: make(map[*link]struct{})}
	r.wg.Go(r.accept)
	t.Cleanup(r.close)
	return r
}

// Addr returns the host:port on which the relay listens.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

// Client returns a client of the relay with opts applied to the go-redis
// defaults. It is closed when t ends.
func (r *Relay) Client(t testing.TB, opts ...func(*redis.Options)) *redis.Client {
	t.Helper()
	return newClient(t, r.Addr(), opts...)
}

// Delay adds a latency of d to subsequent replies and pushes. Delays within a
// pipeline do not accumulate. Zero removes the latency.
func (r *Relay) Delay(d time.Duration) { r.delay.Store(int64(d)) }

// BlackHole pauses or resumes all traffic, simulating a network partition.
// Connections stay open and new ones are accepted. The relay keeps reading, so
// requests are still counted and rules still fire.
//
// Nothing is forwarded after BlackHole(true) returns. BlackHole(false) delivers
// the buffered data, including requests from clients that have disconnected.
func (r *Relay) BlackHole(on bool) { r.gate.set(on) }

// Cut resets all open connections and discards their buffered data. New
// connections are unaffected.
func (r *Relay) Cut() {
	for _, l := range r.open() {
		l.reset()
	}
}

// Refuse sets whether new connections are closed immediately. Follow it with
// Cut to make the server unreachable.
func (r *Relay) Refuse(on bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.refuse = on
}

// Conns returns the number of open client connections. One that a client closed
// counts until its requests are executed and the server has closed its side.
func (r *Relay) Conns() int { return len(r.open()) }

// Once applies action to the next matching request. If several rules match, the
// oldest wins. A rule that targets a reply is not used up if the connection
// closes before the reply arrives.
func (r *Relay) Once(match Match, action Action) *Rule { return r.ruleSet.add(match, action, 1) }

// Always applies action to all requests that match, until Rule.Remove.
func (r *Relay) Always(match Match, action Action) *Rule {
	return r.ruleSet.add(match, action, forever)
}

// Requests returns the number of matching requests received, whether or not
// they were forwarded.
func (r *Relay) Requests(match Match) int { return r.ruleSet.count(match) }

// ForgetRequests clears the recorded requests.
func (r *Relay) ForgetRequests() { r.ruleSet.forget() }

// Reroute routes new connections to target, like a virtual IP that has moved.
// Existing connections are unaffected.
func (r *Relay) Reroute(target string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.target = target
}

// targetAddr returns the address that new connections are routed to.
func (r *Relay) targetAddr() string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.target
}

func (r *Relay) accept() {
	for {
		conn, err := r.listener.AcceptTCP()
		if err != nil {
			return // closed
		}
		l := newLink(r, conn)
		if !r.admit(l) {
			l.close() // a reset might arrive while the client is still connecting
			continue
		}
		r.wg.Go(l.run)
	}
}

func (r *Relay) admit(l *link) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.refuse {
		r.links[l] = struct{}{}
	}
	return !r.refuse
}

func (r *Relay) forget(l *link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.links, l)
}

func (r *Relay) open() []*link {
	r.mu.Lock()
	defer r.mu.Unlock()
	links := make([]*link, 0, len(r.links))
	for l := range r.links {
		links = append(links, l)
	}
	return links
}

func (r *Relay) close() {
	r.Refuse(true) // covers the accept backlog
	_ = r.listener.Close()
	r.Cut()
	r.wg.Wait()
}
