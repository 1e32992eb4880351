package redlock

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/transport"
)

// A fakeServer replies after a delay.
type fakeServer struct {
	transport.Engine // nil, so other methods panic
	id               string
	delay            time.Duration
	reply            string
	err              error
	requests         atomic.Int32
}

func (f *fakeServer) Start(ctx context.Context, r transport.Request) *transport.Call {
	f.requests.Add(1)
	c := transport.NewCall(ctx, r)
	c.MakeAsync()
	go func() {
		if retry.Sleep(ctx, f.delay) {
			c.Finish(f.reply, f.err)
		} else {
			c.Finish("", ctx.Err())
		}
	}()
	return c
}

func (f *fakeServer) PoolShortage(string) string { return "" }

func (f *fakeServer) Process(_ context.Context, cmd redis.Cmder) error {
	cmd.(*transport.NoRetryCmd).SetVal("# Server\r\nrun_id:" + f.id + "\r\n")
	return nil
}

func newQuorum(servers ...*fakeServer) (*Quorum, error) {
	var all []Server
	for _, s := range servers {
		all = append(all, Server{Client: s, Conn: transport.Conn{Engine: s}})
	}
	return New(all, &protocol.Config{}, 0, cleanup.Hooks{}, nil)
}

// startRound starts a round in which the reply "yes" is a vote in favor.
func startRound(t *testing.T, q *Quorum, timeout time.Duration) *round {
	judge := func(_ *node, reply string) (bool, error) { return reply == "yes", nil }
	return q.send(t.Context(), timeout, q.nodes, judge, same(transport.NewScript("return 1\n").Request(timeout, []any{"key"})))
}

func TestRoundIsDecidedEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fast := func(reply string) *fakeServer {
			return &fakeServer{id: reply + "1", delay: time.Millisecond, reply: reply}
		}
		slow := &fakeServer{id: "slow", delay: 400 * time.Millisecond, reply: "yes"}
		down := &fakeServer{id: "down", err: errors.New("broken pipe")}
		for name, c := range map[string]struct {
			servers   []*fakeServer
			won, lost bool
			delay     time.Duration
		}{
			"majority in favor":   {[]*fakeServer{fast("yes"), {id: "2", reply: "yes"}, slow}, true, false, time.Millisecond},
			"majority against":    {[]*fakeServer{fast("no"), {id: "2", reply: "no"}, slow}, false, true, time.Millisecond},
			"last vote decides":   {[]*fakeServer{fast("no"), {id: "2", reply: "yes"}, slow}, true, false, slow.delay},
			"majority fails":      {[]*fakeServer{down, {id: "2", err: errors.New("reset")}, slow}, false, false, 0},
			"cause is still open": {[]*fakeServer{down, fast("no"), slow}, false, false, slow.delay},
		} {
			q, err := newQuorum(c.servers...)
			require.NoError(t, err, name)
			began := time.Now()
			r := startRound(t, q, time.Second)
			r.waitUntil(t.Context(), r.decided)
			require.Equal(t, c.delay, time.Since(began), name)
			require.Equal(t, c.won, r.won(), name)
			require.Equal(t, c.lost, r.lost(), name)
			time.Sleep(time.Second)
		}
	})
}

func TestRoundFailureNamesNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q, err := newQuorum(
			&fakeServer{id: "1", reply: "no"},
			&fakeServer{id: "2", err: errors.New("broken pipe")},
			&fakeServer{id: "3", delay: time.Minute, reply: "yes"},
		)
		require.NoError(t, err)
		r := startRound(t, q, 50*time.Millisecond)
		r.waitUntil(t.Context(), r.decided)
		err = r.noQuorum()
		require.ErrorContains(t, err, "no quorum (2 of 3 needed): 0 in favor, 1 against; node 2: broken pipe; node 3: ")
		require.NotContains(t, err.Error(), "disagree")
		require.True(t, failure.IsOutage(err))
		require.True(t, failure.MaybeExecuted(err), "node 3 may execute it late")
		require.True(t, isOpposed(err))
		time.Sleep(time.Minute)
	})
}

func TestSilentNodeIsOnlyProbed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		silent := &fakeServer{id: "3", delay: time.Hour}
		q, err := newQuorum(&fakeServer{id: "1", reply: "yes"}, &fakeServer{id: "2", reply: "yes"}, silent)
		require.NoError(t, err)
		for range 100 { // 10 seconds
			startRound(t, q, 50*time.Millisecond)
			time.Sleep(100 * time.Millisecond)
		}
		require.LessOrEqual(t, silent.requests.Load(), int32(10+9*5), "every request for a second, then one per 200 ms")
		require.GreaterOrEqual(t, silent.requests.Load(), int32(40))
		synctest.Wait()
		silent.delay, silent.reply = 0, "yes"
		time.Sleep(probeInterval)
		for range 2 {
			startRound(t, q, 50*time.Millisecond)
			synctest.Wait()
		}
		before := silent.requests.Load()
		startRound(t, q, 50*time.Millisecond)
		synctest.Wait()
		require.Equal(t, before+1, silent.requests.Load(), "a reply closes the circuit")
	})
}

func TestNewRejectsDuplicateRunID(t *testing.T) {
	_, err := newQuorum(&fakeServer{id: "1"}, &fakeServer{id: "2"}, &fakeServer{id: "1"})
	require.ErrorContains(t, err, "by its run id")
	_, err = newQuorum(&fakeServer{id: ""}, &fakeServer{id: ""}, &fakeServer{id: "1"})
	require.NoError(t, err, "servers without a run ID are trusted")
}
