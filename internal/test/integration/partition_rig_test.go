package integration_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A partitionRig is a network with a host for the clients of each side.
type partitionRig struct {
	*redisserver.Network
	minority, majority *redisserver.Host

	// locker returns a Locker with its own clients. Each deployment sets it.
	locker   func(on *redisserver.Host, opts ...redislock.Option) *redislock.Locker
	contests []*contest
}

func newPartitionRig(t *testing.T) *partitionRig {
	n := redisserver.NewNetwork(t)
	return &partitionRig{Network: n, minority: n.NewHost(), majority: n.NewHost()}
}

// on is a client option that puts the client on h.
func on(h *redisserver.Host) func(*redis.Options) {
	return func(o *redis.Options) { o.Dialer = h.Dial }
}

// startPair starts a primary for the minority's clients, and its replica for the
// majority's.
func (p *partitionRig) startPair(t *testing.T) (primary, replica *redisserver.Server) {
	primary, replicas := redisserver.StartReplicated(t, 1, redisserver.OnNetwork(p.Network))
	servers := map[*redisserver.Host]*redisserver.Server{p.minority: primary, p.majority: replicas[0]}
	p.locker = func(h *redisserver.Host, opts ...redislock.Option) *redislock.Locker {
		return redislock.New(servers[h].Client(t, on(h)), opts...)
	}
	return primary, replicas[0]
}

// startSentinel starts a primary with two replicas. The minority's clients use
// the first sentinel, and the majority's start with the others.
func (p *partitionRig) startSentinel(t *testing.T) *redisserver.Sentinel {
	d := redisserver.StartSentinel(t, 2, redisserver.OnNetwork(p.Network))
	p.locker = func(h *redisserver.Host, opts ...redislock.Option) *redislock.Locker {
		return redislock.New(d.Client(t, func(o *redis.FailoverOptions) {
			o.Dialer, o.DialerRetries, o.MaxRetries, o.ReadTimeout = h.Dial, 1, -1, 2*replicaWait
			if h == p.minority {
				o.SentinelAddrs = o.SentinelAddrs[:1]
			} else {
				o.SentinelAddrs = o.SentinelAddrs[1:]
			}
		}), opts...)
	}
	return d
}

// replicaWait is the timeout of WAIT in tests that also let it run out.
const replicaWait = 1500 * time.Millisecond

// The names of a contest say how the minority gets or prolongs their leases.
const (
	renewedName  = "renewed"  // by a watchdog
	sharedName   = "shared"   // likewise, for a reader
	extendedName = "extended" // by Extend, after the cut
	resumedName  = "resumed"  // by Resume, after the cut
	lateName     = "late"     // by TryAcquire, after the cut
)

var (
	prolongedNames = []string{renewedName, sharedName, extendedName, resumedName}
	contestNames   = append(slices.Clip(prolongedNames), lateName)
)

// contestTag puts all names of all contests on one node of a cluster.
const contestTag = "{contest}"

// A contest is a Locker of the minority that tries to keep its names through a
// partition, and a rival of the majority that wants them.
type contest struct {
	holdLedger
	holder, rival *redislock.Locker
	held          map[string]*redislock.Lock // from before the cut
}

// contest takes the holder's locks. The rival gets no option, so that nothing
// but the holder's lease delays it.
func (p *partitionRig) contest(t *testing.T, label string, option redislock.Option) *contest {
	prefix := redislock.WithPrefix(contestTag + label + ":")
	c := &contest{
		holder: p.locker(p.minority, prefix, option), rival: p.locker(p.majority, prefix),
		held: make(map[string]*redislock.Lock),
	}
	for _, name := range prolongedNames {
		opts := []redislock.AcquireOption{redislock.WithWatchdog()}
		if name == sharedName {
			opts = append(opts, redislock.WithShared())
		}
		lock := hold(t, c.holder, name, renewedTTL, opts...)
		t.Cleanup(func() { lock.Detach() })
		c.held[name] = lock
		c.record(lock, nil)
	}
	p.contests = append(p.contests, c)
	return c
}

// record enters the result of a call in the ledger, and reports whether it is a lock.
func (c *contest) record(lock *redislock.Lock, err error) bool {
	if err == nil {
		c.begin(lock.Name(), lock.Err)
	}
	return err == nil
}

// cutOff separates the servers and the minority's clients from the rest. Each
// holder then asks for long leases.
func (p *partitionRig) cutOff(t *testing.T, servers ...*redisserver.Server) {
	hosts := []*redisserver.Host{p.minority}
	for _, s := range servers {
		hosts = append(hosts, s.Host())
	}
	p.Partition(hosts...)
	ctx, cancel := context.WithTimeout(t.Context(), renewedTTL/2)
	defer cancel()
	var calls sync.WaitGroup
	for _, c := range p.contests {
		calls.Go(func() { _ = c.held[extendedName].Extend(ctx, time.Hour) })
		calls.Go(func() { c.record(c.holder.Resume(ctx, resumedName, c.held[resumedName].Detach(), time.Hour)) })
		calls.Go(func() { c.record(c.holder.TryAcquire(ctx, lateName, time.Hour)) })
	}
	calls.Wait()
}

// takeOver makes each rival acquire every name as soon as it can.
func (p *partitionRig) takeOver(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*soon)
	defer cancel()
	var calls sync.WaitGroup
	for _, c := range p.contests {
		for _, name := range contestNames {
			calls.Go(func() {
				for !c.record(c.rival.Acquire(ctx, name, time.Hour)) && assert.NoError(t, ctx.Err(), "no takeover of %q", name) {
					time.Sleep(pollInterval)
				}
			})
		}
	}
	calls.Wait()
}

// awaitLosses waits until the locks that rely on their watchdog are lost.
func (p *partitionRig) awaitLosses(t *testing.T) {
	t.Helper()
	for _, c := range p.contests {
		for _, name := range []string{renewedName, sharedName} {
			await(t, c.held[name].Done(), "loss of "+c.held[name].Key())
			require.ErrorIs(t, c.held[name].Err(), redislock.ErrLost)
		}
	}
}

// requireRejoined checks that the minority's Lockers work again, and that the
// two sides exclude each other.
func (p *partitionRig) requireRejoined(t *testing.T) {
	t.Helper()
	for _, c := range p.contests {
		lock := holdEventually(t, c.holder, "healed")
		assertBusy(t, c.rival, "healed")
		releaseEach(t, lock)
	}
}
