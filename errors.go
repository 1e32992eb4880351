package redislock

import (
	"errors"
	"fmt"
	"strconv"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
)

// These errors are returned wrapped in an [*Error]; test for them with
// errors.Is.
//
// There is no sentinel for an outage. Under WithLock it matches ErrNotRun or
// ErrNotReleased, which say only how far the call got. An error that matches no
// other of these, and no context error, usually means that Redis was
// unreachable or rejected the request. Use errors.As with a redis.Error to get
// the server's reply.
//
// The error of a canceled call also matches the cause of its context. Under
// errgroup, that is the error of another goroutine.
var (
	// ErrNotAcquired means that the lock is held, or that another process is
	// ahead in the queue. TryAcquire returns it at once. Acquire returns it
	// when the [WithWait] limit is reached, or together with ctx.Err() when ctx
	// ends. An outage never matches it.
	ErrNotAcquired = errors.New("lock is held by somebody else")

	// ErrNotHeld means that the key does not hold the lock's token: it expired,
	// or was revoked, taken over, deleted or evicted. From Release, it means
	// that the protected work may have run twice. From Revoke and Break, it
	// means that the lock has no holder.
	ErrNotHeld = errors.New("lock is not held")

	// ErrLost means that a lock ended before its release: the lease ran
	// out, the key no longer holds the token, or the lock was revoked. It is
	// the cause of the lock's contexts, and WithLock and WithLocks return it if
	// the loss happened while their function ran.
	ErrLost = errors.New("lock was lost")

	// ErrReleased means that the lock has been released, or that a release has
	// begun and may take effect at any time.
	ErrReleased = errors.New("lock is released")

	// ErrDetached means that the handle was given up with [Lock.Detach].
	ErrDetached = errors.New("lock is detached")

	// ErrNotRun means that WithLock, TryWithLock, WithLocks or Once failed
	// before calling its function. The error of a nested call matches it too;
	// the Key of the [*Error] tells the two apart.
	ErrNotRun = errors.New("function was not run")

	// ErrNotReleased means that the function of WithLock, TryWithLock or
	// WithLocks succeeded and no loss was seen, but the release failed. From
	// Once, it means that the tick is complete. Do not repeat the work. The
	// Locker keeps trying to release the lock, which otherwise expires.
	//
	// Test for ErrNotRun first. In an errgroup, a call that never ran can wrap
	// a sibling's ErrNotReleased as the cause of its context. The error of a
	// nested call can match too.
	ErrNotReleased = errors.New("lock was not released")

	// ErrDeadlock means that a call would wait for its own caller: its context
	// comes from a WithLock or WithLocks call on the same Locker that holds the
	// name. Pass the Lock down instead. Nothing was sent to Redis.
	ErrDeadlock = errors.New("lock is held by the caller itself")

	// ErrInvalidTTL means that a TTL is less than [MinTTL], a maximum hold is
	// not positive, or a minimum hold is negative. Nothing was sent to Redis.
	ErrInvalidTTL = errors.New("invalid TTL")

	// ErrInvalidMetadata means that the text given to WithMetadata is longer
	// than [MaxMetadata]. Nothing was sent to Redis.
	ErrInvalidMetadata = errors.New("invalid metadata")

	// ErrNotReplicated means that fewer replicas than [WithReplicas] or
	// [WithStrictReplicas] requires acknowledged a request in time, or that the
	// server rejected WAIT. An acquisition has released its lock. After Extend,
	// the lock is still held; see [Lock.Until].
	ErrNotReplicated = failure.ErrNotReplicated

	// ErrInvalidName means that a name is empty, that its keys could collide
	// with those of another name ("{t}:fence" is the fence key of "{t}"), or
	// that a '}' keeps its keys from sharing a Redis Cluster slot. It also
	// reports input that exceeds [MaxName], [MaxNames] or [MaxPattern]. Nothing
	// was sent to Redis.
	ErrInvalidName = errors.New("invalid lock name")
)

// An Error records a failed operation, its key and the cause. errors.Is sees
// through it to this package's sentinels, context errors and go-redis errors.
//
// If Redis did not reply in time, the cause has a Timeout method, as in package
// net, and is not a context error. Errors from client hooks keep their text,
// whatever it contains.
type Error struct {
	Op  string // such as "acquire" or "release"; "hold" for the end of a lock
	Key string // prefix + name

	// Holder describes the holder if Err matches [ErrNotAcquired], without its
	// token, HeldBy or the queue. It is zero if the holder is unknown. It comes from
	// the last reply that the Locker received, so the lease may have been
	// renewed since. On a quorum, a majority must report the same metadata, and
	// Fence and Since are zero.
	Holder Info

	Err error
}

