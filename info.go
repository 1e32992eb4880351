package redislock

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/waitq"
)

// Info is the state of a name in Redis.
//
// A name can be taken without having a holder: during a [WithMinHold] period,
// and for a moment after a lease expires, while the waiters show that they are
// alive. Held is then true and Token is empty.
type Info struct {
	Name     string        // without the prefix
	Held     bool          // the name is taken, by this library or another
	Token    string        // the exclusive holder's token, if any; it can release the lock, so clear it before logging or encoding an Info
	Metadata string        // the holder's WithMetadata text
	TTL      time.Duration // the remaining lease; -1 ns if the key has no expiry
	Fence    int64         // the latest fencing token, even if the name is free; 0 if unknown

	// Since is when the lock was granted, by the server's clock. Extending the
	// lease does not change it. It is derived from the fencing token, so it can
	// be too late: after the clock was set back, or by a slow server's delay on
	// a quorum. It is zero if the name is free, has no fence record, or is held
	// by another library.
	Since time.Time

	// Waiters is the number of Lockers in the queue. It includes those that
	// died recently, but not those that poll. A quorum reports the shortest
	// queue among the servers that answered, which may lack a new waiter.
	Waiters int
	// Queue holds the metadata of the waiters in order, with "" for one that
	// has none. It is limited to 100 entries and 64 KiB.
	Queue []string

	// Kept reports that the lock was released and [WithMinHold] keeps the name
	// taken for the rest of TTL. Metadata is that of the last holder.
	Kept bool

	// Revoked reports that the lock was revoked and its holder may still be
	// working. Token is then empty, and Metadata is that of the holder.
	Revoked bool

	// Shared reports that the name has shared holders. Token is then empty, TTL
	// and Metadata belong to the longest lease, and Since is when the sharing
	// began.
	Shared bool
	// Holders is the number of holders, including revoked ones. It is 1 for an
	// exclusive lock, and 0 if the name is free or taken without a holder.
	Holders int
	// HeldBy holds the metadata of those holders in the order in which they got
	// the lock, with "" for one that has none. It is limited like Queue, to the
	// holders with the longest leases. It is nil in [Error.Holder]. A user whose
	// ACL does not cover shared locks sees a single "" for them.
	//
	// On a quorum, it has the shared holders that a majority reports, or that
	// would have a majority with the servers that did not answer. Their order
	// is approximate.
	HeldBy []string
}

func newInfo(r protocol.InspectReply, name string) Info {
	info := Info{Name: name, Fence: r.Fence, Waiters: int(r.Waiters), Queue: r.Queue}
	if r.Free() {
		return info
	}
	v := protocol.ParseValue(r.Value)
	info.setHolder(v, r.TTL())
	info.Token = v.Token
	byFence := func(a, b protocol.Sharer) int { return cmp.Compare(a.Fence, b.Fence) }
	for _, s := range slices.SortedStableFunc(slices.Values(r.Sharers), byFence) {
		info.HeldBy = append(info.HeldBy, s.Metadata)
	}
	if info.HeldBy == nil && info.Holders > 0 {
		info.HeldBy = []string{info.Metadata}
	}
	if r.Granted > 0 && (info.Shared || isUUID(v.LastToken())) {
		info.Since = time.UnixMicro(r.Granted)
	}
	return info
}

// setHolder fills in the fields that depend on the value, except Token.
func (info *Info) setHolder(v protocol.Value, ttl time.Duration) {
	info.Held, info.Metadata, info.TTL = true, v.Metadata, ttl
	info.Kept, info.Revoked = v.Marker == protocol.KeptMarker, v.Marker == protocol.RevokedMarker
	if holders, longest := v.Shared(); holders > 0 {
		info.Shared, info.Holders, info.TTL = true, holders, max(longest, -1)
	} else if !info.Kept && v.Marker != protocol.RollMarker {
		info.Holders = 1
	}
}

// isUUID reports whether token has the form that this package generates. For
// any other token, the fence record belongs to an earlier holder.
func isUUID(token string) bool {
	return len(token) == len(uuid.UUID{}.String()) && uuid.Validate(token) == nil
}

// A holder is what a refusal said about the owner of a lock. It is parsed on
// demand, because most refusals never become errors.
type holder struct {
	name         string
	waitq.Holder // Value omits the token
}

func newHolder(name string, left time.Duration, fence int64, value string) *holder {
	return &holder{name, waitq.Holder{At: time.Now(), Remaining: left, Fence: fence, Value: value}}
}

// info returns the holder as an Info, with TTL reduced by the time since the
// refusal.
func (h *holder) info() Info {
	info := Info{Name: h.name, Fence: h.Fence}
	info.setHolder(protocol.ParseValue(h.Value), max(h.Remaining, -1))
	if info.TTL > 0 {
		info.TTL = max(info.TTL-time.Since(h.At), 0)
	}
	if h.Fence > 0 {
		info.Since = time.UnixMicro(h.Fence)
	}
	return info
}

// describe returns a description for errors and logs.
func (h *holder) describe() string {
	info := h.info()
	who, rest := "somebody else", ""
	if info.Metadata != "" {
		who = quote(info.Metadata)
	}
	switch {
	case info.TTL < 0:
		rest = " without an expiry"
	case info.TTL > 0:
		rest = " for another " + formatLease(info.TTL)
	}
	switch protocol.ParseValue(h.Value).Marker {
	case protocol.KeptMarker:
		return "released by " + who + ", and kept" + rest
	case protocol.RevokedMarker:
		return "revoked, but perhaps in use by " + who + rest
	case protocol.SharedMarker:
		if info.Holders > 1 {
			who += fmt.Sprintf(" and %d more", info.Holders-1)
		}
		return "shared by " + who + rest
	case protocol.RollMarker:
		return "others have waited for it longer"
	}
	return "held by " + who + rest
}

// formatLease rounds d up to a tenth of a second, minute or hour.
func formatLease(d time.Duration) string {
	tenths := func(x float64) float64 { return math.Ceil(x*10) / 10 }
	switch {
	case d < 10*time.Minute:
		return fmt.Sprintf("%.1f s", tenths(d.Seconds()))
	case d < 2*time.Hour:
		return fmt.Sprintf("%.1f min", tenths(d.Minutes()))
	}
	return fmt.Sprintf("%.1f h", tenths(d.Hours()))
}

// A refusedError wraps an error that matches ErrNotAcquired, and replaces the
// generic text with a description of the holder.
type refusedError struct {
	cause  error
	holder string
}

func (e refusedError) Error() string {
	return e.holder + strings.TrimPrefix(e.cause.Error(), ErrNotAcquired.Error())
}

func (e refusedError) Unwrap() error { return e.cause }
