package transport

import (
	"sync"
	"sync/atomic"
	"time"
)

// coalesceLimit is the longest that a coalescer holds a request.
const coalesceLimit = time.Millisecond

// A coalescer holds back an announced burst of requests so that they share a
// round trip. Otherwise the first two would be sent alone and the rest would
// wait for them. All pipelines of an engine share one coalescer, so callers
// need not know where each request goes.
//
// It is best effort: unrelated requests count towards the burst, and a burst
// announced during another is ignored.
type coalescer struct {
	expected atomic.Int32 // requests still to come

	mu    sync.Mutex
	calls map[*pipeline][]*Call
	timer *time.Timer
}

// expect announces a burst of n requests.
func (co *coalescer) expect(n int) {
	if n < 2 {
		return
	}
	co.mu.Lock()
	defer co.mu.Unlock()
	if co.active() {
		return
	}
	co.expected.Store(int32(n))
	co.calls = make(map[*pipeline][]*Call, 1)
	co.timer = time.AfterFunc(coalesceLimit, co.expire)
}

func (co *coalescer) active() bool { return co.expected.Load() > 0 }

// hold adds c to the current burst, and reports false if there is none.
func (co *coalescer) hold(p *pipeline, c *Call) bool {
	if !co.active() {
		return false
	}
	co.mu.Lock()
	defer co.mu.Unlock()
	if !co.active() {
		return false
	}
	c.MakeAsync()
	co.calls[p] = append(co.calls[p], c)
	if co.expected.Add(-1) == 0 {
		co.flush()
	}
	return true
}

func (co *coalescer) expire() {
	co.mu.Lock()
	defer co.mu.Unlock()
	co.expected.Store(0)
	co.flush()
}

// flush passes the held calls to their pipelines. co.mu must be held.
func (co *coalescer) flush() {
	co.timer.Stop()
	for p, calls := range co.calls {
		p.startAll(calls)
	}
	co.calls = nil
}