// Values of Error.Op.
const (
	opAcquire  = "acquire"
	opResume   = "resume"
	opInspect  = "inspect"
	opRevoke   = "revoke"
	opBreak    = "break"
	opList     = "list"
	opExtend   = "extend"
	opTTL      = "ttl"
	opRelease  = "release"
	opOnce     = "once"
	opLastTick = "last tick"
	opCheck    = "check"
	opDrain    = "drain"
	opHold     = "hold" // why a lock ended
)

// maxText limits the bytes of a key or of metadata in an error message.
const maxText = 128

func (e *Error) Error() string {
	return fmt.Sprintf("redislock: %s %s: %v", e.Op, quote(e.Key), e.Err)
}

func (e *Error) Unwrap() error { return e.Err }

// requestFailed wraps err in an [Error]. If Redis refused the request because
// of a wrong setup, such as a missing ACL rule, it adds the remedy.
func (lk *Locker) requestFailed(op, key string, err error) error {
	return &Error{Op: op, Key: key, Err: lk.deployment.Advise(err, key)}
}

// A notRunError matches ErrNotRun but keeps the message of its cause.
type notRunError struct{ cause error }

func (e notRunError) Error() string   { return e.cause.Error() }
func (e notRunError) Unwrap() []error { return []error{e.cause, ErrNotRun} }

// A notReleasedError is the same for ErrNotReleased.
type notReleasedError struct{ cause error }

func (e notReleasedError) Error() string   { return e.cause.Error() }
func (e notReleasedError) Unwrap() []error { return []error{e.cause, ErrNotReleased} }

// markNotReleased makes the error of a release match ErrNotReleased, unless it
// reports a loss. It changes err in place, which keeps its type.
func markNotReleased(err error) {
	var e *Error
	if own.As(err, &e) && !own.Is(err, ErrNotHeld) {
		e.Err = notReleasedError{e.Err}
	}
}

// quote returns text quoted on one line and truncated to maxText.
func quote(text string) string {
	if len(text) <= maxText {
		return strconv.Quote(text)
	}
	return strconv.Quote(text[:maxText]) + "..."
}

// A lossError matches ErrLost and gives the reason.
type lossError struct {
	why     string
	revoked bool
	routine bool // may be intended; see Lock.mayBeIntended
}

func (l *lossError) Error() string { return ErrLost.Error() + ": " + l.why }

func (l *lossError) Unwrap() error { return ErrLost }

var (
	errGone        = &lossError{why: "the key does not hold its token any more"}
	errLostRevoked = &lossError{why: "it was revoked", revoked: true}
	errRevoked     = fmt.Errorf("%w: it was revoked", ErrNotHeld)

	errNothingToRelease = &lossError{why: "there was nothing to release"}
	errReleasedByOther  = &lossError{why: "it was released by another handle with its token"}
	errNoLock           = fmt.Errorf("%w: the Lock is nil or was not acquired", ErrNotHeld)
)

func isRevoked(err error) bool {
	var lost *lossError
	if own.As(err, &lost) {
		return lost.revoked
	}
	return own.Is(err, errRevoked)
}

// A lostNotHeldError reports a loss and the empty release that followed it in
// one sentence.
type lostNotHeldError struct{ lost *Error }

func (e *lostNotHeldError) Error() string {
	return e.lost.Err.Error() + ", and nothing was left to release"
}
func (e *lostNotHeldError) Unwrap() []error { return []error{e.lost, ErrNotHeld} }

// joinLoss joins the cause of a loss with the error of the release.
func joinLoss(lost, released error) error {
	var l, r *Error
	if own.As(lost, &l) && own.As(released, &r) && isOnly(released, r) && l.Key == r.Key && own.Is(r, ErrNotHeld) {
		return &Error{Op: l.Op, Key: l.Key, Err: &lostNotHeldError{l}}
	}
	return join(lost, released)
}

// isOnly reports whether err matches cause and adds nothing to its message.
func isOnly(err, cause error) bool {
	return err != nil && cause != nil && own.Is(err, cause) && err.Error() == cause.Error()
}

// A joinError is like the result of errors.Join, but stays on one line.
type joinError [2]error

func (j *joinError) Error() string   { return j[0].Error() + "; " + j[1].Error() }
func (j *joinError) Unwrap() []error { return j[:] }

// join joins two errors. If one is nil, it returns the other unchanged.
func join(first, second error) error {
	switch {
	case first == nil:
		return second
	case second == nil:
		return first
	}
	return &joinError{first, second}
}
