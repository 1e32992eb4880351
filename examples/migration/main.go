// Migration shows a service before and after it switches lock libraries. The
// versions run concurrently, as in a rolling update, and exclude each other.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/alicebob/miniredis/v2"
	bsm "github.com/bsm/redislock"
	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
)

const ttl = 3 * time.Second

func main() {
	server := miniredis.NewMiniRedis()
	server.ClockTTL(true) // expire keys in real time
	if err := server.Start(); err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	if err := payConcurrently(context.Background(), client, 5); err != nil {
		fmt.Println("failed:", err)
		os.Exit(1)
	}
	fmt.Println("never two at the same time")
}

var errOverlap = errors.New("two processes pay at the same time")

// payConcurrently runs all versions against one account. Each pays the
// given number of times.
func payConcurrently(ctx context.Context, client *redis.Client, times int) error {
	withBSM, withRedsync, withLock := bsm.New(client), redsync.New(goredis.NewPool(client)), newLocker(client)
	versions := map[string]func(work func(context.Context) error) error{
		"bsm/redislock":         func(work func(context.Context) error) error { return payWithBSM(ctx, withBSM, "7", work) },
		"redsync":               func(work func(context.Context) error) error { return payWithRedsync(ctx, withRedsync, "7", work) },
		"this package, polling": func(work func(context.Context) error) error { return payDuringRollout(ctx, withLock, "7", work) },
		"this package":          func(work func(context.Context) error) error { return payWithLock(ctx, withLock, "7", work) },
	}
	var processes sync.WaitGroup
	var inside atomic.Int32
	failures := make(chan error, len(versions))
	for library, pay := range versions {
		processes.Go(func() {
			var err error
			for i := 0; i < times && err == nil; i++ {
				time.Sleep(rand.N(200 * time.Millisecond)) // until the next payment is due
				err = pay(func(context.Context) error {
					defer inside.Add(-1)
					if inside.Add(1) > 1 {
						return errOverlap
					}
					time.Sleep(50 * time.Millisecond) // the work
					fmt.Println("paid under a lock of", library)
					return nil
				})
			}
			failures <- err
		})
	}
	processes.Wait()
	close(failures)
	var all error
	for err := range failures {
		all = errors.Join(all, err)
	}
	return all
}
