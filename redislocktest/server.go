package redislocktest

import (
	"context"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/alicebob/miniredis/v2/server"
	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/maintnotifications"

	"github.com/redislock/redislock/internal/memnet"
)

// A fakeServer is an in-memory Redis with its own clock and no port.
type fakeServer struct {
	*miniredis.Miniredis
	network, rivalNetwork *memnet.Network // only the program's can fail
	client, rivalClient   *redis.Client
	sweeper               *redis.Client // has the pools of client, but no hooks or retries

	mu         sync.Mutex // taken before the mutex of miniredis
	now        time.Time
	ahead      time.Duration // of the process's clock
	down       bool
	tokens     map[string]origin      // kept, since a holder can outlive its key
	names      map[string]trackedName // by lock key
	untilSweep int
}

// An origin describes the first request that carried a token.
type origin struct {
	key   string
	ahead time.Duration
}

// running holds every *fakeServer that a test is using.
var running sync.Map

func startServer(t testing.TB) *fakeServer {
	t.Helper()
	s := &fakeServer{Miniredis: miniredis.NewMiniRedis(), tokens: make(map[string]origin), names: make(map[string]trackedName)}
	first, err := s.Dial() // starts the server
	if err != nil {
		t.Fatalf("redislocktest: %v", err)
	}
	first.Close()
	s.ClockTTL(true)
	s.Server().SetPreHook(s.hook)
	serve := s.Server().ServeConn // calling Server later would race with Close
	s.network, s.rivalNetwork = memnet.New(serve), memnet.New(serve)
	s.client, s.rivalClient = s.connect(s.network), s.connect(s.rivalNetwork)
	s.sweeper = s.client.WithTimeout(nodeTimeout)
	s.sweeper.Options().MaxRetries = 0
	running.Store(s, nil)
	return s
}

func (s *fakeServer) stop() {
	running.Delete(s)
	_ = s.client.Close() // the program may have closed it
	_ = s.rivalClient.Close()
	s.network.Close()
	s.rivalNetwork.Close()
	s.Close()
}

// hook runs before each command, including those inside scripts.
func (s *fakeServer) hook(peer *server.Peer, cmd string, args ...string) (done bool) {
	switch cmd {
	case "EVAL", "EVALSHA":
		s.observe(args)
	case "INFO": // for Locker.Check; miniredis never evicts, but does not say so
		peer.WriteBulk("maxmemory_policy:noeviction\r\n")
		return true
	case "WAIT":
		return acknowledge(peer, args)
	}
	return false
}

// acknowledge answers WAIT with the requested number of replicas. Otherwise
// WithReplicas would reject every lock.
func acknowledge(peer *server.Peer, args []string) (done bool) {
	if len(args) == 0 {
		return false
	}
	replicas, err := strconv.Atoi(args[0])
	if err == nil {
		peer.WriteInt(replicas)
	}
	return err == nil
}

// advance moves the server's clock by d, plus the time since the last call.
func (s *fakeServer) advance(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.ahead += d
	s.now = time.Now().Add(s.ahead)
	s.SetTime(s.now)
}

func (s *fakeServer) setDown(down bool) {
	s.mu.Lock()
	s.down = down
	s.mu.Unlock()
	s.network.Refuse(down)
	if down {
		s.network.Cut()
	} else {
		s.discardClosedConns()
	}
}

// discardClosedConns spends a request on each of the client's idle connections.
// On Windows, go-redis does not check them, so the program's requests would fail
// instead.
func (s *fakeServer) discardClosedConns() {
	ctx, stats := context.Background(), s.client.PoolStats()
	for range stats.IdleConns {
		s.sweeper.Ping(ctx)
	}
	if stats.PipelineStats != nil {
		for range stats.PipelineStats.IdleConns {
			_, _ = s.sweeper.Pipelined(ctx, func(p redis.Pipeliner) error { return p.Ping(ctx).Err() })
		}
	}
}

func (s *fakeServer) connect(on *memnet.Network) *redis.Client {
	return redis.NewClient(&redis.Options{
		// An IP address needs no lookup, and nothing can listen on port 0 if the
		// program copies it into a client of its own.
		Addr:                  "127.0.0.1:0",
		Dialer:                s.dialer(on),
		DialerRetries:         1, // the default adds 400 ms to each request during Down
		MaxRetryBackoff:       10 * time.Millisecond,
		ContextTimeoutEnabled: true,
		DisableIdentity:       true,
		// Waiting for a connection would use timers that go-redis shares among
		// clients, and so among synctest bubbles.
		PoolSize:                 1000,
		ReadBufferSize:           4 << 10,
		WriteBufferSize:          4 << 10,
		MaintNotificationsConfig: &maintnotifications.Config{Mode: maintnotifications.ModeDisabled},
	})
}
