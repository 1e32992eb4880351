package simulation

import (
	"context"
	"errors"

	"github.com/redis/go-redis/v9"
)

const hookPrefix = "t:"

// panicAround is a hook that sometimes panics before or after a request, during
// a faultPanic.
func (p *process) panicAround(_ context.Context, _ []redis.Cmder, send func() error) error {
	defer p.maybePanic()
	p.maybePanic()
	return send()
}

func (p *process) maybePanic() {
	p.mu.Lock()
	happens := p.rng.chance(p.strength(faultPanic, all) / 4)
	p.mu.Unlock()
	if happens {
		panic(errHook)
	}
}

var errHook = errors.New("a hook panicked")

// recoverHook turns the panic of panicAround into an error. It reaches callers
// whose requests run in their own goroutine. Any other panic is a bug.
func recoverHook(f func() error) (err error) {
	defer func() {
		if cause := recover(); cause != nil {
			if err, _ = cause.(error); !errors.Is(err, errHook) {
				panic(cause)
			}
		}
	}()
	return f()
}
