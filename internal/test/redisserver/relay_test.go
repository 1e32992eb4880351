package redisserver

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"regexp"
	"strings"
	"sync"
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
	opts = append([]func(*redis.Options){NoRetry, func(o *redis.Options) { o.PoolSize = 1 }}, opts...)
	c := relay.Client(t, opts...)
	s := &fixture{Server: server, Relay: relay, c: c, ctx: testContext(t)}
	require.NoError(t, c.Ping(s.ctx).Err())
	return s
}

func shortReads(o *redis.Options) { o.ReadTimeout = 500 * time.Millisecond }

func (s *fixture) incr() <-chan error {
	return inBackground(func() error { return s.c.Incr(s.ctx, "n").Err() })
}

func TestRelayPassesEveryByteBothWays(t *testing.T) {
	s := newFixture(t)
	var requests strings.Builder
	for i := range 200 {
		requests.Write(encode("set", fmt.Sprint("k", i), strings.Repeat("\r\n$1", rand.IntN(1000))))
		requests.Write(encode("get", fmt.Sprint("k", i)))
		requests.Write(encode("eval", "return {1,{'a',{KEYS[1]},false},redis.error_reply('x'),redis.status_reply('y')}", "1", "k"))
	}
	requests.Write([]byte("*0\r\n"))
	requests.Write(encode("hello", "3"))
	requests.Write(encode("config", "get", "*max*"))
	requests.Write(encode("subscribe", "c", "d"))
	requests.Write(encode("set", "big", strings.Repeat("x", 5<<20)))
	requests.Write(encode("get", "big"))
	for _, protocol := range []string{"attrib", "map", "set", "double", "null", "bignum", "verbatim", "true"} {
		requests.Write(encode("debug", "protocol", protocol))
	}
	requests.Write(encode("quit"))
	direct := exchange(t, s.Server.Addr(), requests.String())
	require.Greater(t, len(direct), 5<<20)
	require.True(t, direct == exchange(t, s.Relay.Addr(), requests.String()), "bytes differ")
}

// clientID matches the part of a HELLO reply that differs between connections.
var clientID = regexp.MustCompile(`\$2\r\nid\r\n:\d+`)

// exchange sends data to addr in random chunks and returns the replies without
// client IDs.
func exchange(t *testing.T, addr, data string) string {
	conn, err := net.Dial("tcp", addr)
	require.NoError(t, err)
	defer conn.Close()
	require.NoError(t, conn.SetDeadline(time.Now().Add(testTimeout)))
	go func() {
		for data != "" {
			n := min(len(data), 1+rand.IntN(64<<10))
			if _, err := conn.Write([]byte(data[:n])); err != nil {
				return
			}
			data = data[n:]
		}
	}()
	all, err := io.ReadAll(conn)
	require.NoError(t, err)
	return clientID.ReplaceAllString(string(all), "id")
}

func TestRequestsAreCountedAndObserved(t *testing.T) {
	s := newFixture(t)
	var mu sync.Mutex
	var seen [][]string
	s.OnRequest(func(args []string) {
		mu.Lock()
		defer mu.Unlock()
		seen = append(seen, args)
	})
	s.ForgetRequests()
	require.NoError(t, s.c.Set(s.ctx, "key:1", "v", 0).Err())
	_, err := s.c.Pipelined(s.ctx, func(p redis.Pipeliner) error {
		p.Get(s.ctx, "key:1")
		p.Get(s.ctx, "key:2")
		return nil
	})
	require.ErrorIs(t, err, redis.Nil)
	require.Equal(t, 2, s.Requests(Command("GET")))
	require.Equal(t, 2, s.Requests(ArgContains("y:1")))
	require.Equal(t, 3, s.Requests(And(Any(), Command("get", "Set"))))
	mu.Lock()
	defer mu.Unlock()
	require.Contains(t, seen, []string{"set", "key:1", "v"})
	s.ForgetRequests()
	require.Zero(t, s.Requests(Any()))
}

func TestSwallowReplyStallsOneConnection(t *testing.T) {
	s := newFixture(t, shortReads)
	rule := s.Once(Command("incr"), SwallowReply)
	require.ErrorContains(t, s.c.Incr(s.ctx, "n").Err(), "i/o timeout")
	await(t, rule.Hit())
	require.Equal(t, "1", s.get("n"))
	require.NoError(t, s.c.Incr(s.ctx, "n").Err())
	require.Equal(t, "2", s.get("n"))
	require.Equal(t, 1, rule.Count())
}

