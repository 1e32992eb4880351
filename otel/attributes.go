package redislockotel

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/attribute"

	"github.com/redislock/redislock"
)

// Attributes of spans and metrics.
const (
	nameKey     = attribute.Key("redislock.name")
	fenceKey    = attribute.Key("redislock.fence")
	outcomeKey  = attribute.Key("redislock.outcome")
	viaKey      = attribute.Key("redislock.via")
	attemptsKey = attribute.Key("redislock.questions")
	reasonKey   = attribute.Key("redislock.reason")
	renewalsKey = attribute.Key("redislock.renewals") // including failures and extensions
	leftKey     = attribute.Key("redislock.left")     // remaining lease, in seconds
)

// outcome classifies the result of an acquisition. A network timeout counts as
// "error"; "timeout" means the caller's deadline.
//
// Keep outcome and reason in sync with redislockprom. The modules are versioned
// separately, so they cannot safely share an internal package.
func outcome(err error) string {
	switch {
	case err == nil:
		return "acquired"
	case errors.Is(err, redislock.ErrNotAcquired): // check first: may also match a context error
		return "taken"
	case errors.Is(err, redislock.ErrNotHeld), errors.Is(err, redislock.ErrReleased):
		return "not_held"
	case errors.Is(err, redislock.ErrInvalidTTL), errors.Is(err, redislock.ErrInvalidName),
		errors.Is(err, redislock.ErrInvalidMetadata), errors.Is(err, redislock.ErrDeadlock),
		errors.Is(err, errors.ErrUnsupported):
		return "invalid"
	case errors.Is(err, context.Canceled):
		return "canceled"
	case errors.Is(err, context.DeadlineExceeded):
		return "timeout"
	}
	return "error"
}

// reason classifies the event that ended a lock.
func reason(e redislock.Event) string {
	switch e.Kind {
	case redislock.EventNotHeld:
		return "not_held"
	case redislock.EventLost:
		return "lost"
	case redislock.EventRevoked:
		return "revoked"
	}
	switch {
	case e.Err == nil, errors.Is(e.Err, redislock.ErrLost): // ErrLost: released through another handle
		return "released"
	case errors.Is(e.Err, redislock.ErrDetached):
		return "detached"
	}
	return "unconfirmed"
}
