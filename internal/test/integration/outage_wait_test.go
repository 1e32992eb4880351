package integration_test

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// restartTime is how long a restart keeps a server away.
const restartTime = 3 * time.Second

// An upkeep is a routine outage of a deployment.
type upkeep struct {
	connect   func() []redis.UniversalClient // the recommended clients of one process
	run       func()                         // returns when Redis is back
	option    redislock.Option
	losesData bool
}

// restartOf restarts all of the servers at once.
func restartOf(config *tls.Config, servers ...*redisserver.Server) upkeep {
	return upkeep{
		connect: func() (clients []redis.UniversalClient) {
			for _, s := range servers {
				clients = append(clients, singleClient(s.Addr(), config))
			}
			return clients
		},
		run: func() {
			for _, s := range servers {
				s.Kill()
				defer s.Restart()
			}
			time.Sleep(restartTime)
		},
	}
}

var upkeeps = map[string]func(*testing.T) upkeep{
	"restart": func(t *testing.T) upkeep {
		return restartOf(redisserver.ConfigFromEnv(), redisserver.Start(t, redisserver.WithPersistence()))
	},
	"restart over TLS": func(t *testing.T) upkeep {
		return restartOf(redisserver.TLSConfig(), redisserver.Start(t, redisserver.WithPersistence(), redisserver.WithTLS()))
	},
	"restart of a quorum": func(t *testing.T) upkeep {
		return restartOf(redisserver.ConfigFromEnv(), redisserver.StartMany(t, 3, redisserver.WithPersistence())...)
	},
	"READONLY": func(t *testing.T) upkeep {
		servers := redisserver.StartMany(t, 2)
		server, silent := servers[0], servers[1]
		silent.Pause() // or its data would replace that of server
		u := restartOf(redisserver.ConfigFromEnv(), server)
		u.run = func() {
			host, port, err := net.SplitHostPort(silent.Addr())
			require.NoError(t, err)
			server.Do(t, "REPLICAOF", host, port)
			time.Sleep(restartTime)
			server.Do(t, "REPLICAOF", "NO", "ONE")
		}
		return u
	},
	"strict replicas": func(t *testing.T) upkeep {
		primary, _ := redisserver.StartReplicated(t, 1)
		r := newRigOn(t, primary)
		return upkeep{
			option: redislock.WithStrictReplicas(1, soon/2),
			connect: func() []redis.UniversalClient {
				return []redis.UniversalClient{r.relay.Client(t, ioTimeout(soon))}
			},
			run: func() {
				r.disconnect()
				time.Sleep(restartTime)
				r.reconnect()
			},
		}
	},
	"Sentinel failover": func(t *testing.T) upkeep {
		d := newSentinelRig(t)
		for _, s := range d.Sentinels() {
			s.Do(t, "SENTINEL", "SET", redisserver.PrimaryName, "down-after-milliseconds", 5000)
		}
		return upkeep{
			losesData: true,
			connect: func() []redis.UniversalClient {
				return []redis.UniversalClient{sentinelClient(addrsOf(d.Sentinels()), redisserver.ConfigFromEnv())}
			},
			run: func() {
				old := d.Primary(t)
				old.Kill()
				d.WaitForPrimary(t, old, 2*soon)
			},
		}
	},
	"Cluster failover": func(t *testing.T) upkeep {
		c := newClusterRig(t)
		return upkeep{
			losesData: true,
			connect: func() []redis.UniversalClient {
				return []redis.UniversalClient{clusterClient(addrsOf(c.Nodes()), redisserver.ConfigFromEnv())}
			},
			run: func() {
				old := c.Primary(t, keyOf("hot"))
				old.Kill()
				c.WaitForPrimary(t, keyOf("hot"), old, 2*soon)
			},
		}
	},
}

func TestServerOutageWaitCompletesEveryCall(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	for name, prepare := range upkeeps {
		t.Run(name, func(t *testing.T) { // in turn, since each makes 100 calls a second
			u, log := prepare(t), new(logRecorder)
			s := &steadyService{t: t, losesData: u.losesData}
			for range 2 {
				clients := u.connect()
				opts := log.options([]redislock.Option{redislock.WithOutageWait(3 * soon), u.option})
				s.lockers, s.quorum = append(s.lockers, lockerOf(t, clients, opts...)), len(clients) > 1
			}
			stop := s.start()
			defer stop()
			s.awaitCalls()
			u.run()
			s.awaitCalls()
			stop()
			require.NotEmpty(t, log.matching("waiting for a lock while Redis does not serve"))
			t.Logf("%d calls, of which %d held a lock when Redis failed", s.ended.Load(), s.interrupted.Load())
		})
	}
}

// A steadyService makes every kind of call that may wait, at a fixed rate.
type steadyService struct {
	t                 *testing.T
	lockers           []*redislock.Locker
	quorum, losesData bool

	ended, interrupted atomic.Int32
	inside             atomic.Int32 // holders of the hot name
}

// start makes calls until stop is called, which waits for them to end.
func (s *steadyService) start() (stop func()) {
	var stopped atomic.Bool
	var calls sync.WaitGroup
	calls.Go(func() {
		for i := 0; !stopped.Load(); i++ {
			calls.Go(func() {
				defer s.ended.Add(1)
				err := s.call(i)
				if errors.Is(err, redislock.ErrNotReleased) || s.losesData && (isNotHeld(err) || errors.Is(err, redislock.ErrLost)) {
					s.interrupted.Add(1)
					return
				}
				assert.NoError(s.t, err)
			})
			time.Sleep(10 * time.Millisecond)
		}
	})
	return func() { stopped.Store(true); calls.Wait() }
}

func (s *steadyService) awaitCalls() {
	want := s.ended.Load() + 50
	require.Eventually(s.t, func() bool { return s.ended.Load() >= want }, soon, tick)
}

func (s *steadyService) call(i int) error {
	const ttl = soon
	ctx, cancel := context.WithTimeout(s.t.Context(), 4*soon)
	defer cancel()
	lk, name := s.lockers[i%len(s.lockers)], fmt.Sprint(i)
	work := func(context.Context, *redislock.Lock) error { return nil }
	switch kind := i % 7; {
	case kind == 0:
		return lk.WithLock(ctx, "hot", ttl, func(context.Context, *redislock.Lock) error {
			assert.True(s.t, s.inside.Add(1) == 1 || s.losesData, "sections overlap")
			defer s.inside.Add(-1)
			time.Sleep(tick)
			return nil
		})
	case kind == 1:
		return lk.WithLocks(ctx, []string{name, name + "'"}, ttl, func(context.Context, *redislock.Locks) error { return nil })
	case kind == 2:
		return errOf(lk.Once(ctx, name, time.Now(), ttl, work))
	case kind == 3:
		return lk.WithLock(ctx, "read", ttl, work, redislock.WithShared())
	case kind == 4 && !s.quorum:
		return lk.WithLock(ctx, "permits", ttl, work, redislock.WithLimit(3))
	}
	return lk.WithLock(ctx, name, ttl, work)
}
