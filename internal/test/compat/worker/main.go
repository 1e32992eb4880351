// Worker is one process of a mixed fleet. It serves the methods of [Worker] as
// JSON-RPC on standard input and output, and exits when its input is closed.
//
// Usage:
//
//	worker LOCK ADDRESS...
//
// Several addresses form a quorum.
//
// To add an operation, add a method to Worker. A build against a release sets
// the tag "release_COMMIT"; use it to exclude files that need a newer API.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os"
	"sync"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/redis/go-redis/v9/logging"

	"github.com/redislock/redislock"
)

// ttl outlasts every test, so that expiry cannot hide a failed handoff.
const ttl = 10 * time.Minute

// options configures the Locker. The node timeout allows for a busy machine.
var options = []redislock.Option{redislock.WithNodeTimeout(5 * time.Second)}

func main() {
	if len(os.Args) < 3 {
		log.Fatal("usage: worker LOCK ADDRESS...")
	}
	logging.Disable() // go-redis logs every failed dial to a stopped node
	locker, err := newLocker(os.Args[2:])
	if err != nil {
		log.Fatal(err)
	}
	if err := rpc.Register(&Worker{locker: locker, name: os.Args[1]}); err != nil {
		log.Fatal(err)
	}
	jsonrpc.ServeConn(struct {
		io.Reader
		io.WriteCloser
	}{os.Stdin, os.Stdout})
}

func newLocker(addrs []string) (*redislock.Locker, error) {
	var clients []redislock.Client
	for _, addr := range addrs {
		clients = append(clients, redis.NewClient(&redis.Options{Addr: addr}))
	}
	if len(clients) == 1 {
		return redislock.New(clients[0], options...), nil
	}
	return redislock.NewQuorum(clients, options...)
}

// A Worker operates on one lock name. Calls run concurrently, and refer to an
// acquisition by its fencing token.
type Worker struct {
	locker *redislock.Locker
	name   string
	held   sync.Map // fencing token to *redislock.Lock
}

// Acquire waits for the lock.
func (w *Worker) Acquire(metadata string, fence *int64) (err error) {
	*fence, err = w.track(w.locker.Acquire(context.Background(), w.name, ttl, redislock.WithMetadata(metadata)))
	return err
}

// TryAcquire acquires the lock if it is free.
func (w *Worker) TryAcquire(metadata string, fence *int64) (err error) {
	*fence, err = w.track(w.locker.TryAcquire(context.Background(), w.name, ttl, redislock.WithMetadata(metadata)))
	return err
}

// Extend renews the lease of an acquisition.
func (w *Worker) Extend(fence int64, _ *struct{}) error {
	lock, ok := w.held.Load(fence)
	if !ok {
		return fmt.Errorf("no lock with fencing token %d", fence)
	}
	return lock.(*redislock.Lock).Extend(context.Background(), ttl)
}

// Release releases an acquisition.
func (w *Worker) Release(fence int64, _ *struct{}) error {
	lock, ok := w.held.LoadAndDelete(fence)
	if !ok {
		return fmt.Errorf("no lock with fencing token %d", fence)
	}
	return lock.(*redislock.Lock).Release(context.Background())
}

// Inspect reports the state of the lock.
func (w *Worker) Inspect(_ struct{}, info *redislock.Info) (err error) {
	*info, err = w.locker.Inspect(context.Background(), w.name)
	return err
}

// track records a successful acquisition and returns its fencing token.
func (w *Worker) track(lock *redislock.Lock, err error) (int64, error) {
	if err != nil {
		return 0, err
	}
	w.held.Store(lock.Fence(), lock)
	return lock.Fence(), nil
}
