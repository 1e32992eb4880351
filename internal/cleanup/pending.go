package cleanup

import (
	"context"
	"maps"
	"slices"
	"sync"
)

// Pending counts the unfinished work of each token, such as its releases, so that
// callers can wait for it. Call Begin for follow-up work before End for
// its parent. The zero value is ready to use.
type Pending struct {
	mu     sync.Mutex // no other mutex is taken while it is held
	tokens map[string]work
}

type work struct {
	count int
	done  chan struct{} // allocated by the first Done
}

// Begin records the start of work for token.
func (p *Pending) Begin(token string) {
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
	p.mu.Lock()
	defer p.mu.Unlock()
	w := p.tokens[token]
	w.count--
	if w.count > 0 {
		p.tokens[token] = w
		return
	}
	delete(p.tokens, token)
	if w.done != nil {
		close(w.done)
	}
}

// Done returns a channel that is closed once token has no unfinished work, or nil if
// it has none.
func (p *Pending) Done(token string) <-chan struct{} {
	p.mu.Lock()
	defer p.mu.Unlock()
	w, ok := p.tokens[token]
	if ok && w.done == nil {
		w.done = make(chan struct{})
		p.tokens[token] = w
	}
	return w.done
}

// Wait blocks until token has no unfinished work or ctx ends.
func (p *Pending) Wait(ctx context.Context, token string) error {
	done := p.Done(token)
	if done == nil {
		return nil
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// Drain blocks until the current work is done or ctx ends. It does not wait for
// the count to reach zero, which might never happen on a busy Locker.
func (p *Pending) Drain(ctx context.Context) error {
	p.mu.Lock()
	tokens := slices.Collect(maps.Keys(p.tokens))
	p.mu.Unlock()
	for _, token := range tokens {
		if err := p.Wait(ctx, token); err != nil {
			return err
		}
	}
	return nil
}
