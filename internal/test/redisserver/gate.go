package redisserver

import "sync"

// A gate can block all of a relay's traffic. The zero value is open.
type gate struct {
	mu     sync.RWMutex
	opened chan struct{} // closed when the gate opens; nil while open
}

// set shuts or opens the gate. Shutting it waits for writes in progress.
func (g *gate) set(shut bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	switch {
	case shut && g.opened == nil:
		g.opened = make(chan struct{})
	case !shut && g.opened != nil:
		close(g.opened)
		g.opened = nil
	}
}

// pass runs f once the gate is open, unless done is closed first.
func (g *gate) pass(done <-chan struct{}, f func()) {
	for {
		opened := g.try(f)
		if opened == nil {
			return
		}
		select {
		case <-opened:
		case <-done:
			return
		}
	}
}

// try runs f if the gate is open. Otherwise it returns a channel that is closed
// when the gate opens.
func (g *gate) try(f func()) <-chan struct{} {
	g.mu.RLock()
	defer g.mu.RUnlock()
	if g.opened == nil {
		f()
		return nil
	}
	return g.opened
}
