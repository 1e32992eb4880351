package linearizability

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/redislock/redislock"
)

// A fault may cost a waiter its place or prolong a lease, so fairness is checked
// in rounds without faults. The rules compare what Inspect showed with the order
// of calls. They have no time limits that a busy machine could miss.

const (
	steadyLease   = 10 * time.Minute // never expires in a round
	expiringLease = 50 * time.Millisecond
)

func (w *worker) steadySection(ctx context.Context) {
	if w.rng.chance(50) {
		w.readOrWrite(ctx, w.names[0])
	} else {
		w.tryPermit(w.names[1])
	}
}

// readOrWrite holds a read-write lock and records who is queued behind it.
func (w *worker) readOrWrite(ctx context.Context, name string) {
	id := 1 + w.rng.Int64N(1<<62)
	attempt := event{Name: name, Value: id, Mode: mode{Shared: w.rng.chance(70)}}
	h, err := w.acquire(ctx, true, attempt, steadyLease, redislock.WithMetadata(strconv.FormatInt(id, 10)))
	if err != nil {
		return
	}
	defer w.release(h)
	for range 3 {
		info, _ := w.locker.Inspect(ctx, name) // a failure records nothing
		for _, metadata := range info.Queue {
			if waiter, err := strconv.ParseInt(metadata, 10, 64); err == nil {
				w.journal.note(event{Kind: queued, Name: name, Value: waiter, At: now()})
			}
		}
		pause(ctx, 2*time.Millisecond)
		w.observe(h)
	}
}

// tryPermit tries to acquire a permit, and either renews and releases it or
// lets it expire. If the outcome is unknown, the occupy operation stays open.
func (w *worker) tryPermit(name string) {
	ctx := context.Background()
	if w.rng.chance(50) {
		w.countHolders(ctx, name)
	}
	ttl := steadyLease
	if w.rng.chance(20) {
		ttl = expiringLease
	}
	op := w.journal.begin(event{Kind: occupy, Name: name})
	h, err := w.acquire(ctx, false, event{Name: name, Mode: semaphore}, ttl)
	certain := now()-op.At < int64(ioTimeout) // no request has timed out
	switch {
	case errors.Is(err, redislock.ErrNotAcquired):
		op.Refused, err = true, nil
	case err != nil:
	case ttl == expiringLease:
		time.Sleep(ttl + 5*time.Millisecond)
	default:
		time.Sleep(10 * time.Millisecond)
		_ = h.Extend(ctx, ttl) // the lease is long enough without it
		w.observe(h)
		err = h.Release(ctx)
	}
	if err == nil && certain {
		w.journal.end(op)
	}
}

func (w *worker) countHolders(ctx context.Context, name string) {
	op := w.journal.begin(event{Kind: holderCount, Name: name})
	if info, err := w.locker.Inspect(ctx, name); err == nil {
		op.Value = int64(info.Holders)
		w.journal.end(op)
	}
}

// checkQueueOrder checks that no call was served before a conflicting one that
// was already queued when it began.
func checkQueueOrder(ops []operation) *violation {
	firstSeen := make(map[int64]int64) // by call ID
	for _, o := range only(ops, queued) {
		if firstSeen[o.value] == 0 {
			firstSeen[o.value] = o.call
		}
	}
	grants := only(ops, acquire)
	for _, waiter := range grants {
		seen, ok := firstSeen[waiter.value]
		if !ok {
			continue
		}
		for _, o := range grants {
			if o.call > seen && o.fence < waiter.fence && (!o.Shared || !waiter.Shared) {
				return &violation{fmt.Sprintf("the call with fence %d passed the queued one with fence %d", o.fence, waiter.fence), o.call}
			}
		}
	}
	return nil
}

// checkPermitsReturn checks that the server never counted a holder whose permit
// had been released or had expired.
func checkPermitsReturn(ops []operation) *violation {
	occupations := only(ops, occupy)
	for _, c := range only(ops, holderCount) {
		var possible int64
		for _, o := range occupations {
			if !o.refused && o.call <= c.end && c.call <= o.end {
				possible++
			}
		}
		if c.value > possible {
			return &violation{fmt.Sprintf("the server counted %d holders, but only %d leases could have been active", c.value, possible), c.call}
		}
	}
	return nil
}
