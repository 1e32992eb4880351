package simulation

import (
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/redislock/redislock"
)

// trusted reports whether h is valid, its process is running, and no fault may
// have lost its lock.
func (c *checker) trusted(h *hold) bool {
	return !h.by.halted() && h.lock.Err() == nil && h.epoch == c.epoch
}

// checkGrant checks that a token that has just won the lock fits beside the
// handles that are still valid.
func (c *checker) checkGrant(r *record, g grant) {
	if r.votes(g.token) != r.majority() {
		return
	}
	var m mode // a marker excludes every holder
	if call := c.calls[g.call]; call != nil {
		if m = call.mode; len(call.owners) > 1 {
			m.Limit = 0 // WithNewToken replaces a holder that was admitted earlier
		}
	}
	var others []*hold
	for _, h := range r.holds {
		if h.lock.Token() != g.token && c.trusted(h) && !c.recentlyBroken(h) {
			others = append(others, h)
		}
	}
	if !m.fits(others) {
		c.fail(r, "%.8s is granted (%s) beside %d valid handles, such as %.8s (%s)",
			g.token, m, len(others), others[0].lock.Token(), others[0].mode)
	}
}

// checkFreed checks the removal of a grant whose lease has not ended.
func (c *checker) checkFreed(r *record, n *node, g grant) {
	t := c.token(g.token)
	kept := findGrant(n.grants, keptMarker+g.token) != nil
	if early := t.keepUntil.Sub(n.clock.now()); early > 0 && !kept && !t.revoked && !t.skewed && !c.rewound {
		c.fail(r, "%.8s is freed %s before its minimum hold ends", g.token, early)
	}
	for _, h := range r.working {
		if h.lock.Token() == g.token && h.method == "WithLock" && g.revoked && h.epoch == c.epoch && !r.heldBy(g.token) {
			c.fail(r, "%.8s was revoked and is freed while its function runs", g.token)
		}
	}
}

// rounding returns how much a script may change t's lease without meaning to.
// Scripts count in whole milliseconds, and correct for skew in steps of five.
func (t *tokenState) rounding() time.Duration {
	if t.skewed {
		return 5 * time.Millisecond
	}
	return 2 * time.Millisecond
}

// checkLeaseChange checks that only a request for a token changes its lease.
func (c *checker) checkLeaseChange(r *record, g grant, args []string) {
	named := slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, g.token) })
	if !named && !isMarker(g.token) {
		c.fail(r, "another holder's request changes the lease of %.8s", g.token)
	}
}

// fenceMemory is the number of earlier fences that a new one is compared with.
const fenceMemory = 64

// checkHandle checks a handle that a call has just returned.
func (c *checker) checkHandle(r *record, h *hold) {
	token := h.lock.Token()
	if from := h.resumes; from != nil {
		if from.resumed && from.epoch == c.epoch {
			c.fail(r, "%.8s is resumed twice despite WithNewToken", from.lock.Token())
		}
		from.resumed = true
	}
	if c.trusted(h) && c.token(token).broken.IsZero() {
		if !r.heldBy(token) {
			c.fail(r, "%s returns %.8s, which does not hold the lock", h.id, token)
		}
		if i := slices.IndexFunc(r.fenced, h.fenceConflicts); i >= 0 {
			c.fail(r, "%s gets fence %d after %d", h.id, h.lock.Fence(), r.fenced[i].lock.Fence())
		}
	}
	if h.epoch == c.epoch { // otherwise the fence may predate the loss
		r.fenced = append(r.fenced[max(0, len(r.fenced)-fenceMemory):], h)
	}
	r.fenceEpoch, r.rewound = c.epoch, 0
}

// fenceConflicts reports whether h's fence is wrong, given an earlier handle.
func (h *hold) fenceConflicts(earlier *hold) bool {
	fence, began := h.lock.Fence(), h.began
	if h.resumes != nil && h.resumes.lock.Token() == h.lock.Token() {
		began = h.resumes.began
	}
	switch {
	case earlier.lock.Token() == h.lock.Token():
		return fence < earlier.lock.Fence()
	case h.Shared && earlier.Shared && !earlier.acquired.Before(began):
		return fence == earlier.lock.Fence() // concurrent calls return in any order
	}
	return fence <= earlier.lock.Fence()
}

// ended checks a handle at the moment when it ends without a release. The
// servers must still have its lock, except that a frozen process finds out late.
func (c *checker) ended(h *hold) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, token, err := c.record(h.lock.Name()), h.lock.Token(), h.lock.Err()
	c.note(r, h.id, "handle ends", token, err)
	switch t := c.token(token); {
	case h.epoch != c.epoch, h.freezes != h.by.timesFrozen(), h.by.halted(), !t.broken.IsZero(), t.revoked:
	case !r.heldBy(token) && time.Since(c.suspended) > wakeupTime:
		c.fail(r, "the handle of %.8s has outlived its lock", token)
	case errors.Is(err, redislock.ErrLost) && c.renewable(r, h):
		c.fail(r, "%.8s is lost although it could have been renewed", token)
	}
}

// released checks the result of a release.
func (c *checker) released(h *hold, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	r, token := c.record(h.lock.Name()), h.lock.Token()
	c.note(r, h.id, "release returns", token, err)
	regranted := !c.token(token).granted.Before(h.left) // by a delayed attempt
	remains := func() bool { return r.heldBy(token) && h.epoch == c.epoch && h.healthy() }
	switch {
	case err == nil && h.gone && !regranted && latest(h.by.recoveries()...).Before(h.began):
		c.fail(r, "the release of %.8s hides that the lock was lost", token)
	case errors.Is(err, redislock.ErrNotHeld) && len(r.nodes) == 1 && c.releasedInTime(h) && r.advanced.Before(h.left):
		c.fail(r, "the release of %.8s reports a loss although it freed the lock", token)
	case !remains(), err != nil && !errors.Is(err, redislock.ErrNotHeld):
	case regranted:
		time.AfterFunc(cleanupTime, func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			if remains() {
				c.fail(r, "%.8s was granted again after its release, and not freed within %s", token, cleanupTime)
			}
		})
	default:
		c.fail(r, "the release of %.8s returns %v, but it still holds the lock", token, err)
	}
}

// releasedInTime reports whether a release freed h's lock while h was valid.
func (c *checker) releasedInTime(h *hold) bool {
	t := c.token(h.lock.Token())
	disturbed := t.revoked || !t.broken.IsZero() || h.epoch != c.epoch || c.suspended.After(h.began)
	return !disturbed && t.freed.After(h.left) && t.freed.Before(h.until)
}
