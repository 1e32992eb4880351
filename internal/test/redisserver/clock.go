package redisserver

import "time"

// ServerElapsed returns the time between from and to by the wall clock or the
// monotonic clock, whichever is greater. Use it for lower bounds on server
// timing: Redis uses the wall clock, which some virtual machines adjust by
// several milliseconds a second.
func ServerElapsed(from, to time.Time) time.Duration {
	return max(to.Sub(from), to.Round(0).Sub(from.Round(0)))
}
