// Quickstart runs two workers that contend for one lock on an embedded Redis.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"sync"
	"syscall"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redislock/redislock"
	"github.com/redis/go-redis/v9"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	server := miniredis.NewMiniRedis()
	server.ClockTTL(true) // expire keys in real time
	if err := server.Start(); err != nil {
		log.Fatal(err)
	}
	client := redis.NewClient(&redis.Options{Addr: server.Addr()}) // or your server, e.g. "localhost:6379"
	var order row
	var workers sync.WaitGroup
	for _, name := range []string{"alice", "bob"} {
		locker := redislock.New(client) // each worker simulates a process, with its own Locker
		workers.Go(func() {
			err := locker.WithLock(ctx, "order:42", 30*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
				fmt.Println(name, "holds the lock, fence", lock.Fence())
				defer fmt.Println(name, "gives it back")
				select {
				case <-time.After(time.Second): // the work
					return order.write(lock.Fence())
				case <-ctx.Done(): // the lock was lost, or the program is shutting down
					return context.Cause(ctx)
				}
			})
			if err != nil {
				fmt.Println(name, "failed:", err)
			}
		})
	}
	workers.Wait()
	if ctx.Err() != nil {
		os.Exit(1) // both locks are released
	}
	// A worker that was paused past its lease still has an older fence.
	if err := order.write(order.fence - 1); err != nil {
		fmt.Println("a paused worker's late write is rejected:", err)
	}
}

type row struct{ fence int64 } // simulates a database row with an atomic fence check

func (r *row) write(fence int64) error {
	if fence < r.fence {
		return fmt.Errorf("fence %d is older than %d", fence, r.fence)
	}
	r.fence = fence
	return nil
}
