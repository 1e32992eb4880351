package redlock

import (
	"slices"

	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/transport"
)

// The default node timeout is short, so that a dead minority costs little. But a
// busy machine makes all nodes miss it at once. The late requests then occupy
// their connections, and a retry has to set up new ones first. So when a majority
// was too slow, the claim's next attempt gets a multiple of the timeout.
const (
	retryTimeouts = 8
	// A call that is not yet waiting ends with its last try, which therefore takes
	// about as long as a client gives one server.
	lastTryTimeouts = 64
)

// allowForSlowness lengthens op's node timeout if earlier attempts were too slow.
// It must precede op's first round.
func (op *operation) allowForSlowness() {
	switch slow := op.slow.Load(); {
	case slow == 0 || op.quorum.timeout > 0:
	case slow == transport.MaxAttempts-1:
		op.limit *= lastTryTimeouts
	default:
		op.limit *= retryTimeouts
	}
}

// recordSlowness notes the result of an attempt for allowForSlowness.
func (op *operation) recordSlowness(err error) {
	var e *Error
	if err == nil {
		op.slow.Store(0)
	} else if own.As(err, &e) && !e.Heard() && slices.ContainsFunc(e.causes, transport.IsTimeout) {
		op.slow.Add(1)
	}
}
