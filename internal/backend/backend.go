// Package backend defines the interface to lock storage and implements it for
// one Redis.
package backend

import (
	"context"
	"errors"
	"iter"
	"time"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// A Backend stores the locks of a Locker: on one Redis ([Single]), or on a
// quorum (package redlock).
type Backend interface {
	// Claim returns a new claim. It sends nothing.
	Claim(spec protocol.Spec) Claim
	// Inspect reads the state of a name.
	Inspect(ctx context.Context, a protocol.Inspection) (protocol.InspectReply, error)
	// Scan yields batches of the string keys that match pattern, possibly with
	// duplicates. An error ends the sequence.
	Scan(ctx context.Context, pattern string) iter.Seq2[[]string, error]
	// Remove inspects a name, takes the lock from the holder it found, if any, and
	// returns what it found.
	Remove(ctx context.Context, a protocol.Removal) (was protocol.InspectReply, err error)
	// Tick makes one attempt to read or record the last completed tick of a name.
	Tick(ctx context.Context, a protocol.TickArgs) (protocol.TickReply, error)
	// LastTick reads that tick without holding the lock.
	LastTick(ctx context.Context, keys *protocol.Keys) (protocol.Tick, error)
	// Coalesce batches the next n requests. See [transport.Engine].
	Coalesce(n int)
	// NodeFor returns the server that pushes grants for key, and a client to
	// subscribe there, or nil if there is none. It does not block.
	NodeFor(key string) (addr string, on transport.Subscriber)
	// Await waits for the background work of one token, or until ctx ends.
	Await(ctx context.Context, token string)
	// Drain waits for the background work that has begun, or returns ctx.Err().
	Drain(ctx context.Context) error
}

// A Claim sends the requests of one token for one name, and tracks the locks
// and tickets that they have created or may still create. An acquisition passes
// its claim on to the Lock. A Claim is safe for concurrent use.
//
// Acquire, Extend and Release each make one attempt, bounded by ctx and a
// timeout. A failed attempt may still take effect; see
// [failure.MaybeExecuted].
type Claim interface {
	// LockSpec returns the claim's Spec.
	LockSpec() *protocol.Spec

	Acquire(ctx context.Context, a AcquireAttempt) (protocol.AcquireReply, error)
	Extend(ctx context.Context, a ExtendAttempt) (protocol.ExtendReply, error)
	Release(ctx context.Context, a ReleaseAttempt) (protocol.ReleaseReply, error)

	// SawOtherHolder reports whether a node of a quorum has shown another holder
	// to a release, and the replies so far cannot rule out that it had a majority
	// before. It does not block.
	SawOtherHolder() bool

	// Adopt records that the lock was acquired elsewhere.
	Adopt()
	// Abandon ends the claim and leaves the lock for another process to resume.
	Abandon()
	// Undo ends the claim and releases, in the background, whatever it has or may
	// still get. It may be called more than once.
	Undo(ctx context.Context, why cleanup.Reason)
	// UndoLate cleans up after the claim's late requests, once another claim with
	// the same token has released the lock with the given minimum hold.
	UndoLate(ctx context.Context, kept protocol.MinHold)
}

// An AcquireAttempt describes one request to acquire a lock.
type AcquireAttempt struct {
	protocol.Registration
	Unbatched bool // use a round trip of its own
	NoWait    bool // the caller does not wait for the lock
	Waiting   bool // a grant may be pushed meanwhile, so a timeout applies even if ctx cannot end
}

// An ExtendAttempt describes one attempt to set the lease.
//
// A request without a reply may run at any later time, so the first request never
// shortens a lease. If it finds a longer one, a second request does: the cut, which
// the server refuses after a deadline. The lease counts from the first request.
type ExtendAttempt struct {
	TTL       time.Duration
	Grow      bool          // leave a longer lease as it is
	Adopt     bool          // learn the fence, metadata and mode from Redis
	From      string        // with Adopt, the token to take the lock over from, or empty
	Unbatched bool          // use a round trip of its own
	Limit     time.Duration // if positive, caps the reply timeout
	Cuts      *Cuts         // gets the attempt's cuts; required unless Grow is set

	// Burst is how many locks of a set make this attempt together, or 0. Their cuts
	// share a round trip, as the first requests did. Otherwise they would queue behind
	// each other, or spread to connections that may have been closed.
	Burst int

	// Confirm gets the start of the new lease once the first request has succeeded.
	// The old lease may be about to end, so that cannot wait for the second. An error
	// ends the attempt. Confirm is required unless Grow is set.
	Confirm func(sent time.Time) error
}

// A ReleaseAttempt describes one request to release a lock.
type ReleaseAttempt struct {
	TTL        time.Duration // the lock's current TTL
	Kept       protocol.MinHold
	Unbatched  bool // use a round trip of its own
	MayBeFreed bool // an earlier attempt, whose reply was lost, may have freed the lock
	WriteHook  transport.WriteHook
	Next       Handoff
}

// A Handoff describes the local waiter whose ticket a release carries.
type Handoff struct {
	To     Claim // nil if there is no such waiter
	Inbox  string
	Ticket string
	TTL    time.Duration
}

// TakenBefore reports whether r, a reply that did not find the token, proves that
// the lock with the given fence had another holder before the local time t.
//
// A later fence tells when it was minted, on the clock that also stamped the
// reply. Subtracting its age from the present can only give too late a time,
// so a holder that came after a release at t is never counted.
//
// A reader may join a shared holder, even one whose limit is 1, and mint a later
// fence. A shared holder therefore trusts only the fence of a writer, or the
// first fence of a group that began without it.
func TakenBefore(t time.Time, r protocol.ReleaseReply, fence int64, shared bool) bool {
	later := r.LastFence
	if r.SharedSince > fence {
		later = r.SharedSince
	} else if shared && !r.Exclusive {
		return false
	}
	const drift = 1000 // the server's clock may run fast by one part in this many
	age := time.Duration(r.Server-later) * time.Microsecond
	if r.Server%1000 == 0 { // the clock may count whole milliseconds, as Dragonfly's does
		age -= 999 * time.Microsecond
	}
	return later > fence && age-age/drift > time.Since(t)
}

// TakenSince reports whether r, a reply that did not find the token, shows that
// the lock with the given fence has had another holder at any time. Those who
// share the name in the lock's own group do not count.
func TakenSince(r protocol.ReleaseReply, fence int64) bool {
	if r.SharedSince > 0 {
		return r.SharedSince > fence
	}
	return r.Exclusive || r.LastFence > fence
}

// ErrLate reports a grant whose lease had ended when the reply arrived.
var ErrLate = errors.New("reply arrived after the lease had ended")
