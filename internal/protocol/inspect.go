package protocol

import (
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/redislock/redislock/internal/transport"
)

// An Inspection is a request to read the state of a name.
type Inspection struct {
	Keys  *Keys
	Token string // if set, only this holder's lease is wanted
}

// Request returns the request that runs inspect.lua.
func (a Inspection) Request(cfg *Config, timeout time.Duration) transport.Request {
	script := cfg.Scripts["inspect"]
	switch {
	case a.Token != "" && a.Keys.Shared:
		return script.Request(timeout, a.Keys.ofHolder(), a.Token)
	case a.Token != "":
		return script.Request(timeout, a.Keys.All()[:1])
	case cfg.isQuorum():
		return script.Request(timeout, a.Keys.withWaitersAsQueue())
	}
	r := script.Request(timeout, a.Keys.All())
	r.Fallback = downToLock
	return r
}

// InspectReply is the state of a name.
type InspectReply struct {
	Left    int64 // as from PTTL: milliseconds, -1 without expiry, or LeftFree
	Fence   int64 // the last one minted
	Granted int64 // the holder's fence, or the first one of a shared lock
	Waiters int64 // number of tickets
	Value   string
	Sharers []Sharer // the shared holders with the longest leases, longest first
	Queue   []string // metadata of the first tickets
}

// A Sharer is a holder of a shared lock.
type Sharer struct {
	ID       string // the start of its token
	Fence    int64
	Metadata string
}

// ParseInspect parses the reply of inspect.lua.
func ParseInspect(reply string) (InspectReply, error) {
	var n [5]int64
	rest, err := leading(reply, n[:])
	texts, ok := counted(rest)
	listed := n[4]
	if err != nil || !ok || listed < 0 || listed >= int64(len(texts)) {
		return InspectReply{}, transport.Unexpected(reply)
	}
	r := InspectReply{Left: n[0], Fence: n[1], Granted: n[2], Waiters: n[3], Value: texts[0]}
	for _, text := range texts[1 : 1+listed] {
		id, record, _ := strings.Cut(text, " ")
		var fence [1]int64
		metadata, err := leading(record, fence[:])
		if err != nil {
			return InspectReply{}, transport.Unexpected(reply)
		}
		r.Sharers = append(r.Sharers, Sharer{ID: id, Fence: fence[0], Metadata: metadata})
	}
	r.Queue = append(r.Queue, texts[1+listed:]...) // nil if there are none
	return r, nil
}

// ListsAllSharers reports whether Sharers has every holder of a shared lock.
func (r InspectReply) ListsAllSharers() bool {
	holders, _ := ParseValue(r.Value).Shared()
	return holders > 0 && holders == len(r.Sharers)
}

// The limits of each list in a reply, as in inspect.lua.
const (
	maxListed      = 100
	maxListedBytes = 64 << 10
)

// WithSharers returns the state of a shared lock with other holders, of which
// there must be at least one.
func (r InspectReply) WithSharers(all []Sharer) InspectReply {
	v := ParseValue(r.Value)
	_, longest := v.Shared()
	r.Value = fmt.Sprintf("%s%d:%d %s", SharedMarker, len(all), longest.Milliseconds(), all[0].Metadata)
	if v.Marker == RevokedMarker {
		r.Value = RevokedMarker + r.Value
	}
	r.Sharers = nil
	room := maxListedBytes
	for _, s := range all[:min(len(all), maxListed)] {
		if room -= len(s.Metadata); room < 0 {
			break
		}
		r.Sharers = append(r.Sharers, s)
	}
	return r
}

// LeftFree is the remaining lease of a name that is free, as PTTL reports it.
const LeftFree = -2

// Free reports whether nothing takes the name.
func (r InspectReply) Free() bool { return r.Left == LeftFree }

// TTL returns the remaining lease, or -1 if there is none.
func (r InspectReply) TTL() time.Duration { return max(duration(r.Left), -1) }

// Removable reports whether there is a holder or a minimum hold to remove. A
// re-registration marker is neither, and is about to expire. Without an expiry,
// though, it must be another library's token.
func (r InspectReply) Removable() bool {
	return !r.Free() && (r.Left == -1 || ParseValue(r.Value).Marker != RollMarker)
}

// Target returns the text by which a [Removal] names the holder.
func (r InspectReply) Target() string {
	if holders, _ := ParseValue(r.Value).Shared(); holders > 0 {
		return SharedMarker + strconv.FormatInt(r.Granted, 10)
	}
	return WithoutMarker(r.Value)
}

// HeldBy reports whether token holds the lock.
func (r InspectReply) HeldBy(token string) bool { return ParseValue(r.Value).Token == token }

// RevokedFrom reports whether the lock was revoked from token.
func (r InspectReply) RevokedFrom(token string) bool {
	v := ParseValue(r.Value)
	return v.Marker == RevokedMarker && v.data == token
}

// A Removal is a request to take a lock from its holder.
type Removal struct {
	Keys   Keys
	Script *transport.Script // revoke.lua or break.lua
}

// Request returns the request that removes target, from [InspectReply.Target].
func (a *Removal) Request(cfg *Config, timeout time.Duration, target string) transport.Request {
	r := a.Script.Request(timeout, a.Keys.All(), target, cfg.retention(0), len(cfg.Prefix), len(a.Keys.Lock)-len(cfg.Prefix))
	r.Tag, r.Fallback = tagOf(target), downToLock
	return r
}
