package transport

import (
	"errors"
	"fmt"
	"time"
)

// ErrNotReplicated reports that too few replicas acknowledged a request. It is
// part of the public API, and worded for its users.
var ErrNotReplicated = errors.New("lock is not replicated")

// A Failure is an error that classifies itself; see [Class]. Errors from
// go-redis, a server or a hook are classified by their type and text instead.
type Failure interface {
	error
	MaybeExecuted() bool
	Transient() bool
	Outage() bool
}

// A multiError combines the failures of several servers.
type multiError interface {
	Failure
	Parts() []error
}

// failure is this package's implementation of Failure.
type failure struct {
	text  string
	cause error // may be nil
	class Class
}

func (f *failure) Error() string       { return f.text }
func (f *failure) Unwrap() error       { return f.cause }
func (f *failure) MaybeExecuted() bool { return f.class.Has(maybeExecuted) }
func (f *failure) Transient() bool     { return f.class.Has(Transient) }
func (f *failure) Outage() bool        { return f.class.Has(Outage) }
func (f *failure) known() Class        { return f.class }

// A timeout is a failure with the Timeout method of net.Error. It is a separate
// type because errors.As stops at the first error that has the method, whatever
// the method returns.
type timeout struct {
	failure
	shareable bool // the text contains nothing specific to one caller
}

func (*timeout) Timeout() bool { return true }

// NoReply returns the error for a request that timed out. It does not match
// context.DeadlineExceeded, which is reserved for the caller's own context.
func NoReply(waited time.Duration) error { return noReply(waited, stageWritten, replyLost, "") }

// noReply is like NoReply, but adds the stage that the request reached, its
// class, and the result of Engine.PoolShortage.
func noReply(waited time.Duration, stage int32, class Class, shortage string) error {
	what, why := "nothing was sent to Redis", shortage
	switch {
	case stage == stageWritten:
		what = "no reply from Redis"
	case stage == stageSubmitted && why == "":
		why = "no connection was made"
	}
	text := fmt.Sprintf("%s within %s", what, max(waited.Round(time.Millisecond), time.Millisecond))
	if why != "" {
		text += ": " + why
	}
	return &timeout{failure: failure{text: text, class: class}, shareable: true}
}

// notSent wraps the error of a request that was never written.
func notSent(err error) error {
	return &failure{text: "not sent: " + err.Error(), cause: err, class: Classify(err) &^ (maybeExecuted | maybeLate)}
}

// resent returns the error for a command that the client resent after err and
// that then got no reply. It does not wrap err, which would suggest that
// nothing was executed. It is a timeout because the command may still run.
func resent(err error) error {
	text := "no reply from Redis when it was sent again after: " + err.Error()
	return &timeout{failure: failure{text: text, class: replyLost}}
}

// redirected wraps a redirect that a cluster client has given up following. The
// nodes disagree on a slot that is moving, which passes.
func redirected(err error) error {
	return &failure{text: err.Error(), cause: err, class: unavailable | common}
}

// unconfirmed returns the error for a request that was executed, but whose
// replay for WAIT was refused with err. Like resent, it does not wrap err.
func unconfirmed(err error) error {
	text := "could not wait for replicas: " + err.Error()
	if isRedirect(err) {
		text = "the slot has moved"
	}
	return &failure{text: text, class: replyLost}
}

// notReplicated wraps ErrNotReplicated. The outcome of the request is not in
// doubt: the caller knows of the write and must undo it. The error is permanent
// if class is.
func notReplicated(reason string, class Class) error {
	return &failure{text: ErrNotReplicated.Error() + ": " + reason, cause: ErrNotReplicated, class: class & Permanent}
}

var (
	// errReplaced is the error of a call that a stallMonitor gave up on.
	errReplaced error = &failure{text: "no reply, and the slot has got another primary", class: replyLost | maybeLate}
	// errWrongReply does not quote the reply, which may be the application's
	// data.
	errWrongReply error = &failure{text: "unexpected script reply: it does not name its request", class: replyLost | maybeLate}
)
