package transport

import "time"

// A Request is a script with its keys and arguments. It needs at least one key,
// and on a cluster all its keys must share a slot.
type Request struct {
	Script *Script
	keys   []any
	args   []any

	// Tag, if set, must begin the reply, and is removed from it along with one
	// space. Any other reply counts as lost. While go-redis before 9.24 follows
	// a maintenance notification, two callers can share a connection and read
	// each other's replies. The last argument must be a string or an int64.
	Tag string

	Timeout   time.Duration // how long one attempt waits for its reply
	WriteHook WriteHook     // optional; the request must have an argument
	// Acknowledged, if set, reports whether a reply describes a write that
	// replicas must acknowledge. On a cluster such a request then runs a second
	// time, so it must be idempotent and must write again when repeated.
	Acknowledged func(reply string) (bool, error)
	// Fallback, if set, selects fewer keys to resend with, or returns nil.
	// During a slot migration a script gets TRYAGAIN unless all of its keys exist
	// on one node.
	Fallback  func(keys []any) []any
	Unbatched bool // use a round trip of its own
	Urgent    bool // overtake queued requests that are not urgent
	// Background marks a request that nobody waits for. Such requests go in a few
	// large batches of their own, and pause while the server is failing.
	Background bool
	// Repeatable marks a request that may run twice for one Call, and so is resent
	// after a dead connection. Its error describes only the last write; see
	// [Call.Repeated].
	Repeatable bool

	progress *progress // set by NewCall
}

// A WriteHook is notified just before a request is written to a connection,
// after which the request may be executed. OnWrite may be called more than once
// and from any goroutine.
type WriteHook interface{ OnWrite() }

// Request returns a request to run s. It retains keys and args, which must not
// be modified.
func (s *Script) Request(timeout time.Duration, keys []any, args ...any) Request {
	return Request{Script: s, Timeout: timeout, keys: keys, args: args}
}

// Key returns the first key.
func (r *Request) Key() string { return r.keys[0].(string) }

// firstKey is the index of the first key in an EVAL or EVALSHA command.
const firstKey = 3

// numArgs returns the length of the command, including its name.
func (r *Request) numArgs() int { return firstKey + len(r.keys) + len(r.args) }

// weight estimates the work of sending r, in arguments. A long argument, such as
// metadata, counts as many.
func (r *Request) weight() int {
	weight := r.numArgs()
	for _, arg := range r.args {
		if text, ok := arg.(string); ok {
			weight += len(text) / 256
		}
	}
	return weight
}

// encode fills args, of length numArgs, with an EVALSHA or EVAL command.
func (r *Request) encode(args []any, withSource bool) {
	args[0], args[1], args[2] = "evalsha", r.Script.text().digest, len(r.keys)
	if withSource {
		args[0], args[1] = "eval", r.Script.Source()
	}
	copy(args[firstKey:], r.keys)
	copy(args[firstKey+len(r.keys):], r.args)
}
