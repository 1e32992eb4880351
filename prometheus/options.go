package redislockprom

import (
	"fmt"
	"slices"
)

// An Option configures [NewCollector].
type Option func(*options)

type options struct {
	label                    func(name string) string
	waitBuckets, holdBuckets []float64
}

// defaultBuckets, in seconds, range from a round trip to a job that takes hours.
var defaultBuckets = []float64{0.001, 0.005, 0.025, 0.1, 0.5, 1, 5, 10, 30, 60, 300, 1800, 7200}

// WithNameLabel adds a "name" label to the metrics. The function f maps a lock
// name to the label's value, such as "order:42" to "order". By default, or if f
// is nil, the label is omitted.
//
// Each value adds about seventy series for the life of the process, so f must
// return at most a few dozen distinct values. It must be deterministic and safe
// for concurrent use, and must not block. It is also called with names that
// redislock rejected.
func WithNameLabel(f func(name string) string) Option {
	return func(o *options) { o.label = f }
}

// WithWaitBuckets sets the upper bounds, in seconds, of the buckets of
// redislock_wait_seconds and redislock_standby_seconds. The defaults range from
// 1 ms to two hours. It panics if the bounds are not strictly increasing.
func WithWaitBuckets(seconds ...float64) Option {
	mustIncrease("WithWaitBuckets", seconds)
	seconds = slices.Clone(seconds)
	return func(o *options) { o.waitBuckets = seconds }
}

// WithHoldBuckets sets the upper bounds, in seconds, of the buckets of
// redislock_hold_seconds. The defaults range from 1 ms to two hours. It panics
// if the bounds are not strictly increasing.
func WithHoldBuckets(seconds ...float64) Option {
	mustIncrease("WithHoldBuckets", seconds)
	seconds = slices.Clone(seconds)
	return func(o *options) { o.holdBuckets = seconds }
}

// mustIncrease panics if buckets is not strictly increasing. Without it, the
// panic would come only with the first event for a name.
func mustIncrease(option string, buckets []float64) {
	for i := 1; i < len(buckets); i++ {
		if !(buckets[i-1] < buckets[i]) { // also rejects NaN
			panic(fmt.Sprintf("redislockprom: %s(%v): must be in increasing order", option, buckets))
		}
	}
}
