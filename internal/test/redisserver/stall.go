package redisserver

import (
	"sync"
	"time"
)

// A sample that is more than stallThreshold late counts as a stall.
const sampleInterval, stallThreshold = 5 * time.Millisecond, time.Millisecond

// stalls records when this process was starved of CPU, so that timing
// assertions can discount other load on the machine.
type stalls struct {
	mu  sync.Mutex
	all []stall
	due time.Time // time of the next sample; zero if not watching
}

type stall struct{ begin, end time.Time }

var cpuStalls stalls

// WatchStalls starts recording stalls for Since and Between. Call it from
// TestMain. Its goroutine runs until the program exits.
func WatchStalls() { go cpuStalls.watch() }

func (s *stalls) watch() {
	for {
		s.sample(time.Now())
		time.Sleep(sampleInterval)
	}
}

func (s *stalls) sample(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if last, ok := s.last(now); ok {
		s.all = append(s.all, last)
	}
	s.due = now.Add(sampleInterval)
}

// last returns the stall that is in progress or has just ended, if any. s.mu
// must be held.
func (s *stalls) last(now time.Time) (last stall, ok bool) {
	return stall{s.due, now}, !s.due.IsZero() && now.Sub(s.due) > stallThreshold
}

// Since returns the time elapsed since t, minus CPU stalls. Use it for upper
// bounds. It discounts at most half, so that code which itself saturates the
// CPU still fails.
func Since(t time.Time) time.Duration { return Between(t, time.Now()) }

// Between is like Since for the interval between two times.
func Between(from, to time.Time) time.Duration { return cpuStalls.without(from, to) }

// ServerElapsed returns the time between from and to by the wall clock or the
// monotonic clock, whichever is greater. Use it for lower bounds on server
// timing: Redis uses the wall clock, which some virtual machines adjust by
// several milliseconds a second.
func ServerElapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from.Round(0)))
}

func (s *stalls) without(from, to time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	took := to.Sub(from)
	least := took / 2
	if last, ok := s.last(to); ok {
		took -= last.within(from, to)
	}
	for i := len(s.all) - 1; i >= 0 && s.all[i].end.After(from); i-- {
		took -= s.all[i].within(from, to)
	}
	return max(took, least)
}

// within returns how much of the stall overlaps the interval.
func (s stall) within(from, to time.Time) time.Duration {
	if s.begin.After(from) {
		from = s.begin
	}
	if s.end.Before(to) {
		to = s.end
	}
	return max(0, to.Sub(from))
}
