package lease

import (
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/window"
)

// Clocks detects leases that expire while the machine is suspended. Timers use
// the monotonic clock, which stops during a suspension, so a term's own timer
// would fire late. Clocks therefore checks every term against the wall clock
// once a second, using one shared timer.
//
// Checking only after a clock jump would save about 0.3% of a core at 10,000
// terms, but would require tracking the jumps since each timer was set.
//
// The zero value is ready to use.
type Clocks struct {
	// Now returns the current time. If nil, [time.Now] is used. Tests set it to
	// simulate a suspension. It must not change while terms are watched.
	Now func() time.Time

	expiries window.Timers // thousands of leases may end at once

	calls   atomic.Int64 // calls in flight; see Begin
	ticking atomic.Bool  // written with mu held

	mu    sync.Mutex
	head  *Term  // intrusive list, for cheap insertion and removal
	n     int    // length of the list
	marks []mark // oldest first; non-empty once ticking has started

	setback atomic.Int64 // total nanoseconds the wall clock was set back
	jumps   atomic.Int64 // number of clock jumps detected
}

// A mark records a clock jump, or the start of ticking.
type mark struct {
	at      time.Time
	setback int64 // Clocks.setback at that time
}

const (
	clockPause = time.Second // interval between ticks
	maxMarks   = 16          // more jumps than one round trip will see
)

func (c *Clocks) now() time.Time {
	if c.Now != nil {
		return c.Now()
	}
	return time.Now()
}

// Watched returns the number of terms that have not ended.
func (c *Clocks) Watched() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.n
}

// Begin starts watching the clocks for a call that may be granted a lease. A
// lease starts before its request is sent, and by the time the reply arrives
// the machine may have been suspended and its clock set back again. The caller
// must call End once it has started the term or given up.
func (c *Clocks) Begin() {
	c.calls.Add(1)
	if !c.ticking.Load() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.startTicking()
	}
}

// End marks the end of a call registered with Begin.
func (c *Clocks) End() { c.calls.Add(-1) }

// Jumps returns the number of suspensions and wall clock changes detected so
// far. Detection takes up to a second.
func (c *Clocks) Jumps() int64 { return c.jumps.Load() }

// startTicking starts the periodic check if it is stopped. c.mu must be held.
func (c *Clocks) startTicking() {
	if c.ticking.Load() {
		return
	}
	c.marks = append(c.marks[:0], mark{c.now(), c.setback.Load()})
	c.ticking.Store(true)
	time.AfterFunc(clockPause, c.tick)
}

// watch adds t to the list. It must be called before t's timer is set.
func (c *Clocks) watch(t *Term) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t.watched, t.next = true, c.head
	if c.head != nil {
		c.head.prev = t
	}
	c.head = t
	c.n++
	c.startTicking()
}

// unwatch removes t from the list. It is idempotent.
func (c *Clocks) unwatch(t *Term) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !t.watched {
		return
	}
	if t.next != nil {
		t.next.prev = t.prev
	}
	if t.prev != nil {
		t.prev.next = t.next
	} else {
		c.head = t.next
	}
	t.watched, t.prev, t.next = false, nil, nil
	c.n--
}

// tick checks the terms that are close to expiry. It does so without holding
// c.mu, because an expired term removes itself from the list.
func (c *Clocks) tick() {
	terms := c.due()
	now := c.now() // read once; a reading per term would dominate the cost
	for _, t := range terms {
		if t.needsCheck(now) {
			t.check()
		}
	}
}

// due returns the watched terms and schedules the next tick if any term or call
// is active. Ticking stops only here, not when the last term ends, so that
// short-lived terms do not restart the timer each time.
func (c *Clocks) due() []*Term {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ticking.Store(false) // clear first, so a concurrent Begin restarts ticking
	if c.n == 0 && c.calls.Load() == 0 {
		return nil
	}
	c.ticking.Store(true)
	time.AfterFunc(clockPause, c.tick)
	c.compare()
	terms := make([]*Term, 0, c.n)
	for t := c.head; t != nil; t = t.next {
		terms = append(terms, t)
	}
	return terms
}

// setbackAt returns the total known amount, in nanoseconds, by which the wall
// clock had been set back at the given time.
func (c *Clocks) setbackAt(at time.Time) int64 {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.marks[len(c.marks)-1]
	switch setback := last.lag(at); {
	case at.Before(last.at), setback > resolution:
		c.compare()
	case setback < -resolution: // a setback before the next tick would hide this jump
		c.recordJump(at, 0)
	}
	for _, m := range slices.Backward(c.marks) {
		if !at.Before(m.at) {
			return min(m.setback+int64(max(0, m.lag(at))), c.setback.Load())
		}
	}
	return c.marks[0].setback
}

// compare records any clock jump since the last mark. An unrecorded setback
// would make a later suspension in the same lease look shorter. c.mu must be
// held.
//
// The two clocks are not read atomically. Small differences are ignored so that
// this noise does not accumulate from tick to tick.
func (c *Clocks) compare() {
	last := c.marks[len(c.marks)-1]
	now := c.now()
	if last.lag(now) > resolution { // possibly preempted between the two readings
		now = c.now()
	}
	setback := last.lag(now)
	if setback.Abs() <= resolution {
		return // keep the mark, so that small steps accumulate
	}
	c.recordJump(now, max(setback, 0))
}

// recordJump records a clock jump and how far it set the wall clock back.
func (c *Clocks) recordJump(at time.Time, setback time.Duration) {
	if len(c.marks) == maxMarks {
		c.marks = slices.Delete(c.marks, 0, 1)
	}
	c.jumps.Add(1)
	c.marks = append(c.marks, mark{at, c.setback.Add(int64(setback))})
}

// lag returns how far the wall clock fell behind the monotonic clock between m
// and at.
func (m mark) lag(at time.Time) time.Duration {
	return at.Sub(m.at) - at.Round(0).Sub(m.at.Round(0))
}
