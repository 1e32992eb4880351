package transport

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// These tests count the round trips and connections that a load costs.

// nearRTT is the mean round trip to a nearServer. Several fit into OverdueAfter.
const nearRTT = time.Millisecond

// A nearServer is a hook that stands in for a pool of connections and the server
// behind it. Its round trips vary, so that callers do not stay in step.
type nearServer struct {
	pool  chan struct{}
	stuck atomic.Bool // new round trips take a minute

	mu    sync.Mutex
	trips int
	// From 9.23, go-redis keeps the connections for batches apart.
	lone, batches usage
}

// usage counts round trips in flight.
type usage struct{ now, peak int }

func withNearServer(t *testing.T, poolSize int, f func(*testing.T, *nearServer, Conn)) {
	synctest.Test(t, func(t *testing.T) {
		client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:6379", PoolSize: poolSize})
		defer client.Close()
		defer time.Sleep(time.Hour) // let stuck round trips end
		s := &nearServer{pool: make(chan struct{}, poolSize)}
		client.AddHook(s)
		f(t, s, NewConn(newEngine(client)))
	})
}

func (s *nearServer) DialHook(next redis.DialHook) redis.DialHook { return next }

func (s *nearServer) ProcessHook(redis.ProcessHook) redis.ProcessHook {
	return func(_ context.Context, cmd redis.Cmder) error { return s.reply(&s.lone, cmd) }
}

func (s *nearServer) ProcessPipelineHook(redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(_ context.Context, cmds []redis.Cmder) error { return s.reply(&s.batches, cmds...) }
}

func (s *nearServer) reply(u *usage, cmds ...redis.Cmder) error {
	s.mu.Lock()
	s.trips++
	u.now++
	u.peak = max(u.peak, u.now)
	s.mu.Unlock()

	s.pool <- struct{}{}
	if s.stuck.Load() {
		time.Sleep(time.Minute)
	}
	time.Sleep(nearRTT/2 + rand.N(nearRTT))
	<-s.pool

	s.mu.Lock()
	defer s.mu.Unlock()
	u.now--
	for _, cmd := range cmds {
		cmd.(*NoRetryCmd).SetVal(ReplyDone)
	}
	return nil
}

func (s *nearServer) connections() int { return s.lone.peak + s.batches.peak }

// keepCalling starts n callers that send one request after another. stop waits
// for them and returns the number of requests.
func keepCalling(conn Conn, n int) (stop func() int) {
	var callers sync.WaitGroup
	var stopped atomic.Bool
	var requests atomic.Int32
	for range n {
		callers.Go(func() {
			for !stopped.Load() {
				conn.Do(context.Background(), testRequest())
				requests.Add(1)
				time.Sleep(rand.N(nearRTT / 50))
			}
		})
	}
	return func() int {
		stopped.Store(true)
		callers.Wait()
		return int(requests.Load())
	}
}

func countQueued(calls []*Call) (n int) {
	for _, c := range calls {
		if c.Queued() {
			n++
		}
	}
	return n
}

// timeUrgent returns how long an urgent request takes.
func timeUrgent(conn Conn) time.Duration {
	r := testRequest()
	r.Urgent = true
	return time.Since(conn.Do(context.Background(), r).Sent)
}

// Callers that take turns at two round trips need 1.5 for each request.
func TestFewCallersDoNotQueueBehindEachOther(t *testing.T) {
	const rounds = 200
	for _, callers := range []int{3, 4, 5, 8, 13, 16, 32, 64} {
		withNearServer(t, 100, func(t *testing.T, s *nearServer, conn Conn) {
			stop := keepCalling(conn, callers)
			time.Sleep(rounds * nearRTT)
			perRequest := float64(rounds*callers) / float64(stop())
			require.Less(t, perRequest, 1.3, "round trips per request of %d callers", callers)
			require.LessOrEqual(t, s.connections(), 10, "%d callers", callers)
		})
	}
}