func TestSwallowReplyStallsPipeline(t *testing.T) {
	s := newFixture(t, shortReads)
	s.Once(ArgContains("b"), SwallowReply)
	p := s.c.Pipeline()
	a, b, c := p.Incr(s.ctx, "a"), p.Incr(s.ctx, "b"), p.Incr(s.ctx, "c")
	_, err := p.Exec(s.ctx)
	require.ErrorContains(t, err, "i/o timeout")
	require.EqualValues(t, 1, a.Val())
	require.Zero(t, b.Val())
	require.Zero(t, c.Val())
	require.Equal(t, "1", s.get("c"))
}

func TestSwallowedRequestIsNotExecuted(t *testing.T) {
	s := newFixture(t, shortReads)
	rule := s.Once(Command("incr"), SwallowRequest)
	require.ErrorContains(t, s.c.Incr(s.ctx, "n").Err(), "i/o timeout")
	require.Equal(t, 1, rule.Count())
	require.Nil(t, s.get("n"))
}

func TestDroppedReplyIsExecutedAndClosed(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(ArgContains("b"), DropReply)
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

func TestReplyRuleSurvivesClosedConnection(t *testing.T) {
	s := newFixture(t, shortReads)
	s.Once(Command("incr"), DropReply)
	rule := s.Once(Command("blpop"), SwallowReply)
	p := s.c.Pipeline()
	p.Incr(s.ctx, "n")
	p.Do(s.ctx, "blpop", "list", "0")
	_, err := p.Exec(s.ctx)
	require.ErrorIs(t, err, io.EOF)
	require.Zero(t, rule.Count())

	// The first BLPOP may still be blocked on the server and take one element.
	s.Server.Do(t, "lpush", "list", "x", "y")
	require.ErrorContains(t, s.c.Do(s.ctx, "blpop", "list", "0").Err(), "i/o timeout")
	require.Equal(t, 1, rule.Count())
}

func TestDroppedRequestTruncatesPipeline(t *testing.T) {
	s := newFixture(t)
	s.Once(ArgContains("b"), DropRequest)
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
}

func TestCannedReplyKeepsPipelineOrder(t *testing.T) {
	s := newFixture(t)
	rule := s.Times(2, Command("get"), ReplyWith("-LOADING Redis is loading\r\n"))
	p := s.c.Pipeline()
	a, b, c, d := p.Incr(s.ctx, "a"), p.Get(s.ctx, "a"), p.Get(s.ctx, "a"), p.Get(s.ctx, "a")
	_, err := p.Exec(s.ctx)
	require.ErrorContains(t, err, "LOADING")
	require.EqualValues(t, 1, a.Val())
	require.ErrorContains(t, b.Err(), "LOADING")
	require.ErrorContains(t, c.Err(), "LOADING")
	require.Equal(t, "1", d.Val())
	require.Equal(t, 2, rule.Count())
}

func TestHeldRequestWaitsForRelease(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("incr"), Hold)
	reply := s.incr()
	await(t, rule.Hit())
	requireQuiet(t, reply)
	require.Nil(t, s.get("n"))
	rule.Release()
	rule.Release()
	require.NoError(t, await(t, reply))
	require.Equal(t, "1", s.get("n"))
}

func TestHeldRequestSurvivesDisconnect(t *testing.T) {
	s := newFixture(t, shortReads)
	rule := s.Once(Command("incr"), Hold)
	require.Error(t, s.c.Incr(s.ctx, "n").Err())
	require.Nil(t, s.get("n"))
	rule.Release()
	require.Eventually(t, func() bool { return s.get("n") == "1" }, testTimeout, time.Millisecond)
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
	twice := s.Times(2, Any(), ReplyWith("-ERR twice\r\n"))
	for range 5 {
		require.EqualError(t, s.c.Get(s.ctx, "k").Err(), "ERR no") // the oldest rule wins
	}
	require.Equal(t, 5, always.Count())
	require.Zero(t, twice.Count())
	always.Remove()
	require.EqualError(t, s.c.Get(s.ctx, "k").Err(), "ERR twice")
	require.EqualError(t, s.c.Ping(s.ctx).Err(), "ERR twice")
	require.NoError(t, s.c.Ping(s.ctx).Err())
	require.Equal(t, 2, twice.Count())
	requireQuiet(t, s.Once(Command("nothing"), no).Hit())
}

func TestMatchers(t *testing.T) {
	t.Parallel()
	args := []string{"EvalSha", "abc", "1", "lock:a"}
	yes, no := Any(), Not(Any())
	for name, test := range map[string]struct {
		match Match
		want  bool
	}{
		"command":   {Command("evalsha"), true},
		"others":    {Command("eval", "lock:a"), false},
		"one of":    {Command("eval", "EVALSHA"), true},
		"arg":       {ArgContains("lock:"), true},
		"not name":  {ArgContains("Eval"), false},
		"and":       {And(yes, yes), true},
		"and not":   {And(yes, no), false},
		"or":        {Or(no, yes), true},
		"or not":    {Or(no, no), false},
		"and empty": {And(), true},
		"or empty":  {Or(), false},
	} {
		require.Equal(t, test.want, test.match(args), name)
	}
	third := Skip(2, Command("evalsha"))
	require.False(t, third([]string{"get"}))
	require.Equal(t, []bool{false, false, true, true}, []bool{third(args), third(args), third(args), third(args)})
}

