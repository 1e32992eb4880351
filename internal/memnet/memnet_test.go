package memnet_test

import (
	"bufio"
	"io"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/redislock/redislock/internal/memnet"
	_ "github.com/redislock/redislock/internal/test/onethread"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// onNetwork runs test in a synctest bubble with a client of an echo server.
func onNetwork(t *testing.T, test func(t *testing.T, n *memnet.Network, c *client)) {
	synctest.Test(t, func(t *testing.T) {
		n := memnet.New(func(c net.Conn) { go echo(c) })
		defer n.Close()
		test(t, n, connect(t, n))
	})
}

func echo(c net.Conn) {
	defer c.Close()
	lines := bufio.NewReader(c)
	for {
		line, err := lines.ReadString('\n')
		if err != nil {
			return
		}
		_, _ = io.WriteString(c, line)
	}
}

type client struct {
	net.Conn
	lines *bufio.Reader
	began time.Time
}

func connect(t *testing.T, n *memnet.Network) *client {
	c, err := n.Dial(t.Context(), "", "")
	require.NoError(t, err)
	return &client{c, bufio.NewReader(c), time.Now()}
}

func (c *client) send(t *testing.T, line string) {
	_, err := io.WriteString(c, line+"\n")
	require.NoError(t, err)
}

// requireLine checks that line arrives exactly the given time after connecting.
func (c *client) requireLine(t *testing.T, line string, at time.Duration) {
	t.Helper()
	got, err := c.lines.ReadString('\n')
	require.NoError(t, err)
	require.Equal(t, line+"\n", got)
	require.Equal(t, at, time.Since(c.began))
}

func TestLatencyPreservesOrder(t *testing.T) {
	onNetwork(t, func(t *testing.T, n *memnet.Network, c *client) {
		c.send(t, "a")
		c.requireLine(t, "a", 0)
		n.SetLatency(func() time.Duration { return time.Second })
		c.send(t, "b")
		n.SetLatency(func() time.Duration { return 0 })
		c.send(t, "c")
		c.requireLine(t, "b", time.Second)
		c.requireLine(t, "c", time.Second)
	})
}

func TestHoldPausesDelivery(t *testing.T) {
	for _, d := range []memnet.Direction{memnet.ToServer, memnet.ToClient} {
		onNetwork(t, func(t *testing.T, n *memnet.Network, c *client) {
			n.Hold(true, d)
			later := connect(t, n)
			c.send(t, "a")
			later.send(t, "b")
			time.AfterFunc(time.Hour, func() { n.Hold(false, d) })
			c.requireLine(t, "a", time.Hour)
			later.requireLine(t, "b", time.Hour)
		})
	}
}

// Data in flight is delivered even after the network stops tracking its
// connection.
func TestHeldDataSurvivesClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		arrived := make(chan string, 1)
		n := memnet.New(func(c net.Conn) {
			go func() {
				all, _ := io.ReadAll(c)
				arrived <- string(all)
			}()
		})
		defer n.Close()
		n.Hold(true, memnet.ToServer)
		c := connect(t, n)
		c.send(t, "a")
		require.NoError(t, c.Close())
		synctest.Wait()
		require.Empty(t, arrived)
		n.Hold(false, memnet.ToServer)
		synctest.Wait()
		require.Len(t, arrived, 1)
		require.Equal(t, "a\n", <-arrived)
	})
}

func TestDeadlineInterruptsRead(t *testing.T) {
	onNetwork(t, func(t *testing.T, _ *memnet.Network, c *client) {
		time.AfterFunc(time.Second, func() { _ = c.SetReadDeadline(time.Now().Add(time.Second)) })
		_, err := c.lines.ReadByte()
		require.ErrorIs(t, err, os.ErrDeadlineExceeded)
		require.Equal(t, 2*time.Second, time.Since(c.began))
		require.NoError(t, c.SetDeadline(time.Time{}))
		c.send(t, "a")
		c.requireLine(t, "a", 2*time.Second)
	})
}

