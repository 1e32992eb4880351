package lease

import (
	"container/list"
	"context"
	"sync"
)

// An Ending records whether and why something has ended, and tells those who
// depend on it before End returns. The zero value has not ended, and is safe for
// concurrent use.
type Ending struct {
	mu        sync.Mutex
	cause     error
	listeners list.List       // of context.CancelCauseFunc
	ctx       context.Context // created on demand
}

// End sets the cause. It returns false if there already was one.
func (e *Ending) End(cause error) (first bool) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.cause != nil {
		return false
	}
	e.cause = cause
	for e.listeners.Len() > 0 {
		e.listeners.Remove(e.listeners.Front()).(context.CancelCauseFunc)(cause)
	}
	return true
}

// Err returns the cause, or nil.
func (e *Ending) Err() error {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.cause
}

// OnEnd calls f at the end, or at once if that has passed. f runs with e locked,
// so it must not block or use e.
func (e *Ending) OnEnd(f func(cause error)) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.listen(f)
}

// listen implements OnEnd. It returns nil if it has called f.
func (e *Ending) listen(f context.CancelCauseFunc) *list.Element {
	if e.cause != nil {
		f(e.cause)
		return nil
	}
	return e.listeners.PushBack(f)
}

// Context returns a context that is canceled at the end, with its cause.
func (e *Ending) Context() context.Context {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.ctx == nil {
		ctx, cancel := context.WithCancelCause(context.Background())
		e.ctx = ctx
		e.listen(cancel)
	}
	return e.ctx
}

// Derive is like Context, but returns a new child of parent.
func (e *Ending) Derive(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	e.mu.Lock()
	defer e.mu.Unlock()
	listener := e.listen(cancel)
	return ctx, func() {
		cancel(nil)
		e.mu.Lock()
		defer e.mu.Unlock()
		if listener != nil {
			e.listeners.Remove(listener)
		}
	}
}
