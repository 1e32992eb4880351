package schedule_test

import (
	"context"
	"fmt"
	"log"
	"log/slog"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/schedule"
)

func Example() {
	server, err := miniredis.Run()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	ctx, shutDown := context.WithCancel(context.Background())
	defer shutDown()

	// Every host makes the same call. Failed jobs go to the logger.
	locker := redislock.New(client, redislock.WithLogger(slog.Default()))
	err = schedule.Run(ctx, locker, "report", schedule.Every(time.Second), 30*time.Second,
		func(ctx context.Context, tick time.Time, lock *redislock.Lock) error {
			fmt.Println("nanoseconds of the tick:", tick.Nanosecond())
			shutDown()
			return nil
		})
	fmt.Println(err)
	// Output:
	// nanoseconds of the tick: 0
	// context canceled
}

// A host that starts after a tick was due runs it, unless it is complete.
func ExampleCatchUp() {
	server, err := miniredis.Run()
	if err != nil {
		log.Fatal(err)
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	ctx, shutDown := context.WithCancel(context.Background())
	defer shutDown()

	daily := schedule.CatchUp(schedule.Every(24*time.Hour), 24*time.Hour)
	err = schedule.Run(ctx, redislock.New(client), "report", daily, 30*time.Second,
		func(ctx context.Context, tick time.Time, lock *redislock.Lock) error {
			fmt.Println("the report that was due at", tick.UTC().Format("15:04 MST"))
			shutDown()
			return nil
		})
	fmt.Println(err)
	// Output:
	// the report that was due at 00:00 UTC
	// context canceled
}
