package redislocktest_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// pay books a payment and returns an HTTP status.
func pay(ctx context.Context, locker *redislock.Locker, order string, book func(ctx context.Context) error) int {
	err := locker.WithLock(ctx, "payment:"+order, 10*time.Second,
		func(ctx context.Context, _ *redislock.Lock) error { return book(ctx) }, redislock.WithWait(0))
	switch {
	case errors.Is(err, redislock.ErrNotAcquired):
		return http.StatusConflict // the customer has clicked twice
	case errors.Is(err, redislock.ErrNotRun):
		return http.StatusServiceUnavailable // nothing is booked without the lock
	case err == nil, errors.Is(err, redislock.ErrNotReleased):
		return http.StatusOK
	}
	return http.StatusInternalServerError
}

// This test checks that a service tells an outage from contention.
func ExampleRedis_Down() {
	r := redislocktest.New(t) // your *testing.T
	ctx := context.Background()
	book := func(context.Context) error { return nil }

	r.Down()
	fmt.Println("down: ", pay(ctx, r.Locker(), "42", book))
	r.Up()
	fmt.Println("up:   ", pay(ctx, r.Locker(), "42", book))
	r.Hold("payment:42")
	fmt.Println("taken:", pay(ctx, r.Locker(), "42", book))
	fmt.Println("down after booking:", pay(ctx, r.Locker(), "43", func(context.Context) error {
		r.Down()
		return nil
	}))
	// Output:
	// down:  503
	// up:    200
	// taken: 409
	// down after booking: 200
}
