package leader_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/leader"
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

	election := leader.New(redislock.New(client), "indexer", 15*time.Second)
	err = election.Run(ctx, func(ctx context.Context, term int64) error {
		fmt.Println("leading:", election.IsLeader(ctx) == nil)
		shutDown()
		<-ctx.Done() // work until the term ends
		// An error would end Run. Log it instead, to stay in the election.
		return nil
	})
	fmt.Println(err)
	// Output:
	// leading: true
	// context canceled
}
