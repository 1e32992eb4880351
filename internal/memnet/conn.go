package memnet

import (
	"io"
	"net"
	"sync"
	"time"
)

// A Fate is the fault applied to a request and to the replies that follow it.
type Fate struct {
	Kind  Kind
	Until <-chan struct{} // close it to deliver a late request or reply
}

// Kind identifies a fault.
type Kind int

// Kinds of fault.
const (
	Pass        Kind = iota
	LoseReply        // the request arrives; all further replies on the connection are lost
	CutReply         // the request arrives; the connection closes before the reply
	CutRequest       // the connection is closed, and the request does not arrive
	LateRequest      // the request arrives when Until is closed, even if the client disconnects
	LateReply        // the request arrives; replies are delayed until Until is closed
)

// A Conn is one end of a connection. It is safe for concurrent use, except that
// only one goroutine may read at a time.
type Conn struct {
	net      *Network
	in, out  *stream
	peer     *Conn // the server's end; nil on the server
	isClient bool
	once     sync.Once

	forgotten bool // guarded by net.mu
}

// Read blocks until data arrives and copies it into b.
func (c *Conn) Read(b []byte) (int, error) { return c.in.read(b) }

// Write sends b. It never blocks.
func (c *Conn) Write(b []byte) (int, error) {
	var until <-chan struct{}
	if c.isClient {
		switch f := c.net.fateOf(c, b); f.Kind {
		case LateRequest:
			until = f.Until
		case CutRequest:
			c.cut()
			return len(b), nil
		case Pass:
		default:
			c.in.setFate(f)
		}
	}
	return c.out.write(b, until)
}

// Close closes the connection. Data already written is still delivered.
func (c *Conn) Close() error {
	c.once.Do(func() {
		c.out.closeWrite(false)
		c.in.closeRead()
		if c.isClient {
			c.net.remove(c)
		}
	})
	return nil
}

// cut drops a client's connection and discards its unread replies.
func (c *Conn) cut() {
	c.out.closeWrite(false)
	c.in.closeWrite(true)
	c.net.remove(c)
}

// LocalAddr returns a placeholder address.
func (*Conn) LocalAddr() net.Addr { return addr{} }

// RemoteAddr returns a placeholder address.
func (*Conn) RemoteAddr() net.Addr { return addr{} }

// SetDeadline is equivalent to SetReadDeadline followed by SetWriteDeadline.
func (c *Conn) SetDeadline(t time.Time) error {
	c.in.setDeadline(t)
	return c.SetWriteDeadline(t)
}

// SetReadDeadline sets the deadline for pending and future reads.
func (c *Conn) SetReadDeadline(t time.Time) error {
	c.in.setDeadline(t)
	return nil
}

// SetWriteDeadline ignores the deadline, since writes never block. It fails on
// a closed connection so that go-redis notices before writing, as its health
// check would for a real socket.
func (c *Conn) SetWriteDeadline(time.Time) error {
	if c.out.closed() {
		return errClosed
	}
	return nil
}

type addr struct{}

func (addr) Network() string { return "memory" }
func (addr) String() string  { return "memory" }

var errClosed = io.ErrClosedPipe
