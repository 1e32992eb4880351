package protocol

import (
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/transport"
)

func (c *Config) isQuorum() bool { return c.TurnGrace > 0 }

// withTurns returns all keys followed by those of lua/lib/turns.lua.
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

// turnRequest returns a request for a script that includes turns.lua.
func (c *Config) turnRequest(script string, timeout time.Duration, keys *Keys, args ...any) transport.Request {
	return c.Scripts["quorum/"+script].Request(timeout, keys.withTurns(), append(args, milliseconds(c.TurnGrace))...)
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
	Ticket  string // empty for none
	Place   int64  // 0 for the back of the queue
	Polling bool   // the caller cannot queue
	Floor   int64  // a shared holder's fence must exceed it
	Nodes   int    // size of the quorum
}

// Request returns the request for the node with the given rank.
func (a *VoteArgs) Request(cfg *Config, timeout time.Duration, rank int) transport.Request {
	r := cfg.turnRequest("acquire", timeout, &a.Keys,
		a.Token.arg, a.Value(), milliseconds(a.TTL), cfg.retention(a.TTL),
		a.Ticket, milliseconds(cfg.QueueLifetime), a.Place,
		flag(a.Keys.Shared), flag(a.Polling), a.Floor, int64(rank), int64(a.Nodes))
	r.WriteHook = transport.NopHook{}
	return r
}

// A Vote is one node's reply to an attempt to acquire.
type Vote struct {
	AcquireReply
	PauseIn  time.Duration // until a release should pause; 0 for never
	Rival    string        // identifies the holder, unless it is foreign
	Reserved bool          // it is another waiter's turn
}

// ParseVote parses the reply of quorum/acquire.lua or of acquire.lua.
func ParseVote(reply string) (v Vote, err error) {
	var place int64
	if header, found := strings.CutPrefix(reply, "@"); found {
		var n [2]int64
		if reply, err = leading(header, n[:]); err != nil {
			return Vote{}, err
		}
		place, v.PauseIn = max(n[0], 0), max(duration(n[1]), 0)
		v.Rival, reply, _ = strings.Cut(reply, " ")
		if v.Reserved = v.Rival == "turn"; v.Reserved || v.Rival == "-" {
			v.Rival = ""
		}
	}
	if v.AcquireReply, err = ParseAcquire(reply); err != nil {
		return Vote{}, err
	}
	v.Place, v.Queued = place, v.Queued || place > 0
	return v, nil
}

// Turn holds the arguments that a release has on a quorum. See vacate.lua.
type Turn struct {
	More  bool // a waiter in this process is about to make an attempt
	Pause bool // leave the lock to polling clients for a moment
}

func (t Turn) request(cfg *Config, script string, timeout time.Duration, keys *Keys, args []any) transport.Request {
	r := cfg.turnRequest(script, timeout, keys, append(args, flag(t.More), flag(t.Pause))...)
	r.Urgent = true
	return r
}

// RaiseArgs are the arguments of raise.lua.
type RaiseArgs struct {
	TTL   time.Duration
	Token Token
	Fence int64
}

// Request returns the request that runs the script.
func (a *RaiseArgs) Request(cfg *Config, timeout time.Duration, keys *Keys) transport.Request {
	r := cfg.Scripts["quorum/raise"].Request(timeout, keys.ofHolder(), a.Token.arg, a.Fence, cfg.retention(a.TTL))
	r.Urgent = true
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
		a.Token.arg, a.Value, milliseconds(a.TTL), cfg.retention(a.TTL), a.Fence, a.Record, flag(keys.Shared))
	r.WriteHook, r.Urgent = transport.NopHook{}, true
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
		a.Token.arg, a.Bound, a.To, a.Ticket, a.Place, milliseconds(cfg.QueueLifetime))
	r.Urgent = true
	return r
}
