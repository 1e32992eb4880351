// Orders charges each order exactly once, despite duplicate deliveries and a
// worker that is paused past its lease. The lock keeps the workers apart, and
// the database rejects the paused worker's fence.
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"os"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/redislock/redislock"
)

func main() {
	if err := run(context.Background(), os.Stdout); err != nil {
		log.Fatal(err)
	}
}

func run(ctx context.Context, out io.Writer) error {
	server, err := miniredis.Run()
	if err != nil {
		return err
	}
	defer server.Close()
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	orders := []string{"41", "42", "43", "44"}
	db, err := openStore(ctx, orders)
	if err != nil {
		return err
	}
	defer db.db.Close()
	newWorker := func(authorize func(context.Context, string) error) *worker {
		return &worker{locker: redislock.New(client), store: db, authorize: authorize}
	}

	// One worker stops in the middle of an order. Its lease ends, and a second
	// worker reads the order. The first then wakes up and writes.
	paused, reread, awake := make(chan struct{}), make(chan struct{}), make(chan struct{})
	group, groupCtx := errgroup.WithContext(ctx)
	group.Go(func() error {
		defer close(awake)
		err := newWorker(func(context.Context, string) error {
			fmt.Fprintln(out, "worker 1 is paused while it holds order 42")
			server.FastForward(ttl)
			close(paused)
			return await(groupCtx, reread)
		}).process(groupCtx, "42")
		if !errors.Is(err, errStale) || !errors.Is(err, redislock.ErrNotHeld) {
			return errors.Join(errors.New("worker 1 was not rejected"), err)
		}
		fmt.Fprintln(out, "worker 1 wakes up: the database rejects its fence, and WithLock returns ErrNotHeld")
		return nil
	})
	group.Go(func() error {
		if err := await(groupCtx, paused); err != nil {
			return err
		}
		return newWorker(func(ctx context.Context, _ string) error {
			fmt.Fprintln(out, "worker 2 gets the lock and finds order 42 not charged")
			close(reread)
			return await(ctx, awake)
		}).process(groupCtx, "42")
	})
	if err := group.Wait(); err != nil {
		return err
	}

	// Three workers each receive every order.
	var deliveries errgroup.Group
	for range 3 {
		w := newWorker(func(context.Context, string) error { return nil })
		for _, order := range orders {
			deliveries.Go(func() error { return w.process(ctx, order) })
		}
	}
	if err := deliveries.Wait(); err != nil {
		return err
	}
	n, err := db.chargedOnce(ctx)
	fmt.Fprintf(out, "%d of %d orders were charged exactly once\n", n, len(orders))
	return err
}

func await(ctx context.Context, event <-chan struct{}) error {
	select {
	case <-event:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
