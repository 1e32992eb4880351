package linearizability

import (
	"math"
	"math/rand/v2"
	"time"
)

// An rng makes random choices that are reproducible from a seed.
type rng struct{ *rand.Rand }

func newRNG(seed uint64, part int) rng { return rng{rand.New(rand.NewPCG(seed, uint64(part)))} }

// chance returns true with a probability of n percent.
func (r rng) chance(n int) bool { return r.IntN(100) < n }

// between returns a log-uniform duration, so that 1ms to 10ms is as likely as
// 100ms to 1s.
func (r rng) between(least, most time.Duration) time.Duration {
	return time.Duration(float64(least) * math.Pow(float64(most)/float64(least), r.Float64()))
}
