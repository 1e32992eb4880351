package cleanup

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// Pending counts the unfinished releases and withdrawals of each token, so that
// callers can wait for them. Call Begin for follow-up work before End for
// its parent. The zero value is ready to use, and Begin and End do nothing
// on a nil *Pending.
type Pending struct {
	mu     sync.Mutex // no other mutex is taken while it is held
	tokens map[string]work
}

type work struct {
	count int
	done  chan struct{} // allocated by the first Wait
}

// Begin records the start of work for token.
func (p *Pending) Begin(token string) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.tokens == nil {
		p.tokens = make(map[string]work)
	}
	w := p.tokens[token]
	w.count++
	p.tokens[token] = w
}

// End balances one call of Begin.
func (p *Pending) End(token string) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.tokens[token]
	if w.count--; w.count > 0 {
		p.tokens[token] = w
		return
	}
	delete(p.tokens, token)
	if w.done != nil {
		close(w.done)
	}
}

// Has reports whether token has unfinished work.
func (p *Pending) Has(token string) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.tokens[token].count > 0
}

// Wait blocks until token has no unfinished work or ctx ends.
func (p *Pending) Wait(ctx context.Context, token string) error {
	p.mu.Lock()
	w, ok := p.tokens[token]
	if ok && w.done == nil {
		w.done = make(chan struct{})
		p.tokens[token] = w
	}
	p.mu.Unlock()
	if !ok {
		return nil
	}
	select {
	case <-w.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Drain blocks until the current work is done or ctx ends. It does not wait for
// the count to reach zero, which might never happen on a busy Locker.
func (p *Pending) Drain(ctx context.Context) error {
	// A release can leave work for one other token: that of a successor that
	// has given up. The second pass covers it.
	for range 2 {
		p.mu.Lock()
		tokens := slices.Collect(maps.Keys(p.tokens))
		p.mu.Unlock()
		for _, token := range tokens {
			if err := p.Wait(ctx, token); err != nil {
				return err
			}
		}
	}
	return nil
}
