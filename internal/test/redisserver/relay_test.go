package redisserver

import (
	"context"
	"fmt"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// A fixture is a client connected to a server through a relay.
type fixture struct {
	*Server
	*Relay
	c   *redis.Client
	ctx context.Context
}

func (s *fixture) get(key string) any { return s.Server.Do(s.Server.t, "get", key) }

// newFixture returns a fixture whose client has one connection and no retries.
func newFixture(t *testing.T, opts ...func(*redis.Options)) *fixture {
	t.Parallel()
	server := Start(t)
	relay := NewRelay(t, server.Addr())
	opts = append([]func(*redis.Options){NoRetry, func(o *redis.Options) { o.PoolSize, o.ReadTimeout = 1, testTimeout }}, opts...)
	c := relay.Client(t, opts...)
	s := &fixture{Server: server, Relay: relay, c: c, ctx: testContext(t)}
	require.NoError(t, c.Ping(s.ctx).Err())
	return s
}

func withArg(arg string) Match {
	return func(args []string) bool { return slices.Contains(args, arg) }
}

func (s *fixture) incr() <-chan error {
	return inBackground(func() error { return s.c.Incr(s.ctx, "n").Err() })
}

func TestSwallowReplyStallsOneConnection(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("incr"), SwallowReply)
	reply := s.incr()
	await(t, rule.Hit())
	require.Equal(t, "1", s.get("n"))
	require.NoError(t, s.Relay.Client(t, NoRetry).Incr(s.ctx, "n").Err())
	requireQuiet(t, reply)
	require.Equal(t, "2", s.get("n"))
	require.Equal(t, 1, rule.Count())
}

func TestSwallowedRequestIsNotExecuted(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("incr"), SwallowRequest)
	reply := s.incr()
	await(t, rule.Hit())
	requireQuiet(t, reply)
	require.Nil(t, s.get("n"))
}

func TestDroppedReplyIsExecutedAndClosed(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(withArg("b"), DropReply)
	p := s.c.Pipeline()
	a, b := p.Incr(s.ctx, "a"), p.Incr(s.ctx, "b")
	_, err := p.Exec(s.ctx)
	require.ErrorIs(t, err, io.EOF)
	require.EqualValues(t, 1, a.Val())
	require.Error(t, b.Err())
	require.Equal(t, 1, rule.Count())
	require.Equal(t, "1", s.get("b"))
	require.NoError(t, s.c.Incr(s.ctx, "b").Err())
}

func TestDroppedRequestTruncatesPipeline(t *testing.T) {
	s := newFixture(t)
	s.Once(withArg("b"), DropRequest)
	p := s.c.Pipeline()
	a := p.Incr(s.ctx, "a")
	p.Incr(s.ctx, "b")
	p.Incr(s.ctx, "c")
	_, err := p.Exec(s.ctx)
	require.Error(t, err)
	require.EqualValues(t, 1, a.Val())
	require.Nil(t, s.get("b"))
	require.Nil(t, s.get("c"))
}

func TestRetryingClientExecutesTwiceAfterADroppedReply(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("incr"), DropReply)
	c := s.Relay.Client(t) // go-redis's defaults
	require.EqualValues(t, 2, c.Incr(s.ctx, "n").Val())
	require.Equal(t, 1, rule.Count())
	require.Equal(t, 2, s.Requests(Command("incr")))
	s.ForgetRequests()
	require.Zero(t, s.Requests(Command("incr")))
}

func TestCannedReplyKeepsPipelineOrder(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("get"), ReplyWith("-LOADING Redis is loading\r\n"))
	p := s.c.Pipeline()
	a, b, c := p.Incr(s.ctx, "a"), p.Get(s.ctx, "a"), p.Get(s.ctx, "a")
	_, err := p.Exec(s.ctx)
	require.ErrorContains(t, err, "LOADING")
	require.EqualValues(t, 1, a.Val())
	require.ErrorContains(t, b.Err(), "LOADING")
	require.Equal(t, "1", c.Val())
	require.Equal(t, 1, rule.Count())
}

func TestHeldReplyIsExecutedBeforeRelease(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("incr"), HoldReply)
	reply := s.incr()
	await(t, rule.Hit())
	require.Equal(t, "1", s.get("n"))
	requireQuiet(t, reply)
	rule.Release()
	require.NoError(t, await(t, reply))
}

func TestRulesApplyUntilUsedUpOrRemoved(t *testing.T) {
	s := newFixture(t)
	no := ReplyWith("-ERR no\r\n")
	always := s.Always(Command("get"), no)
	once := s.Once(Command("get"), ReplyWith("-ERR once\r\n"))
	for range 5 {
		require.EqualError(t, s.c.Get(s.ctx, "k").Err(), "ERR no") // the oldest rule wins
	}
	require.Equal(t, 5, always.Count())
	require.Zero(t, once.Count())
	always.Remove()
	require.EqualError(t, s.c.Get(s.ctx, "k").Err(), "ERR once")
	require.ErrorIs(t, s.c.Get(s.ctx, "k").Err(), redis.Nil)
	require.Equal(t, 1, once.Count())
	requireQuiet(t, s.Once(Command("nothing"), no).Hit())
}

func TestDelayPostponesReplies(t *testing.T) {
	s := newFixture(t)
	const delay = 50 * time.Millisecond
	s.Delay(delay)
	begin := time.Now()
	require.NoError(t, s.c.Ping(s.ctx).Err())
	require.GreaterOrEqual(t, time.Since(begin), delay)
}

