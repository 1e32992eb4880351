package transport

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"time"
)

const (
	// Trips is the number of round trips that a pipeline keeps in flight before
	// it queues requests. One would not keep both ends busy, and more would
	// make the batches smaller.
	Trips = 2
	// BurstSize is the queue length that starts an extra round trip, up to a
	// total of BurstTrips. Redis replies only after it has executed a whole
	// batch, so with a few large batches the server and the callers would take
	// turns idling. Batches that wait for replicas hold their connections too
	// long to burst.
	BurstSize  = 16
	BurstTrips = 6
	// BatchSize limits the requests in a batch, and batchArgs their arguments,
	// because Redis serves no other client while it executes one.
	BatchSize = 64
	batchArgs = 4096
	// Overdue is the age at which a round trip stops counting towards Trips.
	// Its connection may be stuck while others work.
	Overdue = 25 * time.Millisecond
)

// A pipeline is the Engine for one server. It works like a group commit: a
// request is sent at once if few round trips are in flight, and otherwise joins
// the next batch. Many callers thus share a few connections and system calls,
// and a lone caller never waits.
//
// go-redis does not interrupt a command when its context is canceled, so round
// trips run in their own goroutines, which the socket timeouts bound.
//
// The AutoPipeliner of go-redis is no substitute: it must be closed, it is
// shared with the rest of the program, and one stuck batch blocks all callers.
type pipeline struct {
	sender
	coalescer *coalescer

	mu       sync.Mutex
	trips    []trip // in flight, oldest first; overdue ones are dropped
	lastID   int
	queue    queue
	timerSet bool // flushOverdue is scheduled
}

// A trip is a round trip in flight.
type trip struct {
	id      int
	started time.Time
}

func (p *pipeline) NodeFor(string) (addr string, on Subscriber) { return "", p.client }

// RefreshTopology does nothing: a failover client follows its primary unaided.
func (p *pipeline) RefreshTopology(string) {}

func (p *pipeline) Shortage(string) string { return shortageOf(p.client) }

func (p *pipeline) Primaries(context.Context) ([]Processor, error) {
	return []Processor{p.client}, nil
}

func (p *pipeline) RoundTrip(_ string, calls []*Call) { p.send(calls) }

func (p *pipeline) Coalesce(n int) { p.coalescer.expect(n) }

// InFlight returns the number of round trips in flight and of queued requests.
func (p *pipeline) InFlight() (trips, queued int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.trips), p.queue.len()
}

func (p *pipeline) Start(ctx context.Context, r Request) *Call {
	c := NewCall(ctx, r)
	c.WillFinish()
	if id, ok := p.admit(c); ok {
		go p.run(id, c.self[:])
	}
	return c
}

// Do sends the request from the calling goroutine unless it has to queue.
func (p *pipeline) Do(ctx context.Context, r Request) *Call {
	c := NewCall(ctx, r)
	id, ok := p.admit(c)
	if !ok {
		<-c.Done()
		return c
	}
	defer p.endTrip(id) // even if a client hook calls runtime.Goexit
	p.send(c.self[:])
	return c
}

// admit reserves a round trip for c, or queues c and reports false.
func (p *pipeline) admit(c *Call) (id int, ok bool) {
	if p.coalescer.hold(p, c) {
		return 0, false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.queue.len() == 0 && p.hasRoom(c.Sent) {
		return p.begin(c.Sent), true
	}
	c.WillFinish()
	p.queue.push(c)
	p.flush(c.Sent)
	return 0, false
}

// startAll queues calls in one step, so that they share round trips.
func (p *pipeline) startAll(calls []*Call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, c := range calls {
		p.queue.push(c)
	}
	p.flush(time.Now())
}

// hasRoom reports whether another round trip may begin. p.mu must be held.
func (p *pipeline) hasRoom(now time.Time) bool {
	if len(p.trips) >= Trips {
		p.trips = slices.DeleteFunc(p.trips, func(t trip) bool { return now.Sub(t.started) >= p.overdue() })
	}
	return len(p.trips) < Trips || p.replicas == nil && len(p.trips) < BurstTrips && p.queue.len() >= BurstSize
}

func (p *pipeline) overdue() time.Duration {
	if p.replicas != nil {
		return Overdue + p.replicas.maxWait()
	}
	return Overdue
}

// begin records a new round trip. p.mu must be held.
func (p *pipeline) begin(now time.Time) (id int) {
	p.lastID++
	p.trips = append(p.trips, trip{p.lastID, now})
	return p.lastID
}

// endTrip ends a round trip and leaves the queue to a new goroutine.
func (p *pipeline) endTrip(id int) {
	if id, batch := p.next(id); batch != nil {
		go p.run(id, batch)
	}
}

// run sends batch and then serves the queue for as long as there is room.
func (p *pipeline) run(id int, batch []*Call) {
	growStack(0)
	defer func() {
		if batch != nil { // a client hook called runtime.Goexit
			p.endTrip(id)
		}
	}()
	for batch != nil {
		p.send(batch)
		if len(batch) > 1 {
			runtime.Gosched() // let the callers queue their next requests
		}
		id, batch = p.next(id)
	}
}

// next ends a round trip and, if it can, begins another from the queue.
func (p *pipeline) next(ended int) (id int, batch []*Call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.trips = slices.DeleteFunc(p.trips, func(t trip) bool { return t.id == ended })
	if p.queue.len() == 0 {
		return 0, nil
	}
	now := time.Now()
	if !p.hasRoom(now) {
		return 0, nil
	}
	return p.begin(now), p.queue.popBatch()
}

// flush starts as many batches as there is room for. If requests remain, it
// runs again when the oldest round trip is overdue. p.mu must be held.
func (p *pipeline) flush(now time.Time) {
	for p.queue.len() > 0 && p.hasRoom(now) {
		go p.run(p.begin(now), p.queue.popBatch())
	}
	if p.queue.len() > 0 && !p.timerSet {
		p.timerSet = true
		time.AfterFunc(p.overdue()-now.Sub(p.trips[0].started), p.flushOverdue)
	}
}

func (p *pipeline) flushOverdue() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timerSet = false
	p.flush(time.Now())
}

// growStack grows the stack of a new goroutine to the size that a round trip
// needs while it is still nearly empty. Growing it deep inside go-redis means
// adjusting every frame, which costs more than the request itself (see
// BenchmarkSeparateNames). A long-lived goroutine would avoid the cost, but a
// Locker has no Close to stop it.
//
//go:noinline
func growStack(zero int) byte {
	var frame [14 << 10]byte
	return frame[zero]
}
