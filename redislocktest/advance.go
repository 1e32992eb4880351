package redislocktest

import (
	"slices"
	"time"

	"github.com/redislock/redislock/internal/testhook"
)

// maxAhead limits the sum of a test's calls to Advance, which keeps fences small
// enough for the scripts.
const maxAhead = 100 * 365 * 24 * time.Hour

// Advance moves the server's clock forward by d and expires keys. The effect on
// each exclusive or shared holder depends on how it renews:
//
//   - A holder with a watchdog keeps its lock. Its lease ages only while Redis
//     is down or after the [redislock.WithMaxHold] limit.
//   - Without a watchdog the lease ages by d, even if the program would have
//     extended it.
//   - The holders of [Redis.Hold] and [Redis.HoldShared] crash. Their leases end,
//     however short d is.
//
// A holder whose lease has ended knows it when Advance returns, as after
// [Redis.Lose]. Waiters check Redis at once and get free locks a moment later.
// Do not call Advance while a lock is being granted or extended, since its
// holder would miss the jump.
//
// The clock of the process does not move, so timers and context deadlines are
// unaffected. In a [testing/synctest] bubble, time.Sleep moves both clocks.
func (r *Redis) Advance(d time.Duration) {
	r.t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if d < 0 || d > maxAhead-r.advanced {
		r.t.Fatalf("redislocktest: Advance(%s): time passes forward, by 100 years at most in one test", d)
	}
	if d == 0 {
		return
	}
	r.advanced += d
	defer r.pause()()

	shifts := make(map[leaseID]time.Duration)
	for _, h := range r.holders() {
		if h.locker == testhook.Of(r.rival) {
			h.crash(d)
		} else {
			h.age(r.servers, d, shifts)
		}
	}
	for id, shift := range shifts {
		id.server.shiftLease(id.token, shift)
	}
	var waiting []string
	for _, s := range r.servers {
		waiting = append(waiting, s.waiting()...)
		s.advance(d)
	}
	for lk := range lockers.each {
		for _, token := range waiting {
			lk.Recall(token)
		}
	}
}

// A leaseID identifies a lease, which Lockers can share after Resume.
type leaseID struct {
	server *fakeServer
	token  string
}

// crash ends h, and makes its leases end within d.
func (h holder) crash(d time.Duration) {
	h.locker.Lose(h.token)
	for _, v := range h.votes {
		v.server.shiftLease(h.token, min(d-v.lease, 0))
	}
}

// age tells h that the clocks of servers are about to move by d. It records in
// shifts how much of that its watchdog would make up for.
func (h holder) age(servers []*fakeServer, d time.Duration, shifts map[leaseID]time.Duration) {
	lease, advanced := h.lease(), h.advanced()
	renewsFor, renews := h.locker.RenewsFor(h.token)
	renews = renews && h.renewable()
	for i := range h.votes {
		v := &h.votes[i]
		if !slices.Contains(servers, v.server) {
			continue
		}
		var renewed time.Duration
		if renews && !v.down {
			renewed = min(max(renewsFor+advanced-v.advanced, 0), d)
			id := leaseID{v.server, h.token}
			shifts[id] = max(shifts[id], renewed)
		}
		v.lease -= d - renewed
		v.advanced += d
	}
	elapsed, used := h.advanced()-advanced, lease-h.lease()
	if h.lease() == 0 { // the key may have been gone without h knowing
		used = max(used, elapsed)
	}
	h.locker.Age(h.token, elapsed, used)
}