func TestBlackHoleKeepsBytesAndConnections(t *testing.T) {
	s := newFixture(t)
	s.BlackHole(true)
	s.BlackHole(true)
	reply := s.incr()
	requireQuiet(t, reply)
	require.Nil(t, s.get("n"))
	require.Equal(t, 1, s.Requests(Command("incr")))
	require.Equal(t, 1, s.Conns())
	s.BlackHole(false)
	s.BlackHole(false)
	require.NoError(t, await(t, reply))
	require.Equal(t, "1", s.get("n"))
}

func TestBlackHoleStopsRepliesInFlight(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("incr"), HoldReply)
	reply := s.incr()
	await(t, rule.Hit())
	s.BlackHole(true)
	rule.Release()
	requireQuiet(t, reply)
	s.Server.Kill() // the EOF is held back too
	requireQuiet(t, reply)
	s.BlackHole(false)
	require.NoError(t, await(t, reply))
}

func TestCutResetsOnlyOpenConnections(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("incr"), HoldReply)
	reply := s.incr()
	await(t, rule.Hit())
	s.Cut()
	require.Error(t, await(t, reply))
	require.Zero(t, s.Conns())
	rule.Release() // the cut discarded the held reply
	require.NoError(t, s.c.Ping(s.ctx).Err())
	require.Equal(t, 1, s.Conns())
}

func TestRefuseClosesNewConnectionsOnly(t *testing.T) {
	s := newFixture(t)
	s.Refuse(true)
	require.NoError(t, s.c.Ping(s.ctx).Err())
	require.Error(t, s.Relay.Client(t, NoRetry).Ping(s.ctx).Err())
	s.Cut()
	require.Error(t, s.c.Ping(s.ctx).Err())
	require.Zero(t, s.Conns())
	s.Refuse(false)
	require.NoError(t, s.c.Ping(s.ctx).Err())
}

func TestPubSubPassesInBothProtocols(t *testing.T) {
	for _, protocol := range []int{2, 3} {
		t.Run(fmt.Sprint("RESP", protocol), func(t *testing.T) {
			s := newFixture(t, func(o *redis.Options) { o.Protocol = protocol })
			sub := s.c.Subscribe(s.ctx, "channel:a", "channel:b")
			defer sub.Close()
			require.NoError(t, sub.PSubscribe(s.ctx, "pattern:*"))
			for range 3 {
				require.IsType(t, &redis.Subscription{}, receive(t, s, sub))
			}
			for _, channel := range []string{"channel:a", "pattern:x", "channel:b"} {
				s.Server.Do(t, "publish", channel, "hello")
				require.Equal(t, channel, receive(t, s, sub).(*redis.Message).Channel)
			}
			require.NoError(t, sub.Unsubscribe(s.ctx)) // from both
			require.NoError(t, sub.Ping(s.ctx, "still"))
			held := s.Once(withArg("there"), HoldReply) // the reply to this ping and no other
			require.NoError(t, sub.Ping(s.ctx, "there"))
			for range 2 {
				require.Equal(t, "unsubscribe", receive(t, s, sub).(*redis.Subscription).Kind)
			}
			require.Equal(t, "still", receive(t, s, sub).(*redis.Pong).Payload)
			await(t, held.Hit())
			held.Release()
			require.Equal(t, "there", receive(t, s, sub).(*redis.Pong).Payload)
		})
	}
}

func receive(t *testing.T, s *fixture, sub *redis.PubSub) any {
	t.Helper()
	m, err := sub.ReceiveTimeout(s.ctx, testTimeout)
	require.NoError(t, err)
	return m
}

func TestSubscriptionCanBeRefusedAndSwallowed(t *testing.T) {
	s := newFixture(t)
	s.Once(Command("subscribe"), ReplyWith("-NOPERM no channels\r\n"))
	sub := s.c.Subscribe(s.ctx, "channel:a")
	defer sub.Close()
	_, err := sub.ReceiveTimeout(s.ctx, testTimeout)
	require.ErrorContains(t, err, "NOPERM")
	rule := s.Once(Command("subscribe"), SwallowReply)
	mute := s.c.Subscribe(s.ctx, "channel:b")
	defer mute.Close()
	await(t, rule.Hit())
	require.Equal(t, []any{"channel:b", int64(1)}, s.Server.Do(t, "pubsub", "numsub", "channel:b"))
	_, err = mute.ReceiveTimeout(s.ctx, quietPeriod)
	require.ErrorContains(t, err, "i/o timeout")
}

func TestRerouteAffectsOnlyNewConnections(t *testing.T) {
	s := newFixture(t, func(o *redis.Options) { o.PoolSize = 2 })
	other := Start(t)
	s.Server.Do(t, "set", "which", "first")
	other.Do(t, "set", "which", "second")
	sub := s.c.Subscribe(s.ctx, "channel")
	defer sub.Close()
	_, err := sub.Receive(s.ctx)
	require.NoError(t, err)
	s.Reroute(other.Addr())
	require.Equal(t, "second", s.Relay.Client(t, NoRetry).Get(s.ctx, "which").Val())
	require.Equal(t, "first", s.c.Get(s.ctx, "which").Val())
	s.Server.Do(t, "publish", "channel", "still here")
	message, err := sub.ReceiveMessage(s.ctx)
	require.NoError(t, err)
	require.Equal(t, "still here", message.Payload)
}
