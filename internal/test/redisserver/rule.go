package redisserver

import (
	"slices"
	"sync"
	"sync/atomic"
)

// forever is the use count of a rule that is never used up.
const forever = -1

// A Rule injects a fault into matching requests. Its methods are safe for
// concurrent use and never block.
type Rule struct {
	match       Match
	action      Action
	ruleSet     *ruleSet
	left        int // remaining uses; guarded by ruleSet.mu
	fired       atomic.Int64
	hit         chan struct{}
	released    chan struct{}
	hitOnce     sync.Once
	releaseOnce sync.Once
}

// Hit returns a channel that is closed when the rule first fires. SwallowReply,
// DropReply and HoldReply fire when the server replies, so the request is known
// to have executed. Other actions fire when the request arrives.
func (r *Rule) Hit() <-chan struct{} { return r.hit }

// Count returns how many times the rule has fired; see Hit.
func (r *Rule) Count() int { return int(r.fired.Load()) }

// Release forwards the replies delayed by HoldReply. Later matches are counted
// but not delayed.
func (r *Rule) Release() { r.releaseOnce.Do(func() { close(r.released) }) }

// Remove stops the rule from matching. Traffic already held stays held until
// Release.
func (r *Rule) Remove() { r.ruleSet.remove(r) }

// refund restores one use of a rule that matched but never fired.
func (r *Rule) refund() {
	r.ruleSet.mu.Lock()
	defer r.ruleSet.mu.Unlock()
	if r.left != forever {
		r.left++
	}
}

func (r *Rule) fire() {
	r.fired.Add(1)
	r.hitOnce.Do(func() { close(r.hit) })
}

// A ruleSet holds a relay's rules and request log.
type ruleSet struct {
	mu    sync.Mutex
	seen  [][]string
	rules []*Rule
}

func (s *ruleSet) add(match Match, action Action, times int) *Rule {
	r := &Rule{
		match: match, action: action, ruleSet: s, left: times,
		hit: make(chan struct{}), released: make(chan struct{}),
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rules = append(s.rules, r)
	return r
}

func (s *ruleSet) remove(r *Rule) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.rules = slices.DeleteFunc(s.rules, func(other *Rule) bool { return other == r })
}

// record logs a request and returns the oldest matching rule, or nil.
func (s *ruleSet) record(args []string) *Rule {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = append(s.seen, args)
	for _, r := range s.rules {
		if r.left != 0 && r.match(args) {
			if r.left > 0 {
				r.left--
			}
			return r
		}
	}
	return nil
}

func (s *ruleSet) count(match Match) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := 0
	for _, args := range s.seen {
		if match(args) {
			n++
		}
	}
	return n
}

func (s *ruleSet) forget() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.seen = nil
}
