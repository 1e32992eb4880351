package failure

import (
	"errors"
	"fmt"
	"time"

	"github.com/redislock/redislock/internal/own"
)

// ErrNotReplicated reports that too few replicas acknowledged a request. It is
// part of the public API, and worded for its users.
var ErrNotReplicated = errors.New("lock is not replicated")

// An Error classifies itself; see [Class]. Errors from go-redis, a server or a
// hook are classified by their type and text instead.
type Error interface {
	error
	MaybeExecuted() bool
	Transient() bool
	Outage() bool
}

// A multiError combines the failures of several servers.
type multiError interface {
	Error
	Parts() []error
}

// IsCombined reports whether err combines the failures of several servers.
func IsCombined(err error) bool { return own.As(err, new(multiError)) }

// classified is this package's implementation of Error.
type classified struct {
	text  string
	cause error // may be nil
	class Class
}

func (f *classified) Error() string       { return f.text }
func (f *classified) Unwrap() error       { return f.cause }
func (f *classified) MaybeExecuted() bool { return f.class.Has(maybeExecuted) }
func (f *classified) Transient() bool     { return f.class.Has(Transient) }
func (f *classified) Outage() bool        { return f.class.Has(Outage) }
func (f *classified) known() Class        { return f.class }

// A timeout is an Error with the Timeout method of net.Error. It is a separate
// type because errors.As stops at the first error that has the method, whatever
// the method returns.
//
// Its text contains nothing specific to one caller; see [Shareable].
type timeout struct{ classified }

func (*timeout) Timeout() bool { return true }

// NoReply returns the error for a request that timed out. It does not match
// context.DeadlineExceeded, which is reserved for the caller's own context.
func NoReply(waited time.Duration) error { return Unanswered(waited, "") }

// Unanswered is like NoReply, but adds why, unless that is empty.
func Unanswered(waited time.Duration, why string) error {
	return timedOut("no reply from Redis", waited, why, replyLost)
}

// Unwritten is like Unanswered, for a request that has not been written. It may
// still be, unless it was dropped.
func Unwritten(waited time.Duration, why string, dropped bool) error {
	class := replyLost
	if dropped {
		class = unavailable
	}
	return timedOut("nothing was sent to Redis", waited, why, class)
}

func timedOut(what string, waited time.Duration, why string, class Class) error {
	text := fmt.Sprintf("%s within %s", what, max(waited.Round(time.Millisecond), time.Millisecond))
	if why != "" {
		text += ": " + why
	}
	return &timeout{classified{text: text, class: class}}
}

// NotSent wraps the error of a request that was never written.
func NotSent(err error) error {
	return &classified{text: "not sent: " + err.Error(), cause: err, class: Classify(err) &^ maybeExecuted}
}

// Redirected wraps a redirect that a cluster client has given up following. The
// nodes disagree on a slot only while it moves, so the error is transient.
func Redirected(err error) error {
	return &classified{text: err.Error(), cause: err, class: unavailable | common}
}

// Unconfirmed returns the error for a request that was executed, but whose
// replay for WAIT was refused with err. It does not wrap err, which would suggest
// that nothing was executed.
func Unconfirmed(err error) error {
	text := "could not wait for replicas: " + err.Error()
	if IsRedirect(err) {
		text = "the slot has moved"
	}
	return &classified{text: text, class: replyLost}
}

// NotReplicated wraps ErrNotReplicated. The outcome of the request is known:
// it has written, and the caller must undo that. The error is permanent if class
// is.
func NotReplicated(reason string, class Class) error {
	return &classified{text: ErrNotReplicated.Error() + ": " + reason, cause: ErrNotReplicated, class: class & Permanent}
}

var (
	// ErrReplaced is the error of a call to a primary that has been replaced.
	ErrReplaced error = &classified{text: "no reply, and the slot has got another primary", class: replyLost}
	// ErrCutTooLate means that the server has left a lease as long as it was.
	ErrCutTooLate error = &classified{text: "the request to shorten the lease arrived too late", class: unavailable}
	// ErrWrongReply does not quote the reply, which may be the application's
	// data.
	ErrWrongReply error = &classified{text: "unexpected script reply: it does not name its request", class: replyLost}
)
