package integration_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/leader"
)

func runTick(t *testing.T, lk *redislock.Locker, name string, tick int64, job func()) (bool, error) {
	return lk.Once(t.Context(), name, time.Unix(tick, 0), time.Minute, func(context.Context, *redislock.Lock) error {
		job()
		return nil
	})
}

func assertTick(t *testing.T, lk *redislock.Locker, name string, tick int64, runs bool, job func()) {
	t.Helper()
	ran, err := runTick(t, lk, name, tick, job)
	assert.NoError(t, err)
	assert.Equal(t, runs, ran)
}

func TestServerOnceAndElection(t *testing.T) {
	t.Parallel()
	forEachDeployment(t, func(t *testing.T, locker func(...redislock.Option) *redislock.Locker, _ *logRecorder) {
		const ticks = 10
		var runs, lastTerm atomic.Int64
		var hosts sync.WaitGroup
		for range 3 {
			lk := locker()
			hosts.Go(func() {
				for tick := range int64(ticks) {
					_, err := runTick(t, lk, "job", tick, func() { assert.Equal(t, tick+1, runs.Add(1)) })
					assert.NoError(t, err)
				}
				assert.Equal(t, errCallback, leader.New(lk, "leader", time.Minute).Run(t.Context(), func(_ context.Context, term int64) error {
					assert.Less(t, lastTerm.Swap(term), term)
					return errCallback
				}))
			})
		}
		hosts.Wait()
		require.EqualValues(t, ticks, runs.Load())
		last, err := locker().LastTick(t.Context(), "job")
		require.NoError(t, err)
		require.EqualValues(t, ticks-1, last.Unix())
	})
}

func TestServerOnceRecordsAfterSlotMigration(t *testing.T) {
	t.Parallel()
	c := newClusterRig(t)
	for tick, lk := range []*redislock.Locker{c.locker(t), c.locker(t)} { // without and with a record
		running, split := make(chan struct{}), make(chan struct{})
		wait := goCall(func() (bool, error) {
			return runTick(t, lk, "a", int64(tick), func() { close(running); <-split })
		})
		await(t, running, "the job")
		m := c.BeginMigration(t, keyOf("a"), c.otherPrimaries(t, keyOf("a"))[0])
		m.MoveKeys(t, keyOf("a"))
		close(split)
		time.Sleep(time.Second) // outlast the client's own retries
		m.Finish(t)
		_, err := wait(t)
		require.NoError(t, err)
		assertTick(t, lk, "a", int64(tick), false, t.Fail)
	}
}

func TestServerOnceSurvivesSentinelFailover(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	d := redisserver.StartSentinel(t, 1)
	assertTick(t, redislock.New(d.Client(t), redislock.WithReplicas(1, patience)), "a", 1, true, func() {})
	d.Failover(t)
	lk := redislock.New(d.Client(t))
	assertTick(t, lk, "a", 1, false, t.Fail)
	assertTick(t, lk, "a", 2, true, func() {})
}

func TestServerOnceReportsUnreplicatedRecord(t *testing.T) {
	t.Parallel()
	r := newReplicaRig(t, 1)
	ran, err := runTick(t, r.replicatedLocker(t, 1, 3*time.Second), "a", 1, r.replicas[0].Kill)
	require.True(t, ran)
	require.ErrorIs(t, err, redislock.ErrNotReplicated)
	assertTick(t, r.locker(t), "a", 1, false, t.Fail)
}

func TestServerOnceRecordsUnderACLAndOutOfMemory(t *testing.T) {
	t.Parallel()
	server := redisserver.Start(t)
	lk := newRigOn(t, server).user(t, aclRules()...)
	for _, name := range []string{"a", "{tag}a"} {
		assertTick(t, lk, name, 1, true, func() { server.Do(t, "config", "set", "maxmemory", 1) })
		server.Do(t, "config", "set", "maxmemory", 0)
		assertTick(t, lk, name, 1, false, t.Fail)
	}
}

func TestServerElectionStopsWithoutPermission(t *testing.T) {
	t.Parallel()
	for _, rule := range []string{"+evalsha", "+set", "+time", "~{lock:*"} {
		ctx, cancel := context.WithTimeout(t.Context(), soon)
		err := leader.New(newRig(t).user(t, aclRules(rule)...), "a", time.Minute).Run(ctx, func(context.Context, int64) error {
			return fmt.Errorf("elected without %s", rule)
		})
		cancel()
		require.ErrorIs(t, err, redislock.ErrNotRun, rule)
	}
}

var errCallback = errors.New("fn failed")
