package main

import (
	"context"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	bsm "github.com/bsm/redislock"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

type payFunc func(context.Context, *redislock.Locker, string, func(context.Context) error) error

// shareOfOld returns the fraction of payments that three old processes make on
// a hot account, beside three new ones that use pay.
func shareOfOld(t *testing.T, pay payFunc) (share float64) {
	synctest.Test(t, func(t *testing.T) {
		r := redislocktest.New(t)
		end := time.Now().Add(30 * time.Second)
		ctx, cancel := context.WithDeadline(t.Context(), end)
		defer cancel()
		var byOld, byNew atomic.Int64
		var processes sync.WaitGroup
		start := func(payments *atomic.Int64, pay func(work func(context.Context) error) error) {
			processes.Go(func() {
				for ctx.Err() == nil {
					err := pay(func(context.Context) error {
						payments.Add(1)
						time.Sleep(50 * time.Millisecond)
						return nil
					})
					// A socket can reach the deadline before ctx does.
					assert.True(t, err == nil || !time.Now().Before(end), "%v", err)
					time.Sleep(rand.N(40 * time.Millisecond))
				}
			})
		}
		for range 3 {
			old, locker := bsm.New(r.Client()), newLocker(r.Client())
			start(&byOld, func(work func(context.Context) error) error { return payWithBSM(ctx, old, "7", work) })
			start(&byNew, func(work func(context.Context) error) error { return pay(ctx, locker, "7", work) })
		}
		processes.Wait()
		share = float64(byOld.Load()) / float64(byOld.Load()+byNew.Load())
	})
	return share
}

func TestPollingDuringRolloutStarvesNoOne(t *testing.T) {
	assert.Less(t, shareOfOld(t, payWithLock), 0.1, "handoffs leave the name no free moment")
	assert.InDelta(t, 0.5, shareOfOld(t, payDuringRollout), 0.3)
}

// Hand-written code and this package can release each other's locks by token,
// unless the lock has metadata.
func TestTokensAreExchangedWithSetNX(t *testing.T) {
	const release = `if redis.call("GET", KEYS[1]) == ARGV[1] then return redis.call("DEL", KEYS[1]) end return 0`
	ctx, client := t.Context(), newClient(t)
	locker := newLocker(client)

	require.True(t, client.SetNX(ctx, "account:7", "c0ffee", time.Minute).Val())
	lock, err := locker.Resume(ctx, "7", "c0ffee", time.Minute)
	require.NoError(t, err)
	require.NoError(t, lock.Release(ctx))

	for metadata, deleted := range map[string]int64{"": 1, "host-1": 0} {
		name := "with " + metadata
		lock, err = locker.TryAcquire(ctx, name, time.Minute, redislock.WithMetadata(metadata))
		require.NoError(t, err)
		assert.Equal(t, deleted, client.Eval(ctx, release, []string{"account:" + name}, lock.Detach()).Val())
	}
}
