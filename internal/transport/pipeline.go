package transport

import (
	"context"
	"slices"
	"sync"
	"time"
)

// A pipeline batches the calls of one lane. It works like a group commit: a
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
	limits
	coalescer *coalescer

	mu       sync.Mutex
	trips    []trip // in flight, oldest first
	lastID   int
	queue    queue
	timerSet bool // flushLater is scheduled

	lastReply time.Time // the end of the last round trip that was not overdue
	lastLoad  int       // the load just before then

	pause     time.Duration // after the last failed batch in the background
	notBefore time.Time     // the end of that pause
}

// A trip is a round trip in flight.
type trip struct {
	id      int
	size    int // requests
	started time.Time
}

// InFlight returns the number of round trips in flight and of queued requests.
func (p *pipeline) InFlight() (trips, queued int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.trips), p.queue.len()
}

func (p *pipeline) Start(ctx context.Context, r Request) *Call {
	c := NewCall(ctx, r)
	c.MakeAsync()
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
	GrowStack(0)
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
	if p.queue.len() == 0 && p.hasRoom(1, c.Sent) {
		return p.begin(1, c.Sent), true
	}
	c.MakeAsync()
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

// hasRoom reports whether another round trip may begin for the given number of
// waiting requests. p.mu must be held.
func (p *pipeline) hasRoom(waiting int, now time.Time) bool {
	active := len(p.youngerThan(p.overdue, now))
	return (active < Trips || active < p.burstTrips && waiting >= p.minBatch(waiting, now)) &&
		len(p.youngerThan(forgetAfter, now)) < p.tripLimit(waiting) && !now.Before(p.notBefore)
}

// tripLimit returns how many round trips may be in flight, overdue ones included.
//
// Every round trip to a distant server becomes overdue, so new ones may begin
// faster than the pool can carry them. They would queue in the client for seconds,
// with a request or two each. So beyond the connections that the client may have,
// requests wait here until a round trip ends. A full batch leaves anyway, since only
// the client's timeouts end some requests in an outage.
func (p *pipeline) tripLimit(waiting int) int {
	if waiting >= p.batchSize {
		return p.maxTrips
	}
	return min(p.poolSize+pipelinePoolSize, p.maxTrips)
}

// minBatch returns how many waiting requests are worth a round trip beyond
// Trips. p.mu must be held.
//
// Eight callers never queue BurstSize requests. On two round trips they would
// form three groups, of which one always waits. So a share of the load is
// enough. The load before the last reply counts too, because the callers that it
// answered tend to return. The first should not take a round trip for itself.
//
// Small batches pay only if connections are at hand. After an idle spell, as at
// the tick of a whole fleet, each might dial one. Beyond the size of the pool
// they would queue in the client, where an urgent request cannot overtake them.
func (p *pipeline) minBatch(waiting int, now time.Time) int {
	if now.Sub(p.lastReply) >= p.overdue || len(p.trips) >= p.poolSize {
		return BurstSize
	}
	load := max(p.load(waiting, now), p.lastLoad)
	return min((load+loadShares-1)/loadShares, BurstSize)
}

// load adds the requests in flight to the waiting ones. It leaves out overdue
// requests, whose callers will not return soon. p.mu must be held.
func (p *pipeline) load(waiting int, now time.Time) int {
	load := waiting
	for _, t := range p.youngerThan(p.overdue, now) {
		load += t.size
	}
	return load
}

// youngerThan returns the newest round trips. p.mu must be held.
func (p *pipeline) youngerThan(age time.Duration, now time.Time) []trip {
	i := len(p.trips)
	for i > 0 && now.Sub(p.trips[i-1].started) < age {
		i--
	}
	return p.trips[i:]
}

// begin records a new round trip. p.mu must be held.
func (p *pipeline) begin(size int, now time.Time) (id int) {
	if n := len(p.trips); n > 0 && now.Before(p.trips[n-1].started) {
		now = p.trips[n-1].started // the caller read the clock before locking
	}
	p.lastID++
	p.trips = append(p.trips, trip{p.lastID, size, now})
	return p.lastID
}

// beginBatch begins a round trip from the queue. p.mu must be held.
func (p *pipeline) beginBatch(now time.Time) (id int, batch []*Call) {
	batch = p.queue.popBatch(p.batchSize, p.batchWeight)
	return p.begin(len(batch), now), batch
}

// endTrip ends a round trip and leaves the queue to a new goroutine.
func (p *pipeline) endTrip(id int) {
	if id, batch := p.next(id); batch != nil {
		go p.run(id, batch)
	}
}

// run sends batch and then serves the queue for as long as there is room.
func (p *pipeline) run(id int, batch []*Call) {
	GrowStack(0)
	defer func() {
		if batch != nil { // a client hook called runtime.Goexit
			p.endTrip(id)
		}
	}()
	for batch != nil {
		if p.background {
			p.sendInBackground(batch)
		} else {
			p.send(batch)
		}
		id, batch = p.next(id)
	}
}

// sendInBackground is like send, but lengthens the pause between batches if every
// call that was sent has failed, so that a backlog does not hammer a server that
// is down.
func (p *pipeline) sendInBackground(batch []*Call) {
	p.send(batch)
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case slices.ContainsFunc(batch, func(c *Call) bool { return c != nil && c.Err == nil }):
		p.pause, p.notBefore = 0, time.Time{}
	case batch[0] != nil: // send moves the calls that it did not drop to the front
		p.pause = min(max(2*p.pause, minPause), maxPause)
		p.notBefore = time.Now().Add(p.pause)
	}
}

// next ends a round trip and, if it can, begins another from the queue.
func (p *pipeline) next(ended int) (id int, batch []*Call) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now, waiting := time.Now(), p.queue.len()
	isEnded := func(t trip) bool { return t.id == ended }
	if slices.ContainsFunc(p.youngerThan(p.overdue, now), isEnded) {
		p.lastReply, p.lastLoad = now, p.load(waiting, now)
	}
	p.trips = slices.DeleteFunc(p.trips, isEnded)
	if waiting == 0 || !p.hasRoom(waiting, now) {
		return 0, nil
	}
	return p.beginBatch(now)
}

// flush starts as many batches as there is room for. If requests remain, it
// runs again when there may be more room. p.mu must be held.
func (p *pipeline) flush(now time.Time) {
	for p.queue.len() > 0 && p.hasRoom(p.queue.len(), now) {
		go p.run(p.beginBatch(now))
	}
	if p.queue.len() > 0 && !p.timerSet {
		p.timerSet = true
		delay := minPause
		if active := p.youngerThan(p.overdue, now); len(active) >= Trips {
			delay = p.overdue - now.Sub(active[0].started)
		}
		time.AfterFunc(delay, p.flushLater)
	}
}

func (p *pipeline) flushLater() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.timerSet = false
	p.flush(time.Now())
}

// GrowStack grows the stack of a new goroutine to the size that a round trip
// needs while it is still nearly empty. Growing it deep inside go-redis means
// adjusting every frame, which costs more than the request itself (see
// BenchmarkSeparateNames). A long-lived goroutine would avoid the cost, but a
// Locker has no Close to stop it.
//
//go:noinline
func GrowStack(zero int) byte {
	var frame [8 << 10]byte
	return frame[zero]
}
