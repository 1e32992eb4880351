package protocol

import (
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/transport"
)

// A Grace is how long a node of a quorum waits for a waiter that it has woken.
type Grace struct {
	Total  time.Duration
	Stored time.Duration // the part that earlier versions allow; see lua/lib/turns.lua
}

func (c *Config) isQuorum() bool { return c.TurnGrace != nil }

// withTurns returns all keys followed by the waiters and the turn of a quorum.
func (k *Keys) withTurns() []any {
	base := strings.TrimSuffix(k.args[1].(string), fenceSuffix)
	return append(slices.Clip(k.All()), base+":waiters"+reserved, base+":turn"+reserved)
}

// withWaitersAsQueue returns all keys, with a quorum's waiters as the queue.
func (k *Keys) withWaitersAsQueue() []any {
	keys, n := k.withTurns(), len(k.All())
	keys[2] = keys[n]
	return keys[:n]
}

// turnRequest returns a request for a script that includes turns.lua. The token
// and the grace are its first arguments.
func (c *Config) turnRequest(script string, timeout time.Duration, keys *Keys, token Token, args ...any) transport.Request {
	grace := c.TurnGrace()
	args = append([]any{token.arg, milliseconds(grace.Total), milliseconds(grace.Stored)}, args...)
	r := c.Scripts["quorum/"+script].Request(timeout, keys.withTurns(), args...)
	r.Tag = token.Tag()
	return r
}

func flag(set bool) int64 {
	if set {
		return 1
	}
	return 0
}

// VoteArgs are the arguments of quorum/acquire.lua.
type VoteArgs struct {
	*Spec
	Ticket      string // to queue, or empty
	OldTicket   string // an earlier ticket to withdraw, or empty
	Place       int64  // 0 for the back of the queue
	IgnoreQueue bool   // the caller polls, because it cannot queue
	Admitted    bool   // see [Registration]
	Floor       int64  // a shared holder's fence must exceed it
	Nodes       int    // size of the quorum
}

// Request returns the request for the node with the given rank.
func (a *VoteArgs) Request(cfg *Config, timeout time.Duration, rank int) transport.Request {
	r := cfg.turnRequest("acquire", timeout, &a.Keys,
		a.Token, a.Value(), milliseconds(a.TTL), cfg.retention(a.TTL),
		a.Ticket, a.OldTicket, a.Place, milliseconds(cfg.QueueLifetime),
		flag(a.Keys.Shared), flag(a.IgnoreQueue), flag(a.Admitted),
		a.Floor, int64(rank), int64(a.Nodes))
	r.Repeatable = true
	return r
}

// A Vote is one node's reply to an attempt to acquire.
type Vote struct {
	AcquireReply
	PauseIn  time.Duration // until a release should pause; 0 for never
	Rival    string        // identifies the holder, unless it is foreign
	Reserved bool          // it is another waiter's turn
}

// What quorum/acquire.lua reports in place of a rival.
const (
	rivalReserved = "turn"
	rivalNone     = "-"
)

// ParseVote parses the reply of quorum/acquire.lua or of acquire.lua.
func ParseVote(reply string) (v Vote, err error) {
	var place, ahead int64
	if header, found := strings.CutPrefix(reply, "@"); found {
		var n [3]int64
		if reply, err = leading(header, n[:]); err != nil {
			return Vote{}, err
		}
		place, ahead, v.PauseIn = n[0], n[1], max(duration(n[2]), 0)
		v.Rival, reply, _ = strings.Cut(reply, " ")
		if v.Reserved = v.Rival == rivalReserved; v.Reserved || v.Rival == rivalNone {
			v.Rival = ""
		}
	}
	if v.AcquireReply, err = ParseAcquire(reply); err != nil {
		return Vote{}, err
	}
	if place > 0 {
		v.Queued, v.Place, v.Stagger = true, place, stagger(ahead)
	}
	return v, nil
}

// stagger returns how long a waiter leaves it to the given number of waiters
// ahead to notice that a lease has ended. It doubles with each, so that a few may
// have died with the holder at little cost, and a crowd does not check at all.
func stagger(ahead int64) time.Duration {
	if ahead <= 0 {
		return 0
	}
	return time.Millisecond << min(ahead, 30)
}

// Turn holds the arguments that a release has only on a quorum.
type Turn struct {
	More  bool // a waiter in this process is about to make an attempt
	Pause bool // leave the lock to polling clients for a moment
}

// quorumRequest returns the request that runs quorum/release.lua.
func (a *ReleaseArgs) quorumRequest(cfg *Config, timeout time.Duration, keys *Keys) transport.Request {
	args := []any{a.Ticket, flag(a.Turn.More), flag(a.Turn.Pause)}
	if a.Kept.Least > 0 {
		args = append(args, a.Kept.Granted, int64((a.Kept.Least+time.Microsecond-1)/time.Microsecond))
	}
	r := cfg.turnRequest("release", timeout, keys, a.Token, args...)
	r.Urgent = true
	return r
}

// RaiseArgs are the arguments of raise.lua.
type RaiseArgs struct {
	TTL        time.Duration
	Token      Token
	Fence      int64
	HandedBack bool // an earlier attempt has sent a handback
}

// Request returns the request that runs the script.
func (a *RaiseArgs) Request(cfg *Config, timeout time.Duration, keys *Keys) transport.Request {
	r := cfg.Scripts["quorum/raise"].Request(timeout, keys.ofHolder(), a.Token.arg, a.Fence, cfg.retention(a.TTL), flag(a.HandedBack))
	r.Tag, r.Urgent, r.Repeatable = a.Token.Tag(), true, true
	return r
}

// RetakeArgs are the arguments of retake.lua.
type RetakeArgs struct {
	Token  Token
	Value  any // see [Spec.Value]
	TTL    time.Duration
	Fence  int64
	Record string // see [ExtendReply.Record]
}

// Request returns the request that runs the script.
func (a *RetakeArgs) Request(cfg *Config, timeout time.Duration, keys *Keys) transport.Request {
	r := cfg.turnRequest("retake", timeout, keys,
		a.Token, a.Value, milliseconds(a.TTL), cfg.retention(a.TTL), a.Fence, a.Record, flag(keys.Shared))
	r.Urgent, r.Repeatable = true, true
	return r
}

// HandBackArgs are the arguments of handback.lua.
type HandBackArgs struct {
	Token  Token
	Bound  int64  // the greatest fence that the attempt received
	To     string // the token to restore, or empty to free the node
	Ticket string // to queue again, or empty
	Place  int64
}

// Request returns the request that runs the script.
func (a *HandBackArgs) Request(cfg *Config, timeout time.Duration, keys *Keys) transport.Request {
	r := cfg.turnRequest("handback", timeout, keys,
		a.Token, a.Bound, a.To, a.Ticket, a.Place, milliseconds(cfg.QueueLifetime))
	r.Urgent, r.Repeatable = true, true
	return r
}
