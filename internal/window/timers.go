package window

import (
	"cmp"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/deadline"
)

// Timers is a group of timers that runs at most Size functions at a time, the
// most overdue first. [time.AfterFunc] would start a goroutine for every timer
// that is due. An idle group has no goroutines.
type Timers struct {
	Size int // if zero, the constant Size
	// OnBurst, if set, is called just before n functions start together.
	OnBurst func(n int)

	mu      sync.Mutex
	pending deadline.Heap[func()]
	wakeup  *time.Timer
	workers int
}

func (g *Timers) size() int { return cmp.Or(g.Size, Size) }

// A Timer is like a timer from [time.AfterFunc], but belongs to a group.
type Timer struct {
	group *Timers
	entry deadline.Entry[func()]
}

// New returns a stopped timer that calls f when it fires.
func (g *Timers) New(f func()) *Timer {
	return &Timer{group: g, entry: deadline.Entry[func()]{Value: f}}
}

// MoveTo stops t and makes it a member of g, unless it is one already. It must
// not be called concurrently with other methods of t.
func (t *Timer) MoveTo(g *Timers) {
	if t.group != g {
		t.Stop()
		t.group = g
	}
}

// Reset makes t fire after d, and reports whether it was pending.
func (t *Timer) Reset(d time.Duration) bool {
	g := t.group
	g.mu.Lock()
	defer g.mu.Unlock()
	wasPending := t.entry.Remove()
	g.pending.Schedule(&t.entry, time.Now().Add(d))
	g.schedule()
	return wasPending
}

// Stop prevents t from firing, and reports whether it was pending.
func (t *Timer) Stop() bool {
	g := t.group
	g.mu.Lock()
	defer g.mu.Unlock()
	if !t.entry.Remove() {
		return false
	}
	g.schedule()
	return true
}

// schedule sets the wakeup for the first timer. While all workers are busy,
// they find due timers themselves. g.mu must be held.
func (g *Timers) schedule() {
	switch idle := g.pending.Len() == 0 || g.workers == g.size(); {
	case idle && g.wakeup != nil:
		g.wakeup.Stop()
		g.wakeup = nil // a timer cannot be reused outside its synctest bubble
	case idle:
	case g.wakeup == nil:
		g.wakeup = time.AfterFunc(time.Until(g.pending.First().Due()), g.fire)
	default:
		g.wakeup.Reset(time.Until(g.pending.First().Due()))
	}
}

func (g *Timers) fire() {
	burst := g.take(0, g.size())
	if g.OnBurst != nil {
		g.OnBurst(len(burst))
	}
	for _, f := range burst {
		go func() {
			for next := []func(){f}; len(next) > 0; next = g.take(1, 1) {
				next[0]()
			}
		}()
	}
}

// take frees the given number of workers, and then removes up to limit due
// timers and reserves a worker for each.
func (g *Timers) take(finished, limit int) (due []func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.workers -= finished
	limit = min(limit, g.size()-g.workers, g.pending.Len())
	for len(due) < limit && time.Until(g.pending.First().Due()) <= 0 {
		due = append(due, g.pending.Pop())
	}
	g.workers += len(due)
	g.schedule()
	return due
}
