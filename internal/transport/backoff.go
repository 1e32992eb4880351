package transport

import (
	"context"
	"math/rand/v2"
	"time"
)

// Retry delays double from MinBackoff to MaxBackoff. Jitter keeps processes
// that failed together from retrying together.
const (
	MaxAttempts = 3 // before a failure is reported
	MinBackoff  = 10 * time.Millisecond
	MaxBackoff  = 500 * time.Millisecond
)

// A Backoff produces the delays for one series of attempts. The zero value is
// ready to use.
type Backoff struct{ n int }

// Next returns the next delay.
func (b *Backoff) Next() time.Duration {
	d := MaxBackoff
	if b.n < 6 { // MinBackoff<<6 exceeds MaxBackoff
		d = MinBackoff << b.n
		b.n++
	}
	return d/2 + rand.N(d/2+1)
}

// Sleep waits for d. It reports false if ctx ends first.
func Sleep(ctx context.Context, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// Retry calls try up to MaxAttempts times, with backoff, and returns its last
// error. It stops early on success, on an error that is not transient, when try
// returns stop, or when ctx ends. It calls try at least once, even if ctx has
// ended. The last attempt is unbatched if the error before it satisfies
// [MaybeCollateral]. Attempts that a [StalePool] explains are not counted.
func Retry(ctx context.Context, try func(unbatched bool) (stop bool, err error)) (err error) {
	var b Backoff
	var pool StalePool
	for attempt := 1; ; {
		var stop bool
		stop, err = try(attempt == MaxAttempts && MaybeCollateral(err))
		switch {
		case stop || err == nil || !IsTransient(err):
			return err
		case ctx.Err() == nil && pool.Explains(err):
		case attempt < MaxAttempts && Sleep(ctx, b.Next()):
			attempt++
		default:
			return err
		}
	}
}
