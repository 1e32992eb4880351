// Package dispatch calls the logger and observers from a queue.
package dispatch

import (
	"context"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/deadline"
)

const (
	// waitLimit bounds how long a slow handler can delay Wait.
	waitLimit = 250 * time.Millisecond
	// waitGrace is the bound once the caller's context has ended.
	waitGrace = 10 * time.Millisecond
)

// A Queue passes items in order to user code, which may be slow and must not
// hold up timers, waiters or subscriptions. It runs one goroutine, and only
// while it has items.
type Queue[T any] struct {
	Handle  func(T)       // must recover its own panics
	Dropped func(n int) T // returns an item that stands for n dropped ones

	mu      sync.Mutex
	items   []*item[T]
	current *item[T] // the item being handled
	running bool     // the goroutine exists
	dropped int      // items dropped since the last call of Dropped
}

type item[T any] struct {
	value   T
	handled chan struct{} // closed after Handle; allocated by Drained
}

// Add queues value, or drops it if limit items are queued already. It does not
// block.
func (q *Queue[T]) Add(value T, limit int) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.items) >= limit {
		q.dropped++
		return
	}
	q.items = append(q.items, &item[T]{value: value})
	if !q.running {
		q.running = true
		go q.work()
	}
}

// work handles items until the queue is empty.
func (q *Queue[T]) work() {
	returned := false
	defer func() {
		if !returned {
			go q.work() // Handle called runtime.Goexit
		}
	}()
	for item := q.next(); item != nil; item = q.next() {
		q.Handle(item.value)
	}
	returned = true
}

// next marks the current item as handled and returns the next one. If it
// returns nil, the goroutine must exit.
func (q *Queue[T]) next() *item[T] {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.current != nil && q.current.handled != nil {
		close(q.current.handled)
	}
	switch {
	case len(q.items) > 0:
		q.current, q.items[0] = q.items[0], nil
		q.items = q.items[1:]
	case q.dropped > 0:
		q.current = &item[T]{value: q.Dropped(q.dropped)}
		q.dropped = 0
	default:
		q.current, q.items, q.running = nil, nil, false
	}
	return q.current
}

// Drained returns a channel that is closed when the items queued so far have
// been handled, or nil if there are none.
func (q *Queue[T]) Drained() <-chan struct{} {
	q.mu.Lock()
	defer q.mu.Unlock()
	item := q.current
	if n := len(q.items); n > 0 {
		item = q.items[n-1]
	}
	switch {
	case item == nil:
		return nil
	case item.handled == nil:
		item.handled = make(chan struct{})
	}
	return item.handled
}

// Wait waits briefly for the items queued so far to be handled. Locker methods
// call it before they return, since the program may then exit.
func (q *Queue[T]) Wait(ctx context.Context) {
	if handled := q.Drained(); handled != nil {
		w := deadline.Budget{Cancel: ctx.Done(), Grace: waitGrace, Limit: waitLimit}
		w.Wait(handled)
	}
}
