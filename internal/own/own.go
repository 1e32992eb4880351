// Package own tells a call's own failure from the cause of its context.
//
// Suppose that a database refuses a connection, and an errgroup makes that error
// the cause of the context of our request in flight. The caller should find it
// in our error. But if the library found it there, it would conclude that its
// own dial had failed, and that nothing needs undoing. So the library decides
// with [Is] and [As], which do not see the cause.
package own

import (
	"context"
	"errors"
	"strings"
)

// ContextError returns ctx.Err(), together with the cause of ctx if it has one.
func ContextError(ctx context.Context) error {
	err, cause := ctx.Err(), context.Cause(ctx)
	if err == nil || cause == nil || any(cause) == any(err) {
		return err
	}
	return &contextError{err, cause}
}

// A contextError shows its cause through Is and As, but not through Unwrap. The
// telemetry modules, which cannot import this package, rely on that.
type contextError struct{ err, cause error }

func (e *contextError) Error() string {
	if errors.Is(e.cause, e.err) {
		return e.err.Error()
	}
	return e.err.Error() + ": " + e.cause.Error()
}

func (e *contextError) Unwrap() error        { return e.err }
func (e *contextError) Is(target error) bool { return errors.Is(e.cause, target) }
func (e *contextError) As(target any) bool {
	return errors.As(e.err, target) || errors.As(e.cause, target)
}

// Is is like [errors.Is], but ignores the cause of a context. target must be
// comparable.
func Is(err, target error) bool {
	return search(err, func(err any) bool {
		if _, hides := err.(*contextError); hides {
			return false
		}
		e, ok := err.(interface{ Is(error) bool })
		return err == any(target) || ok && e.Is(target)
	})
}

// As is like [errors.As], but ignores the cause of a context.
func As[T any](err error, target *T) bool {
	return search(err, func(err any) bool {
		switch e := err.(type) {
		case T:
			*target = e
			return true
		case *contextError:
		case interface{ As(any) bool }:
			// Passing target itself would move it to the heap in every call.
			if found := new(T); e.As(found) {
				*target = *found
				return true
			}
		}
		return false
	})
}

// Text returns the text of err without the cause of a context.
func Text(err error) string {
	var e *contextError
	if As(err, &e) {
		return strings.ReplaceAll(err.Error(), e.Error(), e.err.Error())
	}
	return err.Error()
}

// search reports whether err or an error that it wraps matches.
func search(err any, matches func(err any) bool) bool {
	if err == nil {
		return false
	}
	if matches(err) {
		return true
	}
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		return search(e.Unwrap(), matches)
	case interface{ Unwrap() []error }:
		for _, part := range e.Unwrap() {
			if search(part, matches) {
				return true
			}
		}
	}
	return false
}
