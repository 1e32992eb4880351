package protocol

import (
	"strings"
	"time"

	"github.com/redislock/redislock/internal/transport"
)

// ExtendArgs are the arguments of extend.lua and swap.lua.
type ExtendArgs struct {
	Token Token
	TTL   time.Duration
	Grow  bool   // renew, and report only whether the token holds the lock
	Adopt bool   // report the fence, metadata and mode
	From  string // with Adopt, the token to take the lock over from, or empty
	Fence int64  // on a quorum, the fence to raise the record to, or 0

	// CutBy, if set, is the server time in µs until which the request cuts a longer
	// lease, which no other request does. It excludes Grow and Adopt.
	CutBy int64

	// On a quorum, these make the fence of a swap distinct; see lua/lib/distinct_fence.lua.
	Floor       int64
	Rank, Nodes int
}

// Request returns the request that runs the script.
func (a *ExtendArgs) Request(cfg *Config, timeout time.Duration, keys *Keys) transport.Request {
	script, needed, fallback := "extend", keys.ofHolder(), withoutLast
	if keys.Shared {
		fallback = nil
	}
	args := []any{a.Token.arg, milliseconds(a.TTL), cfg.retention(a.TTL), "set"}
	switch {
	case a.Grow:
		args[3] = "grow"
	case a.Adopt: // the mode is not known yet
		args[3], needed, fallback = "adopt", withoutQueue(keys.All()), withoutHolders
	case a.CutBy != 0:
		args[3] = "shorten"
		if keys.Shared { // waiters must hear of it
			needed, fallback = keys.All(), withoutQueue
		}
	}
	if a.CutBy != 0 {
		args = append(args, a.Fence, a.CutBy)
	} else if a.Fence > 0 || a.From != "" {
		args = append(args, a.Fence)
	}
	if a.From != "" {
		script, args = "swap", append(args, a.From)
		if a.Nodes > 0 {
			args = append(args, a.Floor, int64(a.Rank), int64(a.Nodes))
		}
	}
	r := cfg.Scripts[script].Request(timeout, needed, args...)
	r.Tag, r.Fallback, r.Urgent = a.Token.Tag(), fallback, true
	r.Repeatable = a.Grow // Extend and Resume have their own retries
	// If a failover lost a swap, the old token would work again.
	if cfg.StrictReplicas || a.From != "" {
		r.Acknowledged = isHeld
	}
	return r
}

func isHeld(reply string) (bool, error) {
	r, err := ParseExtend(reply)
	return r.Held, err
}

// ExtendReply is the result of an attempt to extend.
type ExtendReply struct {
	Sent     time.Time // local time before the request was written
	Held     bool
	Longer   bool  // the lease exceeds the TTL, and was left as it was
	Server   int64 // with Longer, the server time in µs
	Fence    int64
	Shared   bool   // set when adopting
	Metadata string // set when adopting

	Revoked bool   // the token's lock was revoked
	Free    bool   // the lock has no holder that excludes the token
	Record  string // the last fence or the shared marker of such a lock, or empty
}

// ParseExtend parses the reply of extend.lua.
func ParseExtend(reply string) (ExtendReply, error) {
	if record, free := strings.CutPrefix(reply, "0 1 "); free {
		return ExtendReply{Free: true, Record: record}, nil
	}
	switch reply {
	case "0":
		return ExtendReply{}, nil
	case "0 2":
		return ExtendReply{Revoked: true}, nil
	}
	var server [1]int64
	done, longer := strings.CutPrefix(reply, "+ ")
	if longer {
		done, _ = leading(done, server[:]) // empty after an error, and rejected below
	}
	if done == codeDone || reply == transport.ReplyDone {
		return ExtendReply{Held: true, Longer: longer, Server: server[0]}, nil
	}
	var n [2]int64
	metadata, err := leading(done, n[:])
	if err != nil || n[0] != 1 && n[0] != 2 {
		return ExtendReply{}, transport.Unexpected(reply)
	}
	return ExtendReply{Held: true, Longer: longer, Server: server[0], Shared: n[0] == 2, Fence: n[1], Metadata: metadata}, nil
}
