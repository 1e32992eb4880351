package transport

import (
	"bytes"
	"context"
	"net"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

const (
	rtt       = 10 * time.Millisecond
	handshake = 2 * rtt // the dial and HELLO
)

// A fakeServer answers every script with 1, one round trip after the write.
type fakeServer struct {
	dialed, closed atomic.Int32
	readOnly       atomic.Int32 // connections up to this number lead to a replica
	silent         atomic.Bool
}

// withServer runs f in virtual time, on a client that copies context deadlines
// to its sockets and has no timeout of its own.
func withServer(t *testing.T, f func(*testing.T, *fakeServer, Conn)) {
	synctest.Test(t, func(t *testing.T) {
		s := new(fakeServer)
		client := redis.NewClient(&redis.Options{
			Addr: "127.0.0.1:6379", Dialer: s.dial, Protocol: 2, DisableIdentity: true,
			ContextTimeoutEnabled: true, ReadTimeout: -1, PoolSize: 100,
		})
		defer client.Close()
		defer time.Sleep(time.Minute) // let abandoned round trips end
		f(t, s, NewConn(newEngine(client)))
	})
}

func (s *fakeServer) dial(context.Context, string, string) (net.Conn, error) {
	time.Sleep(rtt)
	unused, _ := net.Pipe()
	return &fakeConn{Conn: unused, server: s, id: s.dialed.Add(1)}, nil
}

type fakeConn struct {
	net.Conn
	server        *fakeServer
	id            int32
	replies       bytes.Buffer
	due, deadline time.Time
}

func (c *fakeConn) Write(b []byte) (int, error) {
	reply := ":1\r\n"
	switch {
	case !bytes.Contains(b, []byte("eval")):
		reply = "-ERR unknown command\r\n"
	case c.id <= c.server.readOnly.Load():
		reply = "-READONLY You can't write against a read only replica.\r\n"
	}
	c.replies.WriteString(strings.Repeat(reply, bytes.Count(b, []byte("*"))))
	c.due = time.Now().Add(rtt)
	if c.server.silent.Load() {
		c.due = c.due.Add(time.Hour)
	}
	return len(b), nil
}

func (c *fakeConn) Read(b []byte) (int, error) {
	if !c.deadline.IsZero() && c.deadline.Before(c.due) {
		time.Sleep(time.Until(c.deadline))
		return 0, os.ErrDeadlineExceeded
	}
	time.Sleep(time.Until(c.due))
	return c.replies.Read(b)
}

func (c *fakeConn) SetReadDeadline(t time.Time) error {
	c.deadline = t
	return nil
}

func (c *fakeConn) Close() error {
	c.server.closed.Add(1)
	return c.Conn.Close()
}

var testScript = NewScript("return 1")

func testRequest() Request { return testScript.Request(time.Second, []any{"key"}, "arg") }

func startMany(ctx context.Context, conn Conn, n int) (calls []*Call) {
	for range n {
		calls = append(calls, conn.Start(ctx, testRequest()))
	}
	return calls
}

func requireReplies(t *testing.T, calls []*Call) {
	t.Helper()
	for _, c := range calls {
		<-c.Done()
		require.NoError(t, c.Err)
		require.Equal(t, ReplyDone, c.Reply)
	}
}
