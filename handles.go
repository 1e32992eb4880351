package redislock

import (
	"slices"
	"sync"
	"time"
)

// A handleTable finds the handles of a token, of which Resume can make several.
// It lists a handle for as long as the others must take it into account; see
// [Lock.syncWithState]. The zero value is ready to use.
type handleTable struct {
	mu      sync.Mutex // no other mutex is taken while it is held
	records map[string]tokenRecord
}

type tokenRecord struct {
	handles    []*Lock
	longestTTL time.Duration // of any request, answered or not
}

// Add lists l, which asks for a lease of ttl.
func (t *handleTable) Add(l *Lock, ttl time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.records == nil {
		t.records = make(map[string]tokenRecord)
	}
	rec, ok := t.records[l.spec.Token.Text]
	if !ok {
		rec.handles = l.tableSlot[:0]
	}
	t.records[l.spec.Token.Text] = tokenRecord{append(rec.handles, l), max(rec.longestTTL, ttl)}
}

// Remove reverts Add.
func (t *handleTable) Remove(l *Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	rec := t.records[l.spec.Token.Text]
	rec.handles = slices.DeleteFunc(rec.handles, func(h *Lock) bool { return h == l })
	if len(rec.handles) == 0 {
		delete(t.records, l.spec.Token.Text)
	} else {
		t.records[l.spec.Token.Text] = rec
	}
}

// RecordTTL records that a lease of ttl is about to be requested for token.
func (t *handleTable) RecordTTL(token string, ttl time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if rec, ok := t.records[token]; ok {
		t.records[token] = tokenRecord{rec.handles, max(rec.longestTTL, ttl)}
	}
}

// LongestTTL returns the longest lease that token may have in Redis.
func (t *handleTable) LongestTTL(token string) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.records[token].longestTTL
}

// Of returns the handles of token other than except, which may be nil.
func (t *handleTable) Of(token string, except *Lock) (handles []*Lock) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.records[token].handles {
		if l != except {
			handles = append(handles, l)
		}
	}
	return handles
}

// Any reports whether a handle of token passes test, which runs under its mutex.
func (t *handleTable) Any(token string, test func(*Lock) bool) bool {
	return slices.ContainsFunc(t.Of(token, nil), func(l *Lock) bool { return l.satisfies(test) })
}

// Live returns the valid handles of token.
func (t *handleTable) Live(token string) []*Lock {
	return slices.DeleteFunc(t.Of(token, nil), func(l *Lock) bool { return !l.satisfies((*Lock).valid) })
}

// Find returns the valid handles of all tokens that match.
func (t *handleTable) Find(match func(*Lock) bool) (handles []*Lock) {
	t.mu.Lock()
	for _, rec := range t.records {
		handles = append(handles, rec.handles...)
	}
	t.mu.Unlock()
	return slices.DeleteFunc(handles, func(l *Lock) bool { return !l.satisfies((*Lock).valid) || !match(l) })
}

// Len returns the number of tokens.
func (t *handleTable) Len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.records)
}
