// Package registry tracks the handles and unconfirmed releases of each token.
//
// Resume can give one token several handles. Once a release is sent through any
// of them, another process may hold the lock, so all of them must end and no
// new one may be created while that release can still take effect.
package registry

import (
	"slices"
	"sync"
	"time"
)

// A Registry holds a record for each token that is in use. H is the type of a
// handle. The zero value is ready to use, and is safe for concurrent use.
type Registry[H comparable] struct {
	mu         sync.Mutex // no other mutex is taken while it is held
	records    map[string]*record[H]
	untilSweep int // calls of MarkUnconfirmed before expired records are dropped
}

type record[H comparable] struct {
	handles     []H
	first       [1]H          // backs handles for the usual single one
	longestTTL  time.Duration // of any request, confirmed or not
	unconfirmed time.Time     // until then, a delayed release may take effect
	releasing   int32         // release attempts in progress
	resuming    int32         // Resume calls in progress
	epoch       Epoch
	pinned      bool
}

// An Epoch counts the invalidations of a token.
type Epoch uint32

func (rec *record[H]) mayBeReleased() bool {
	return rec.releasing > 0 || !rec.unconfirmed.IsZero() && time.Now().Before(rec.unconfirmed)
}

func (rec *record[H]) unused() bool {
	return len(rec.handles) == 0 && rec.resuming == 0 && !rec.pinned && !rec.mayBeReleased()
}

// upsert calls f with the record of token, creating it if necessary.
func (r *Registry[H]) upsert(token string, f func(*record[H])) {
	r.mu.Lock()
	defer r.mu.Unlock()
	rec := r.records[token]
	if rec == nil {
		if r.records == nil {
			r.records = make(map[string]*record[H])
		}
		rec = new(record[H])
		rec.handles = rec.first[:0]
		r.records[token] = rec
	}
	if f(rec); rec.unused() {
		delete(r.records, token)
	}
}

// visit calls f with the record of token, if there is one.
func (r *Registry[H]) visit(token string, f func(*record[H])) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if rec := r.records[token]; rec != nil {
		if f(rec); rec.unused() {
			delete(r.records, token)
		}
	}
}

// Add registers a live handle with a lease of ttl.
func (r *Registry[H]) Add(token string, h H, ttl time.Duration) {
	r.upsert(token, func(rec *record[H]) {
		rec.handles, rec.longestTTL = append(rec.handles, h), max(rec.longestTTL, ttl)
	})
}

// Remove unregisters a handle, if it is registered.
func (r *Registry[H]) Remove(token string, h H) {
	r.visit(token, func(rec *record[H]) {
		if i := slices.Index(rec.handles, h); i >= 0 {
			rec.handles = slices.Delete(rec.handles, i, i+1)
		}
	})
}

// Live returns the handles of token.
func (r *Registry[H]) Live(token string) (handles []H) {
	r.visit(token, func(rec *record[H]) { handles = slices.Clone(rec.handles) })
	return handles
}

// Find scans the handles of all tokens and returns those that match. The match
// function must not block.
func (r *Registry[H]) Find(match func(H) bool) (handles []H) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, rec := range r.records {
		for _, h := range rec.handles {
			if match(h) {
				handles = append(handles, h)
			}
		}
	}
	return handles
}

// RecordTTL records that a lease of ttl is about to be requested for token.
func (r *Registry[H]) RecordTTL(token string, ttl time.Duration) {
	r.visit(token, func(rec *record[H]) { rec.longestTTL = max(rec.longestTTL, ttl) })
}

// SetPinned records whether a critical section is running under token. The pin
// outlives the token's handles.
func (r *Registry[H]) SetPinned(token string, pinned bool) {
	r.upsert(token, func(rec *record[H]) { rec.pinned = pinned })
}

// Pinned reports whether token is pinned.
func (r *Registry[H]) Pinned(token string) (pinned bool) {
	r.visit(token, func(rec *record[H]) { pinned = rec.pinned })
	return pinned
}

// BeginResume records the start of a Resume with a lease of ttl. It returns
// false if a release is in progress or unconfirmed. Otherwise the caller must
// pass the epoch to EndResume.
func (r *Registry[H]) BeginResume(token string, ttl time.Duration) (epoch Epoch, ok bool) {
	r.upsert(token, func(rec *record[H]) {
		if epoch, ok = rec.epoch, !rec.mayBeReleased(); ok {
			rec.resuming++
			rec.longestTTL = max(rec.longestTTL, ttl)
		}
	})
	return epoch, ok
}

// EndResume returns false if token was invalidated since BeginResume. Add the
// new handle first, so that no invalidation can miss it.
func (r *Registry[H]) EndResume(token string, epoch Epoch) (valid bool) {
	r.visit(token, func(rec *record[H]) {
		rec.resuming--
		valid = rec.epoch == epoch
	})
	return valid
}

// BeginRelease records the start of an attempt to release token.
func (r *Registry[H]) BeginRelease(token string) {
	r.upsert(token, func(rec *record[H]) { rec.releasing++ })
}

// EndRelease balances one call of BeginRelease.
func (r *Registry[H]) EndRelease(token string) {
	r.visit(token, func(rec *record[H]) { rec.releasing-- })
}

// Invalidate fails the Resume calls in progress for token, and returns its
// handles other than except for the caller to end.
func (r *Registry[H]) Invalidate(token string, except H) (handles []H) {
	r.visit(token, func(rec *record[H]) {
		rec.epoch++
		for _, h := range rec.handles {
			if h != except {
				handles = append(handles, h)
			}
		}
	})
	return handles
}

// MarkUnconfirmed records that a release of token may still take effect. The
// mark lasts for ttl or the longest recorded TTL, whichever is greater, plus
// margin. By then the lease has ended either way.
func (r *Registry[H]) MarkUnconfirmed(token string, ttl, margin time.Duration) {
	r.upsert(token, func(rec *record[H]) {
		if until := time.Now().Add(max(ttl, rec.longestTTL) + margin); until.After(rec.unconfirmed) {
			rec.unconfirmed = until
		}
		r.sweep()
	})
}

// sweep drops expired records, in amortized constant time. r.mu must be held.
func (r *Registry[H]) sweep() {
	if r.untilSweep--; r.untilSweep > 0 {
		return
	}
	for token, rec := range r.records {
		if rec.unused() {
			delete(r.records, token)
		}
	}
	r.untilSweep = len(r.records) + 100
}

// Confirm records that Redis no longer holds token.
func (r *Registry[H]) Confirm(token string) {
	r.visit(token, func(rec *record[H]) { rec.unconfirmed = time.Time{} })
}

// Len returns the number of records.
func (r *Registry[H]) Len() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	return len(r.records)
}
