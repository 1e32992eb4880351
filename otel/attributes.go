package redislockotel

import (
	"context"
	"errors"
	"slices"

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
	case wraps(err, redislock.ErrNotAcquired): // check first: may also match a context error
		return "taken"
	case wraps(err, redislock.ErrNotHeld), wraps(err, redislock.ErrReleased):
		return "not_held"
	case wraps(err, redislock.ErrInvalidTTL), wraps(err, redislock.ErrInvalidName),
		wraps(err, redislock.ErrInvalidMetadata), wraps(err, redislock.ErrDeadlock),
		wraps(err, errors.ErrUnsupported):
		return "invalid"
	case wraps(err, context.Canceled):
		return "canceled"
	case wraps(err, context.DeadlineExceeded):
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
	case e.Err == nil, wraps(e.Err, redislock.ErrLost): // ErrLost: released through another handle
		return "released"
	case wraps(e.Err, redislock.ErrDetached):
		return "detached"
	}
	return "unconfirmed"
}

// wraps is like errors.Is, but follows only Unwrap. That leaves out the cause of
// the caller's context, which under errgroup is the error of another call.
func wraps(err any, target error) bool {
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		return wraps(e.Unwrap(), target)
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), func(part error) bool { return wraps(part, target) })
	}
	return err == any(target)
}
