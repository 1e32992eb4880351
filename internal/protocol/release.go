package protocol

import (
	"strings"
	"time"

	"github.com/redislock/redislock/internal/transport"
)

// ReleaseArgs are the arguments of release.lua and keep.lua.
type ReleaseArgs struct {
	Token  Token
	Ticket string // the token's own ticket to withdraw, or empty
	Kept   MinHold
	Turn   Turn // only on a quorum

	Next    string        // the successor's ticket, or empty
	TTL     time.Duration // the successor's lease
	Enqueue bool          // the successor has an inbox, so it can be queued
}

// A MinHold is how long a name stays taken after an early release. keep.lua
// measures it on the server's clock and leaves a marker that expires by itself.
// The cleanup of a failed acquisition has none.
type MinHold struct {
	Granted int64 // server time in microseconds
	Least   time.Duration
}

// microseconds rounds the hold up, so that it is never shorter than asked.
func (h MinHold) microseconds() int64 {
	return int64((h.Least + time.Microsecond - 1) / time.Microsecond)
}

// Request returns the request that runs the script.
func (a *ReleaseArgs) Request(cfg *Config, timeout time.Duration, keys *Keys) transport.Request {
	if cfg.isQuorum() {
		return a.quorumRequest(cfg, timeout, keys)
	}
	var lifetime int64
	if a.Enqueue {
		lifetime = milliseconds(cfg.QueueLifetime)
	}
	script, args := "release", []any{a.Token.arg, cfg.retention(a.TTL)}
	switch {
	case a.Kept.Least > 0:
		script, args = "keep", append(args, a.Ticket, a.Next, lifetime, a.Kept.Granted, a.Kept.microseconds())
	case a.Ticket != "" || a.Next != "":
		args = append(args, a.Ticket, a.Next, lifetime)
	case keys.Shared:
		script = "shared/release"
	}
	r := cfg.Scripts[script].Request(timeout, keys.All(), args...)
	r.Tag, r.Fallback, r.Urgent = a.Token.Tag(), downToLock, true
	if keys.Shared {
		r.Fallback = withoutQueue
	}
	return r
}

// Next is what a release did with its successor's ticket.
type Next int64

// The values appear in the reply of release.lua.
const (
	NextNobody  Next = iota // the lock is free, or the outcome is unknown
	NextGranted             // the successor holds the lock
	NextQueued              // another process went first, and the successor is queued
	NextPassed              // another process went first, and the successor is not queued
)

// ReleaseReply is the result of an attempt to release.
type ReleaseReply struct {
	Sent    time.Time // local time before the request was written
	Server  int64     // server time in microseconds
	Found   bool      // the token held the lock
	Revoked bool      // the token's lock was revoked, and its marker kept the name
	Lost    bool      // the backend knows that no earlier attempt found the token

	// Repeated reports that an earlier request had begun the minimum hold.
	Repeated bool

	// These describe the name if the token was neither found nor revoked. They and
	// Server are zero if the server withheld them.
	LastFence   int64 // the last fence that was minted
	Exclusive   bool  // the name is taken, and not by shared holders
	SharedSince int64 // the first fence of the present shared holders, or 0

	Next    Next
	Fence   int64         // the new holder's, or 0
	Holders int           // shared holders after a grant to a shared successor
	Left    time.Duration // the lease of a new holder other than the successor
	Value   string        // that holder's value without the token
}

// ParseRelease parses the reply of release.lua and keep.lua.
func ParseRelease(reply string) (ReleaseReply, error) {
	code, details, detailed := strings.Cut(reply, " ")
	var r ReleaseReply
	switch code {
	case codeNotHeld:
		return parseNotFound(reply)
	case codeDone, transport.ReplyDone:
		r.Found = true
	case codeAlreadyKept:
		r.Found, r.Repeated = true, true
	case codeRevoked:
		r.Revoked = true
	default:
		return ReleaseReply{}, transport.Unexpected(reply)
	}
	if !detailed {
		return r, nil
	}
	var n [3]int64
	rest, err := leading(details, n[:1])
	r.Next = Next(n[0])
	switch {
	case err != nil:
	case r.Next == NextGranted:
		if grant, _ := ParseAcquire(rest); grant.Acquired {
			r.Fence, r.Server, r.Holders = grant.Fence, grant.Server, grant.Holders
			return r, nil
		}
	default:
		if r.Value, err = leading(rest, n[:]); err == nil {
			r.Left, r.Server, r.Fence = duration(n[0]), n[1], n[2]
			return r, nil
		}
	}
	return ReleaseReply{}, transport.Unexpected(reply)
}

// parseNotFound parses the reply that lua/lib/not_found.lua describes.
func parseNotFound(reply string) (ReleaseReply, error) {
	var n [5]int64
	if count, err := integers(reply, n[:]); err != nil || count != 1 && count != len(n) {
		return ReleaseReply{}, transport.Unexpected(reply)
	}
	return ReleaseReply{Server: n[1], LastFence: n[2], Exclusive: n[3] == 1, SharedSince: n[4]}, nil
}
