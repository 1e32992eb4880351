package integration_test

import (
	"cmp"
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/leader"
	"github.com/redislock/redislock/schedule"
)

// A serviceHost campaigns for a leadership and runs two scheduled jobs. One job
// runs until it is stopped, and the other returns at once.
type serviceHost struct {
	running  atomic.Int32 // of the leader and the long job
	ticks    sync.Map     // the ticks of the short job, in Unix seconds
	lastTick atomic.Int64
	stop     func()
}

func startServiceHost(t *testing.T, lk *redislock.Locker, ledger *holdLedger) *serviceHost {
	ctx, cancel := context.WithCancel(t.Context())
	var loops sync.WaitGroup
	h := &serviceHost{stop: func() { cancel(); loops.Wait() }}
	t.Cleanup(h.stop)
	work := func(ctx context.Context, name string, ended func() error) error {
		ledger.begin(name, ended)
		h.running.Add(1)
		defer h.running.Add(-1)
		<-ctx.Done()
		return ctx.Err()
	}
	loops.Go(func() {
		e := leader.New(lk, "leader", renewedTTL)
		assert.ErrorIs(t, e.Run(ctx, func(term context.Context, _ int64) error {
			return work(term, "leader", func() error { return cmp.Or(e.IsLeader(term), term.Err()) })
		}), context.Canceled)
	})
	for name, job := range map[string]func(context.Context, time.Time, *redislock.Lock) error{
		"long job": func(ctx context.Context, _ time.Time, lock *redislock.Lock) error {
			return work(ctx, lock.Name(), lock.Err)
		},
		"short job": func(_ context.Context, tick time.Time, lock *redislock.Lock) error {
			ledger.begin(lock.Name(), lock.Err)
			h.ticks.Store(tick.Unix(), nil)
			h.lastTick.Store(tick.Unix())
			return nil
		},
	} {
		loops.Go(func() {
			assert.ErrorIs(t, schedule.Run(ctx, lk, name, schedule.Every(time.Second), renewedTTL, job), context.Canceled)
		})
	}
	return h
}

// awaitInCharge waits until h leads, runs the long job and has run a new tick.
func (h *serviceHost) awaitInCharge(t *testing.T) {
	t.Helper()
	now := time.Now().Unix()
	require.Eventually(t, func() bool { return h.running.Load() == 2 && h.lastTick.Load() > now }, 2*soon, tick)
}

// ticksAlsoRunBy returns the number of later ticks that both hosts have run.
func (h *serviceHost) ticksAlsoRunBy(other *serviceHost, after time.Time) (n int) {
	for tick := range h.ticks.Range {
		if _, both := other.ticks.Load(tick); both && tick.(int64) > after.Unix() {
			n++
		}
	}
	return n
}

// With one of two replicas required, the majority goes on after the failover.
func TestServerPartitionOfLeaderAndJobs(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	p := newPartitionRig(t)
	d := p.startSentinel(t)
	type service struct {
		holdLedger
		opts          []redislock.Option
		first, second *serviceHost
	}
	plain := &service{opts: []redislock.Option{redislock.WithPrefix("plain:")}}
	strict := &service{opts: []redislock.Option{redislock.WithStrictReplicas(1, replicaWait)}}
	for _, s := range []*service{plain, strict} {
		s.first = startServiceHost(t, p.locker(p.minority, s.opts...), &s.holdLedger)
		s.first.awaitInCharge(t)
		s.second = startServiceHost(t, p.locker(p.majority, s.opts...), &s.holdLedger)
	}

	p.cutOff(t, d.Primary(t), d.Sentinels()[0])
	cut := time.Now() // a tick that is running now cannot be recorded, and may be repeated
	strict.second.awaitInCharge(t)
	plain.second.awaitInCharge(t)
	assert.Subset(t, plain.overlaps(), []string{"leader", "long job"})
	assert.True(t, eventually(func() bool { return plain.first.ticksAlsoRunBy(plain.second, cut) > 0 }))

	p.Heal()
	d.WaitReady(t, 2*soon)
	strict.second.stop()
	strict.first.awaitInCharge(t)
	assert.Empty(t, strict.overlaps())
	assert.Zero(t, strict.first.ticksAlsoRunBy(strict.second, cut))
}
