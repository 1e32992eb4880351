package redlock

import (
	"fmt"
	"strings"

	"github.com/redislock/redislock/internal/own"
)

// An Error reports that a request found no majority either way, and names the
// nodes that failed. It is a [failure.Error].
type Error struct {
	Nodes         int // in the quorum
	need, yes, no int
	causes        []error

	executed, transient, outage bool
}

func (e *Error) Error() string {
	var b strings.Builder
	fmt.Fprintf(&b, "no quorum (%d of %d needed): %d in favor, %d against", e.need, e.Nodes, e.yes, e.no)
	for _, cause := range e.causes {
		b.WriteString("; ")
		b.WriteString(cause.Error())
	}
	if e.yes >= e.need { // a survey counts every reply as in favor
		b.WriteString("; the servers that answered disagree")
	}
	return b.String()
}

// Unwrap returns the nodes' errors. None is a context error: a slow node is a
// timeout, whatever the caller's deadline.
func (e *Error) Unwrap() []error { return e.causes }

// Parts returns the nodes' errors.
func (e *Error) Parts() []error { return e.causes }

// MaybeExecuted reports whether any node may have executed the request.
func (e *Error) MaybeExecuted() bool { return e.executed }

// Transient reports whether a majority may answer an immediate retry.
func (e *Error) Transient() bool { return e.transient }

// Outage reports whether a majority may recover by itself.
func (e *Error) Outage() bool { return e.outage }

// Heard reports whether a majority answered, but disagreed.
func (e *Error) Heard() bool { return e.yes+e.no >= e.need }

// isOpposed reports whether err is a transient failure with votes against.
func isOpposed(err error) bool {
	var e *Error
	return own.As(err, &e) && e.no > 0 && e.transient
}
