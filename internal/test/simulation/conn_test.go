package simulation

import (
	"context"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/memnet"
)

// A link connects a process with one server.
type link struct {
	net       *memnet.Network
	lastFault time.Time // when it ended; guarded by process.mu

	writing  sync.Mutex // held during a client's write, and so while its fate is chosen
	stranded bool       // that write's connection is to close
}

// strand returns the fate of a request that is held back until the channel is closed,
// while its client sees a hang-up at once. That happens when a proxy restarts while
// the request is being retransmitted. Only l's fate function may call strand.
func (l *link) strand(until <-chan struct{}) memnet.Fate {
	l.stranded = true
	return memnet.Fate{Kind: memnet.LateRequest, Until: until}
}

func (l *link) dial(ctx context.Context, network, addr string) (net.Conn, error) {
	c, err := l.net.Dial(ctx, network, addr)
	if err != nil {
		return nil, err
	}
	return &conn{Conn: c, link: l}, nil
}

// A conn is a client's end of a connection, which hangs up after a stranded request.
type conn struct {
	net.Conn
	link   *link
	hungUp atomic.Bool
}

func (c *conn) Write(b []byte) (int, error) {
	c.link.writing.Lock()
	defer c.link.writing.Unlock()
	n, err := c.Conn.Write(b)
	if c.link.stranded {
		c.link.stranded = false
		c.hungUp.Store(true)
		_ = c.Close() // the request stays on its way
	}
	return n, err
}

func (c *conn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil && c.hungUp.Load() {
		err = io.EOF // as if the other end had closed it
	}
	return n, err
}
