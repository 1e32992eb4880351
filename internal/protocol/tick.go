package protocol

import (
	"crypto/rand"
	"math"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/transport"
)

// A Tick identifies one run of a scheduled job by its Unix time in milliseconds.
type Tick int64

// NoTick stands for a missing record, and precedes every tick.
const NoTick Tick = math.MinInt64

// Time returns the time of t, in UTC.
func (t Tick) Time() time.Time { return time.UnixMilli(int64(t)).UTC() }

// TickRecord returns the key of the last completed tick.
func (k *Keys) TickRecord() string {
	return strings.TrimSuffix(k.All()[1].(string), fenceSuffix) + ":tick" + reserved
}

// TickArgs are the arguments of tick.lua.
type TickArgs struct {
	Spec      *Spec
	Tick      Tick
	Record    bool // record Tick instead of only reading
	Unbatched bool // use a round trip of its own
}

// Request returns the request that runs the script. It has no fallback for a
// slot migration, because the token and the record must be read together.
func (a *TickArgs) Request(cfg *Config, timeout time.Duration) transport.Request {
	args := []any{a.Spec.Token.arg}
	if a.Record {
		args = append(args, int64(a.Tick))
	}
	r := cfg.Scripts["tick"].Request(timeout, []any{a.Spec.Keys.Lock, a.Spec.Keys.TickRecord()}, args...)
	r.Tag, r.Urgent, r.Unbatched = a.Spec.Token.Tag(), true, a.Unbatched
	r.Repeatable = true
	if a.Record {
		r.Acknowledged = func(reply string) (bool, error) {
			parsed, err := ParseTick(reply)
			return parsed.Held, err
		}
	}
	return r
}

// LastTickRequest returns the request that reads the record without the lock.
func LastTickRequest(cfg *Config, timeout time.Duration, keys *Keys) transport.Request {
	tag, record := tagOf(rand.Text()), keys.TickRecord()
	r := cfg.Scripts["tick"].Request(timeout, []any{record, record}, tag)
	r.Tag = tag
	return r
}

// ParseLastTick parses the reply to a [LastTickRequest].
func ParseLastTick(reply string) (Tick, error) {
	if r, err := ParseTick(reply); err != nil || r.Held {
		return r.Last, err
	}
	return 0, transport.Unexpected(reply)
}

// TickReply is the result of tick.lua.
type TickReply struct {
	Held bool
	Last Tick // the last completed tick; valid only if Held
}

// ParseTick parses the reply of tick.lua.
func ParseTick(reply string) (TickReply, error) {
	if reply == "0" {
		return TickReply{}, nil
	}
	n := [2]int64{1: int64(NoTick)}
	if _, err := integers(reply, n[:]); err != nil || n[0] != 1 {
		return TickReply{}, transport.Unexpected(reply)
	}
	return TickReply{Held: true, Last: Tick(n[1])}, nil
}