func TestCutClosesBothEnds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		arrived := make(chan string, 1)
		n := memnet.New(func(c net.Conn) {
			go func() {
				all, _ := io.ReadAll(c)
				arrived <- string(all)
			}()
		})
		n.SetLatency(func() time.Duration { return time.Second })
		c := connect(t, n)
		c.send(t, "a")
		require.Equal(t, 1, n.Open())
		n.Cut()
		require.Zero(t, n.Open())
		require.Error(t, c.SetWriteDeadline(time.Time{}))
		_, err := c.Write([]byte("b"))
		require.Error(t, err)
		_, err = c.lines.ReadByte()
		require.ErrorIs(t, err, io.EOF)
		require.Equal(t, "a\n", <-arrived, "data sent before the cut must arrive")
	})
}

func TestForgottenConnectionClosesAtItsNextWrite(t *testing.T) {
	onNetwork(t, func(t *testing.T, n *memnet.Network, c *client) {
		c.send(t, "a")
		n.Forget()
		c.requireLine(t, "a", 0)
		require.NoError(t, c.SetWriteDeadline(time.Time{}), "the client must not notice")
		c.send(t, "b")
		_, err := c.lines.ReadByte()
		require.ErrorIs(t, err, io.EOF)

		c = connect(t, n)
		c.send(t, "c")
		c.requireLine(t, "c", 0)
	})
}

func TestRefusedConnections(t *testing.T) {
	onNetwork(t, func(t *testing.T, n *memnet.Network, c *client) {
		n.Refuse(true)
		_, err := n.Dial(t.Context(), "", "")
		require.ErrorIs(t, err, memnet.ErrRefused)
		c.send(t, "a")
		c.requireLine(t, "a", 0)
		n.Refuse(false)
		connect(t, n)
		n.Close()
		_, err = n.Dial(t.Context(), "", "")
		require.ErrorIs(t, err, memnet.ErrRefused)
	})
}

func TestFates(t *testing.T) {
	for kind, c := range map[memnet.Kind]struct {
		arrives bool // at once
		reply   error
	}{
		memnet.Pass:        {true, nil},
		memnet.LoseReply:   {true, os.ErrDeadlineExceeded},
		memnet.CutReply:    {true, io.EOF},
		memnet.CutRequest:  {false, io.EOF},
		memnet.LateRequest: {false, os.ErrDeadlineExceeded},
		memnet.LateReply:   {true, os.ErrDeadlineExceeded},
	} {
		synctest.Test(t, func(t *testing.T) {
			until := make(chan struct{})
			received := 0
			n := memnet.New(func(c net.Conn) {
				go func() {
					defer c.Close()
					lines := bufio.NewReader(c)
					for {
						line, err := lines.ReadString('\n')
						if err != nil {
							return
						}
						received++
						_, _ = io.WriteString(c, line)
					}
				}()
			})
			defer n.Close()
			n.SetFate(func(request []byte) memnet.Fate {
				require.Equal(t, "a\n", string(request))
				return memnet.Fate{Kind: kind, Until: until}
			})
			client := connect(t, n)
			client.send(t, "a")
			require.NoError(t, client.SetReadDeadline(time.Now().Add(time.Second)))
			_, err := client.lines.ReadString('\n')
			require.ErrorIs(t, err, c.reply)
			synctest.Wait()
			require.Equal(t, c.arrives, received == 1)
			close(until)
			if kind == memnet.LateRequest {
				client.Close() // even if the client disconnects
			}
			synctest.Wait()
			require.Equal(t, kind != memnet.CutRequest, received == 1)
			if kind == memnet.LateReply {
				require.NoError(t, client.SetReadDeadline(time.Time{}))
				client.requireLine(t, "a", time.Second)
			}
		})
	}
}

func TestEmptyWriteIsNotEOF(t *testing.T) {
	onNetwork(t, func(t *testing.T, _ *memnet.Network, c *client) {
		_, err := c.Write(nil)
		require.NoError(t, err)
		c.send(t, "a")
		c.requireLine(t, "a", 0)
	})
}