func TestManyCallersKeepLargeBatches(t *testing.T) {
	for _, callers := range []int{64, 500} {
		withNearServer(t, 100, func(t *testing.T, s *nearServer, conn Conn) {
			stop := keepCalling(conn, callers)
			time.Sleep(50 * nearRTT)
			requests := stop()
			require.Greater(t, requests/s.trips, BurstSize*3/4, "%d callers", callers)
			require.LessOrEqual(t, s.batches.peak, BurstTrips)
		})
	}
}

// The callers of a batch return one by one. If the first few left alone, they would
// use up the round trips, and the rest would have to wait for their replies.
func TestReturningCallersShareRoundTrips(t *testing.T) {
	withNearServer(t, 100, func(t *testing.T, s *nearServer, conn Conn) {
		const callers = 32
		conn.Coalesce(callers)
		requireReplies(t, startMany(t.Context(), conn, callers))
		synctest.Wait()
		calls := startMany(t.Context(), conn, callers)
		synctest.Wait()
		require.LessOrEqual(t, countQueued(calls), callers/4)
		requireReplies(t, calls)
	})
}

// Every host of a fleet does this at a tick.
func TestBurstAfterIdleSpellTakesFewConnections(t *testing.T) {
	withNearServer(t, 100, func(t *testing.T, s *nearServer, conn Conn) {
		for range 5 {
			requireReplies(t, startMany(t.Context(), conn, 1))
			time.Sleep(time.Second)
			requireReplies(t, startMany(t.Context(), conn, 12))
		}
		require.LessOrEqual(t, s.connections(), Trips+1)
	})
}

// A server that is slow, for example with handshakes, must not get more of them.
func TestLateReplyInvitesNoConnections(t *testing.T) {
	withNearServer(t, 100, func(t *testing.T, s *nearServer, conn Conn) {
		s.stuck.Store(true)
		conn.Do(t.Context(), testRequest())
		requireReplies(t, startMany(t.Context(), conn, 12))
		require.LessOrEqual(t, s.connections(), Trips+1)
	})
}

func TestBusyCallersDelayUrgentRequestLittle(t *testing.T) {
	// The request waits for part of a round trip, and then takes its own. With one
	// connection, it also waits for the other of the two in flight.
	for poolSize, limit := range map[int]float64{1: 3, 2: 1.7, 3: 1.7, 4: 1.5, 100: 1.5} {
		for _, callers := range []int{4, 12} {
			withNearServer(t, poolSize, func(t *testing.T, _ *nearServer, conn Conn) {
				defer keepCalling(conn, callers)()
				const samples = 150
				var total time.Duration
				for range samples {
					time.Sleep(rand.N(2 * nearRTT))
					total += timeUrgent(conn)
				}
				require.Less(t, float64(total)/float64(samples*nearRTT), limit, "pool of %d, %d callers", poolSize, callers)
			})
		}
	}
}

func TestUrgentRequestPassesStuckCallers(t *testing.T) {
	for callers := 1; callers <= 64; callers *= 2 {
		withNearServer(t, 100, func(t *testing.T, s *nearServer, conn Conn) {
			defer keepCalling(conn, callers)()
			time.Sleep(10 * nearRTT)
			s.stuck.Store(true)
			time.Sleep(2 * nearRTT)
			s.stuck.Store(false)
			require.Less(t, timeUrgent(conn), OverdueAfter+2*nearRTT, "%d callers", callers)
		})
	}
}

// Only the client's timeouts end a request whose context cannot end. During an
// outage, such requests must not pile up where those do not apply.
func TestFullBatchesLeaveDespiteStuckPool(t *testing.T) {
	withNearServer(t, 10, func(t *testing.T, s *nearServer, conn Conn) {
		s.stuck.Store(true)
		var calls []*Call
		for range 100 {
			calls = append(calls, startMany(context.Background(), conn, 10)...)
			time.Sleep(OverdueAfter)
		}
		synctest.Wait()
		require.Less(t, countQueued(calls), BatchSize)
		s.stuck.Store(false)
		requireReplies(t, calls)
	})
}
