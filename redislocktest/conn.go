package redislocktest

import (
	"context"
	"net"
	"syscall"
	"time"

	"github.com/redislock/redislock/internal/memnet"
)

// A conn is the client's end of a connection. It updates the server's clock
// before each request.
type conn struct {
	net.Conn
	server *fakeServer
}

func (s *fakeServer) dialer(on *memnet.Network) func(ctx context.Context, network, addr string) (net.Conn, error) {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		c, err := on.Dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &conn{c, s}, nil
	}
}

func (c *conn) Write(p []byte) (int, error) {
	c.server.advance(0)
	return c.Conn.Write(p)
}

// SetWriteDeadline precedes each request. On a closed connection, it fails as a
// dial does during Down, so that the client knows that nothing was sent.
func (c *conn) SetWriteDeadline(t time.Time) error {
	if c.Conn.SetWriteDeadline(t) != nil {
		return memnet.ErrRefused
	}
	return nil
}

// SyscallConn implements [syscall.Conn]. Its error tells go-redis that an idle
// connection was closed, before a request is sent on it.
func (c *conn) SyscallConn() (syscall.RawConn, error) {
	return noSocket{}, c.SetWriteDeadline(time.Time{}) // fails if it is closed
}

// noSocket has no file descriptor.
type noSocket struct{}

func (noSocket) Control(func(fd uintptr)) error    { return nil }
func (noSocket) Read(func(fd uintptr) bool) error  { return nil }
func (noSocket) Write(func(fd uintptr) bool) error { return nil }
