package docs

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// The pages quote the code in this file; see TestPageSnippets.

func rebuildReport(ctx context.Context, locker *redislock.Locker, rebuild func(context.Context) error) (err error) {
	lock, err := locker.Acquire(ctx, "report", time.Minute, redislock.WithWait(10*time.Second))
	if err != nil {
		return err
	}
	// err is the function's named result.
	defer func() { err = errors.Join(err, lock.Release(context.WithoutCancel(ctx))) }()

	held, cancel := lock.Context(ctx) // ends with the lock
	defer cancel()
	return rebuild(held)
}

func TestDeferredReleaseReportsItsResult(t *testing.T) {
	r := redislocktest.New(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	require.NoError(t, rebuildReport(ctx, r.Locker(), func(context.Context) error {
		cancel()
		return nil
	}))
	require.ErrorIs(t, rebuildReport(t.Context(), r.Locker(), func(context.Context) error {
		r.Lose("report")
		return nil
	}), redislock.ErrNotHeld)
}

func packOrder(ctx context.Context, locker *redislock.Locker, order string, pack func(ctx context.Context) error) error {
	return locker.WithLock(ctx, "order:"+order, 30*time.Second, func(ctx context.Context, _ *redislock.Lock) error {
		return pack(ctx)
	})
}

func TestPackingStopsWhenTheLockIsLost(t *testing.T) {
	r := redislocktest.New(t)
	err := packOrder(t.Context(), r.Locker(), "42", func(ctx context.Context) error {
		r.Lose("order:42")
		<-ctx.Done()
		return context.Cause(ctx)
	})
	require.ErrorIs(t, err, redislock.ErrLost)
}

func TestPackingMayTakeLongerThanTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := redislocktest.New(t)
		err := packOrder(t.Context(), r.Locker(), "42", func(ctx context.Context) error {
			time.Sleep(time.Hour) // passes in milliseconds
			return ctx.Err()
		})
		require.NoError(t, err)
	})
}

func transfer(ctx context.Context, locker *redislock.Locker, from, to string, move func(ctx context.Context) error) error {
	accounts := []string{"account:" + from, "account:" + to}
	return locker.WithLocks(ctx, accounts, 30*time.Second,
		func(ctx context.Context, _ *redislock.Locks) error { return move(ctx) })
}

func TestOpposingTransfersDoNotDeadlock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker := redislocktest.New(t).Locker()
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		move := func(context.Context) error { return work(ctx, nil) }
		require.Equal(t, 100*time.Second, runConcurrently(t, 50,
			func() error { return transfer(ctx, locker, "a", "b", move) },
			func() error { return transfer(ctx, locker, "b", "a", move) }))
	})
}

// work takes one second.
func work(context.Context, *redislock.Lock) error {
	time.Sleep(time.Second)
	return nil
}

// runConcurrently runs n copies of each call and returns the time taken, in
// whole seconds.
func runConcurrently(t *testing.T, n int, calls ...func() error) time.Duration {
	start := time.Now()
	var wg sync.WaitGroup
	for _, call := range slices.Repeat(calls, n) {
		wg.Go(func() {
			if err := call(); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	return time.Since(start).Truncate(time.Second)
}

func readCatalog(ctx context.Context, locker *redislock.Locker, read func(context.Context, *redislock.Lock) error) error {
	return locker.WithLock(ctx, "catalog", 30*time.Second, read, redislock.WithShared())
}

func writeCatalog(ctx context.Context, locker *redislock.Locker, write func(context.Context, *redislock.Lock) error) error {
	return locker.WithLock(ctx, "catalog", 30*time.Second, write)
}

func renderVideo(ctx context.Context, locker *redislock.Locker, render func(context.Context, *redislock.Lock) error) error {
	return locker.WithLock(ctx, "render", 30*time.Second, render, redislock.WithLimit(3))
}

func TestSharedCatalog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker := redislocktest.New(t).Locker()
		read := func() error { return readCatalog(t.Context(), locker, work) }
		write := func() error { return writeCatalog(t.Context(), locker, work) }
		require.Equal(t, time.Second, runConcurrently(t, 5, read), "readers overlap")
		require.Equal(t, 2*time.Second, runConcurrently(t, 1, read, write), "a writer runs alone")
	})
}

func TestSharedRenderPermits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		locker := redislocktest.New(t).Locker()
		render := func() error { return renderVideo(t.Context(), locker, work) }
		require.Equal(t, 4*time.Second, runConcurrently(t, 12, render), "three run at a time")
	})
}

func stopService(stop context.CancelFunc, workers *sync.WaitGroup, locker *redislock.Locker, client *redis.Client) error {
	stop()
	workers.Wait()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	return errors.Join(locker.Drain(ctx), client.Close())
}

func TestStoppedServiceLeavesNoLock(t *testing.T) {
	client, server := startRedis(t)
	locker := redislock.New(client)
	ctx, stop := context.WithCancel(t.Context())
	var workers sync.WaitGroup
	for range 8 {
		workers.Go(func() {
			_ = packOrder(ctx, locker, "42", func(ctx context.Context) error {
				<-ctx.Done()
				return nil
			})
		})
	}
	locked := func() bool { return server.Exists("lock:order:42") }
	require.Eventually(t, locked, 10*time.Second, time.Millisecond)
	require.NoError(t, stopService(stop, &workers, locker, client))
	require.False(t, locked())
}

func printOrders(ctx context.Context, locker *redislock.Locker, w io.Writer) error {
	for info, err := range locker.List(ctx, "order:*") {
		if err != nil {
			return err
		}
		fmt.Fprintf(w, "%s: held by %q, %d waiting\n", info.Name, info.Metadata, info.Waiters)
	}
	return nil
}

func TestPrintOrders(t *testing.T) {
	r := redislocktest.New(t)
	r.Hold("report")
	_, err := r.Locker().Acquire(t.Context(), "order:42", time.Minute, redislock.WithMetadata("web1"))
	require.NoError(t, err)
	var out strings.Builder
	require.NoError(t, printOrders(t.Context(), r.Locker(), &out))
	require.Equal(t, "order:42: held by \"web1\", 0 waiting\n", out.String())
}
