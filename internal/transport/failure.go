package transport

import (
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/redis/go-redis/v9"
)

var (
	// ErrInterrupted is the result of a call that never returned, because a
	// client hook panicked or ended the goroutine.
	ErrInterrupted = errors.New("interrupted by a panic or runtime.Goexit")

	// ErrNotReplicated reports that too few replicas acknowledged a request.
	ErrNotReplicated = errors.New("lock is not replicated")
)

// A Failure is an error that classifies itself. Errors from go-redis, a server
// or a hook are classified by their type and text instead.
type Failure interface {
	error
	// MaybeExecuted reports whether the request may have run, or may still.
	MaybeExecuted() bool
	// Transient reports whether a prompt retry may succeed.
	Transient() bool
	// Outage reports whether a waiting caller should keep trying. Every
	// transient failure is an outage.
	Outage() bool
}

// A multiError combines the failures of several servers.
type multiError interface {
	Failure
	Parts() []error
}

// failure is this package's implementation of Failure.
type failure struct {
	text      string
	cause     error // may be nil
	executed  bool
	transient bool
	outage    bool
}

func (f *failure) Error() string       { return f.text }
func (f *failure) Unwrap() error       { return f.cause }
func (f *failure) MaybeExecuted() bool { return f.executed }
func (f *failure) Transient() bool     { return f.transient }
func (f *failure) Outage() bool        { return f.outage }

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
func NoReply(waited time.Duration) error { return noReply(waited, stageWritten, false, "") }

// noReply is like NoReply, but adds the stage that the request reached, whether
// it was dropped unwritten, and the result of Engine.Shortage.
func noReply(waited time.Duration, stage int32, dropped bool, shortage string) error {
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
	return &timeout{failure: failure{text: text, executed: !dropped, transient: true, outage: true}, shareable: true}
}

// notSent wraps the error of a request that was never written.
func notSent(err error) error {
	return &failure{text: "not sent: " + err.Error(), cause: err, transient: IsTransient(err), outage: IsOutage(err)}
}

// resent returns the error for a command that the client resent after err and
// that then got no reply. It does not wrap err, which would suggest that
// nothing was executed. It is a timeout because the command may still run.
func resent(err error) error {
	text := "no reply from Redis when it was sent again after: " + err.Error()
	return &timeout{failure: failure{text: text, executed: true, transient: true, outage: true}}
}

// unconfirmed returns the error for a request that was executed, but whose
// replay for WAIT was refused with err. Like resent, it does not wrap err.
func unconfirmed(err error) error {
	text := "could not wait for replicas: " + err.Error()
	if isRedirect(err) {
		text = "the slot of the lock has moved"
	}
	return &failure{text: text, executed: true, transient: true, outage: true}
}

// notReplicated wraps ErrNotReplicated. The outcome of the request is not in
// doubt: the caller knows of the write and must undo it.
func notReplicated(reason string) error {
	return &failure{text: ErrNotReplicated.Error() + ": " + reason, cause: ErrNotReplicated}
}

// errReplaced is the error of a call that a stallMonitor gave up on.
var errReplaced error = &failure{
	text: "no reply, and the slot has got another primary", executed: true, transient: true, outage: true,
}

// IsTransient reports whether a prompt retry may succeed. That holds for
// transient server states and for failures to get a reply from the server at
// all, such as a broken connection, a timeout or an exhausted pool.
func IsTransient(err error) bool {
	var f Failure
	var reply redis.Error
	switch {
	case errors.As(err, &f):
		return f.Transient()
	case errors.Is(err, redis.ErrClosed):
		return false
	case errors.As(err, &reply):
		return HasState(reply, transientStates...) || isProxyFailure(reply)
	}
	return true
}

// IsOutage reports whether a waiting caller should keep trying. That holds for
// transient failures and rejected handshakes. The latter are not transient, so
// that a first request reports a wrong password at once.
func IsOutage(err error) bool {
	var f Failure
	if errors.As(err, &f) {
		return f.Outage()
	}
	return IsTransient(err) || isSetupError(err)
}

// IsTimeout reports whether err is a timeout in the sense of net.Error.
func IsTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return errors.As(err, &timeout) && timeout.Timeout()
}

func isDialError(err error) bool {
	var op *net.OpError
	return errors.As(err, &op) && op.Op == "dial"
}

// MaybeExecuted reports whether a request that failed with err may have been
// executed, or may still be.
func MaybeExecuted(err error) bool {
	if err == nil {
		return false // avoid the allocation for errors.As
	}
	var f Failure
	var reply redis.Error
	switch {
	case errors.As(err, &f):
		return f.MaybeExecuted()
	case errors.As(err, &reply):
		return !isRefusal(reply) && !isSetupError(err)
	case errors.Is(err, redis.ErrClosed), errors.Is(err, redis.ErrPoolTimeout), errors.Is(err, redis.ErrPoolExhausted):
		return false
	}
	return !isDialError(err)
}

// MaybeLate reports whether a request that failed with err may be executed at
// any later time, because the server was not seen to close its connection.
func MaybeLate(err error) bool {
	return MaybeExecuted(err) && (IsContextError(err) || IsTimeout(err) || errors.Is(err, errReplaced) || isProxyFailure(err))
}

// Common returns the part of err that any other request for the same key would
// also get, such as a refused dial or OOM, or nil if there is none. Hook
// errors, dropped connections and timeouts do not qualify, since one caller's
// context, metadata or TTL can cause them. Nor do errors of several servers.
func Common(err error) error {
	var multi multiError
	var reply redis.Error
	var op *net.OpError
	switch {
	case errors.As(err, &multi), IsContextError(err), IsTimeout(err):
		return nil
	case errors.As(err, &reply):
		if HasState(reply, commonStates...) {
			return reply
		}
	case errors.Is(err, redis.ErrClosed):
		return redis.ErrClosed
	case errors.As(err, &op) && op.Op == "dial":
		return op
	}
	return nil
}

// errUnanswered replaces an error that cannot be shown to other callers.
var errUnanswered = errors.New("no reply to the last question for the lock")

// Shareable returns the part of one caller's error that other callers may see:
// what happened to the connection, without anything that a hook added.
func Shareable(err error) error {
	var t *timeout
	var op *net.OpError
	var reply redis.Error
	switch {
	case errors.As(err, &t) && t.shareable:
		return t
	case errors.As(err, &op):
		return op
	case errors.As(err, &reply) && isProxyFailure(reply):
		return reply
	}
	for _, common := range []error{Common(err), io.EOF, io.ErrUnexpectedEOF, redis.ErrPoolTimeout} {
		if common != nil && errors.Is(err, common) {
			return common
		}
	}
	return errUnanswered
}

// MaybeCollateral reports whether another request in the same batch may have
// caused err, by making a hook reject the batch or the connection drop. The
// last attempt is then sent unbatched. Slow failures are excluded, because
// retrying them one by one would delay other requests.
func MaybeCollateral(err error) bool {
	var multi multiError
	return err != nil && Common(err) == nil && !IsContextError(err) && !IsTimeout(err) &&
		!errors.As(err, &multi) && !IsServerReply(err) &&
		!errors.Is(err, redis.ErrPoolTimeout) && !errors.Is(err, errReplaced)
}
