package standby

import (
	"context"
	"errors"
	"slices"

	"github.com/redislock/redislock"
)

// OnlyCancellation reports whether err says nothing but that ctx has ended. A
// leader that fails to flush at shutdown joins that failure with ctx.Err(), so
// every branch of err must lead to the end of ctx.
func OnlyCancellation(ctx context.Context, err error) bool {
	cause := context.Cause(ctx)
	ended := func(err error) bool { return errors.Is(err, ctx.Err()) || errors.Is(err, cause) }
	if errors.Is(err, cause) && errors.Is(cause, err) { // the cause may be a join itself
		return true
	}
	var parts []error
	switch e := any(err).(type) {
	case *redislock.Error: // its branches, such as ErrNotRun, describe one failure
	case interface{ Unwrap() error }:
		parts = []error{e.Unwrap()}
	case interface{ Unwrap() []error }:
		parts = e.Unwrap()
	}
	if !slices.ContainsFunc(parts, ended) {
		return ended(err)
	}
	return !slices.ContainsFunc(parts, func(part error) bool { return !OnlyCancellation(ctx, part) })
}
