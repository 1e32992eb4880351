package integration_test

import (
	"slices"
	"sync"
)

// A holdLedger finds names that have two holders at once.
//
// It asks the earlier holders when a new one begins. Timestamps of their ends
// would show an overlap whenever a busy machine is late to wake a goroutine.
type holdLedger struct {
	mu      sync.Mutex
	holders map[string][]func() error
	doubled []string
}

// begin records a hold of name, which lasts for as long as ended returns nil.
func (l *holdLedger) begin(name string, ended func() error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.holders == nil {
		l.holders = make(map[string][]func() error)
	}
	l.holders[name] = slices.DeleteFunc(append(l.holders[name], ended), func(ended func() error) bool { return ended() != nil })
	if len(l.holders[name]) > 1 && !slices.Contains(l.doubled, name) {
		l.doubled = append(l.doubled, name)
	}
}

// overlaps returns the names that have had two holders.
func (l *holdLedger) overlaps() []string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Clone(l.doubled)
}
