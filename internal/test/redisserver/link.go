package redisserver

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"net"
	"sync"
	"time"
)

// A link pairs a client connection with its server connection. It runs a reader
// and a writer goroutine for each.
type link struct {
	relay    *Relay
	client   socket
	requests *outbox
	replies  *outbox
	ctx      context.Context // ends with the link
	cancel   context.CancelFunc

	mu      sync.Mutex
	server  socket // zero until dialed
	tracker tracker
	ended   int // readers that have reached EOF
}

// A socket is one connection of a link. Under EnvTLS, its data is encrypted.
type socket struct {
	io.ReadWriter
	tcp *net.TCPConn
}

func newSocket(tcp *net.TCPConn, secure func(net.Conn, *tls.Config) *tls.Conn) socket {
	if AllTLS() {
		return socket{secure(tcp, TLSConfig()), tcp}
	}
	return socket{tcp, tcp}
}

func newLink(r *Relay, client *net.TCPConn) *link {
	l := &link{relay: r, client: newSocket(client, tls.Server), requests: newOutbox(), replies: newOutbox()}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	return l
}

// run serves the link until it ends.
func (l *link) run() {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(l.readRequests)
	wg.Go(func() { l.replies.drain(l.ctx.Done(), &l.relay.gate, l.writeReply) })
	if !l.dial() {
		l.close()
		return
	}
	wg.Go(l.readReplies)
	l.requests.drain(l.ctx.Done(), &l.relay.gate, l.writeRequest)
}

// dial waits for the gate to open and connects to the server.
func (l *link) dial() bool {
	l.relay.gate.pass(l.ctx.Done(), func() {})
	conn, err := new(net.Dialer).DialContext(l.ctx, "tcp", l.relay.targetAddr())
	if err != nil {
		return false
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		_ = conn.Close()
		return false
	}
	l.server = newSocket(conn.(*net.TCPConn), tls.Client)
	return true
}

// close closes the link gracefully, delivering data already written.
func (l *link) close() { l.shut(func(conn *net.TCPConn) { _ = conn.Close() }) }

// reset aborts the link, sending a TCP reset to both peers.
func (l *link) reset() {
	l.shut(func(conn *net.TCPConn) {
		_ = conn.SetLinger(0)
		_ = conn.Close()
	})
}

func (l *link) shut(end func(*net.TCPConn)) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		return
	}
	l.cancel()
	for _, c := range l.tracker.calls {
		c.refund() // before the client can try again
	}
	l.tracker.calls = nil
	end(l.client.tcp)
	if l.server.tcp != nil {
		end(l.server.tcp)
	}
	l.relay.forget(l)
}

// readRequests forwards requests until EOF. As on a real network, they reach
// the server even if the client has stopped waiting.
func (l *link) readRequests() {
	in := newRESPReader(l.client)
	for {
		req, err := in.request()
		if err != nil {
			if !l.malformed(err) {
				l.requests.push(packet{data: in.partial()})
				l.readerEnded(l.requests)
			}
			return
		}
		if len(req.args) == 0 {
			l.requests.push(packet{data: req.raw})
			continue
		}
		if c := l.admit(req); c.plan.stopReading {
			return
		}
	}
}

// admit applies the matching rule, if any, and queues the request.
func (l *link) admit(req request) *call {
	rule := l.relay.ruleSet.record(req.args)
	c := newCall(req.args, plan{})
	if rule != nil {
		c.plan = rule.action.plan(rule.released)
		if c.plan.affectsReply() {
			c.rule = rule
		} else {
			rule.fire()
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.ctx.Err() != nil {
		c.refund()
		return c
	}
	l.tracker.push(c) // before the server can reply
	if !c.plan.local {
		l.requests.push(packet{data: req.raw})
	}
	l.flushLocal()
	return c
}

// readReplies forwards replies until EOF.
func (l *link) readReplies() {
	in := newRESPReader(l.server)
	for {
		f, err := in.frame()
		if err != nil {
			if !l.malformed(err) {
				l.deliver(f) // forward the partial reply
				l.readerEnded(l.replies)
			}
			return
		}
		l.deliver(f)
	}
}

// deliver queues f for the client according to its request's plan.
func (l *link) deliver(f frame) {
	if len(f.raw) == 0 {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	c := l.tracker.resolve(f)
	p := packet{data: f.raw}
	if c != nil {
		p.hold, p.last = c.plan.reply.hold, c.plan.reply.last
		if c.rule != nil {
			c.rule.fire()
			c.rule = nil // used up, even if more confirmations follow
		}
	}
	l.reply(p)
	l.flushLocal()
}

// flushLocal queues the relay's own replies that are next in order.
func (l *link) flushLocal() {
	for c := l.tracker.local(); c != nil; c = l.tracker.local() {
		l.reply(c.plan.reply)
	}
}

func (l *link) reply(p packet) {
	if d := l.relay.delay.Load(); d > 0 {
		p.due = time.Now().Add(time.Duration(d))
	}
	l.replies.push(p)
}

// malformed reports whether err is a protocol error. If so, it fails the test
// and closes the link.
func (l *link) malformed(err error) bool {
	if !errors.Is(err, errMalformed) {
		return false
	}
	l.relay.t.Errorf("redisserver: relay to %s: %v", l.relay.targetAddr(), err)
	l.close()
	return true
}

// readerEnded queues an EOF behind the pending data, or closes the link if both
// readers have finished.
func (l *link) readerEnded(out *outbox) {
	l.mu.Lock()
	l.ended++
	both := l.ended == 2
	l.mu.Unlock()
	if both {
		l.close()
		return
	}
	out.push(packet{last: true})
}

func (l *link) writeRequest(p packet) (more bool) {
	if p.last {
		_ = l.server.tcp.CloseWrite()
		return false
	}
	_, err := l.server.Write(p.data)
	return err == nil // readReplies handles a broken connection
}

func (l *link) writeReply(p packet) (more bool) {
	if !p.last {
		_, err := l.client.Write(p.data)
		if err == nil {
			return true
		}
	}
	l.close()
	return false
}