func TestDelayIsLatencyNotThroughput(t *testing.T) {
	s := newFixture(t)
	const delay = 50 * time.Millisecond
	s.Delay(delay)
	begin := time.Now()
	require.NoError(t, s.c.Ping(s.ctx).Err())
	require.GreaterOrEqual(t, time.Since(begin), delay)
	begin = time.Now()
	_, err := s.c.Pipelined(s.ctx, func(p redis.Pipeliner) error {
		for range 100 {
			p.Incr(s.ctx, "n")
		}
		return nil
	})
	require.NoError(t, err)
	require.GreaterOrEqual(t, time.Since(begin), delay)
	require.Less(t, time.Since(begin), 50*delay) // serial delays would total 100
	s.Delay(0)
	s.Times(1, Command("ping"), HoldReply).Release()
	require.NoError(t, s.c.Ping(s.ctx).Err())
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

func TestBlackHoleAcceptsNewConnections(t *testing.T) {
	s := newFixture(t)
	s.BlackHole(true)
	conn, err := net.Dial("tcp", s.Relay.Addr())
	require.NoError(t, err)
	defer conn.Close()
	_, err = conn.Write(encode("ping"))
	require.NoError(t, err)
	read := inBackground(func() string {
		b := make([]byte, 7)
		_, err := io.ReadFull(conn, b)
		return fmt.Sprint(string(b), err)
	})
	requireQuiet(t, read)
	s.BlackHole(false)
	require.Equal(t, "+PONG\r\n<nil>", await(t, read))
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

func TestRequestsInABlackHoleOutliveTheirClient(t *testing.T) {
	s := newFixture(t, shortReads)
	s.BlackHole(true)
	require.Error(t, s.c.Incr(s.ctx, "n").Err())
	require.NoError(t, s.c.Close())
	s.BlackHole(false)
	require.Eventually(t, func() bool { return s.get("n") == "1" && s.Conns() == 0 }, testTimeout, time.Millisecond)
}

func TestCutResetsOnlyOpenConnections(t *testing.T) {
	s := newFixture(t)
	rule := s.Once(Command("incr"), Hold)
	reply := s.incr()
	await(t, rule.Hit())
	s.Cut()
	require.Error(t, await(t, reply))
	require.Zero(t, s.Conns())
	rule.Release() // the cut discarded the held request
	require.NoError(t, s.c.Ping(s.ctx).Err())
	require.Nil(t, s.get("n"))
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

func TestDeadServerClosesItsClients(t *testing.T) {
	s := newFixture(t)
	s.Server.Pause()
	reply := s.incr()
	requireQuiet(t, reply)
	s.Server.Kill()
	require.Error(t, await(t, reply))
	require.Error(t, s.c.Ping(s.ctx).Err())
	s.Server.Restart()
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
			held := s.Once(ArgContains("there"), HoldReply) // the reply to this ping and no other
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
	s := newFixture(t, shortReads)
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

func TestReplicationPasses(t *testing.T) {
	s := newFixture(t)
	replica := Start(t)
	s.Server.Do(t, "config", "set", "repl-diskless-sync-delay", "0")
	host, port, err := net.SplitHostPort(s.Relay.Addr())
	require.NoError(t, err)
	replica.Do(t, "replicaof", host, port)
	require.NoError(t, s.c.Set(s.ctx, "k", "v", 0).Err())
	require.EqualValues(t, 1, s.waitReplicas(testTimeout))
	// Valkey 9.1 counts a replica that has received its snapshot but not loaded
	// it.
	require.Eventually(t, func() bool { return replica.Do(t, "get", "k") == "v" }, testTimeout, 10*time.Millisecond)
	s.BlackHole(true)
	require.EqualValues(t, 0, s.waitReplicas(quietPeriod))
	s.BlackHole(false)
	require.EqualValues(t, 1, s.waitReplicas(testTimeout))
}

// waitReplicas does a write and returns how many replicas acknowledge it in
// time.
func (s *fixture) waitReplicas(timeout time.Duration) any {
	c := s.Server.Client(s.Server.t, NoRetry, func(o *redis.Options) { o.PoolSize = 1 })
	defer c.Close()
	p := c.Pipeline()
	p.Incr(s.ctx, "w")
	n := p.Do(s.ctx, "wait", 1, timeout.Milliseconds())
	_, _ = p.Exec(s.ctx)
	return n.Val()
}

func TestManyClientsThroughOneRelay(t *testing.T) {
	s := newFixture(t)
	c := s.Relay.Client(t, NoRetry)
	const clients, rounds = 16, 100
	var wg sync.WaitGroup
	for i := range clients {
		wg.Go(func() {
			key := fmt.Sprint("key:", i)
			for n := range rounds {
				p := c.Pipeline()
				incr, get := p.Incr(s.ctx, key), p.Get(s.ctx, key)
				_, err := p.Exec(s.ctx)
				if err != nil || incr.Val() != int64(n+1) || get.Val() != fmt.Sprint(n+1) {
					t.Errorf("%s: round %d: %v %v %v", key, n, incr, get, err)
					return
				}
			}
		})
	}
	wg.Wait()
	require.Equal(t, clients*rounds, s.Requests(Command("incr")))
}

func TestFaultsUnderLoadDoNotLeak(t *testing.T) {
	s := newFixture(t)
	c := s.Relay.Client(t, NoRetry, func(o *redis.Options) { o.ReadTimeout = 10 * time.Millisecond })
	actions := []Action{SwallowReply, SwallowRequest, DropReply, DropRequest, Hold, HoldReply, ReplyWith("-ERR x\r\n")}
	for i, action := range actions {
		s.Always(Skip(i, ArgContains(fmt.Sprint("key:", i))), action)
	}
	ctx, cancel := context.WithTimeout(s.ctx, 200*time.Millisecond)
	defer cancel()
	var wg sync.WaitGroup
	for range 8 {
		wg.Go(func() {
			for ctx.Err() == nil {
				_ = c.Incr(ctx, fmt.Sprint("key:", rand.IntN(2*len(actions)))).Err()
			}
		})
	}
	for on := true; ctx.Err() == nil; on = !on {
		s.BlackHole(on)
		s.Refuse(!on)
		s.Cut()
		s.Conns()
		time.Sleep(time.Millisecond) // paces the faults; not a synchronization
	}
	wg.Wait()
}

func TestRelayEndsWithItsTest(t *testing.T) {
	t.Parallel()
	s := Start(t)
	for name, fault := range map[string]func(*Relay){
		"idle":  func(*Relay) {},
		"hole":  func(r *Relay) { r.BlackHole(true) },
		"held":  func(r *Relay) { r.Always(Any(), Hold) },
		"stall": func(r *Relay) { r.Always(Any(), SwallowReply) },
		"delay": func(r *Relay) { r.Delay(time.Hour) },
	} {
		var r *Relay
		tb := runFake(t, func(t testing.TB) {
			r = NewRelay(t, s.Addr())
			conn, err := net.Dial("tcp", r.Addr())
			require.NoError(t, err)
			t.Cleanup(func() { _ = conn.Close() })
			arrived := make(chan struct{})
			r.OnRequest(func([]string) { close(arrived) })
			fault(r)
			_, err = conn.Write(encode("ping"))
			require.NoError(t, err)
			await(t, arrived)
		})
		require.Empty(t, tb.output, name)
		require.Zero(t, r.Conns(), name)
		_, err := r.listener.Accept()
		require.ErrorIs(t, err, net.ErrClosed, name)
	}
	require.Eventually(t, func() bool {
		list, _ := s.Do(t, "client", "list").(string)
		return strings.Count(list, "\n") == 1 // Do's own connection
	}, testTimeout, time.Millisecond)
}

func TestMalformedRESPFailsTest(t *testing.T) {
	t.Parallel()
	s := Start(t)
	tb := runFake(t, func(t testing.TB) {
		conn, err := net.Dial("tcp", NewRelay(t, s.Addr()).Addr())
		require.NoError(t, err)
		defer conn.Close()
		_, err = conn.Write([]byte("PING\r\n"))
		require.NoError(t, err)
		_, err = conn.Read(make([]byte, 1))
		require.Error(t, err)
	})
	require.Regexp(t, `^redisserver: relay to .*: malformed RESP.*\n$`, tb.output)
	require.True(t, tb.failed)
}

func TestRelayWithoutServerClosesClients(t *testing.T) {
	t.Parallel()
	port, err := reservePort()
	require.NoError(t, err)
	defer releasePort(port)
	r := NewRelay(t, loopback(port))
	require.Error(t, r.Client(t, NoRetry).Ping(testContext(t)).Err())
}

func BenchmarkPing(b *testing.B) {
	s := Start(b)
	for name, addr := range map[string]string{"direct": s.Addr(), "relay": NewRelay(b, s.Addr()).Addr()} {
		b.Run(name, func(b *testing.B) {
			c := newClient(b, addr, NoRetry)
			for b.Loop() {
				if err := c.Ping(b.Context()).Err(); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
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
