package simulation

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/test/sibling"
)

// The names of a recovery world. All calls but those of Once take the first.
var busyName, secondName, tickName = nameOf(0), nameOf(1), nameOf(2)

// runSteady makes the calls of one worker of a recovery world.
func (w *worker) runSteady() {
	if w.plan.Role == ticksRole {
		w.runTicks()
		return
	}
	var calls sync.WaitGroup
	defer calls.Wait()
	kind := pick(w.rng, w.plan.Limits...)
	for pause := w.rng.upTo(w.plan.Pause); sleep(w.ctx, pause); {
		w.awaitThaw()
		if w.plan.Role == arrivalsRole {
			r := w.steadyRequest()
			calls.Go(func() { w.steadyCall(r, kind) })
			pause = w.plan.Pause + w.rng.upTo(w.plan.Pause/2)
			continue
		}
		began := time.Now()
		w.steadyCall(w.steadyRequest(), kind)
		pause = w.plan.Hold - time.Since(began) // do not spin during an outage
	}
}

func (w *worker) steadyRequest() request {
	r := w.newRequest(w.plan.TTL)
	if r.names = []string{busyName}; w.plan.Role == setsRole {
		r.names = append(r.names, secondName)
	}
	return r
}

// limitedCall runs a section of the given length. It reports whether the call
// got the lock, and whether the section or the call failed.
func (w *worker) limitedCall(r request, kind limit, timeout, length time.Duration) (served bool, err error) {
	ctx, cancel := context.Background(), func() {}
	switch kind {
	case deadlineLimit:
		ctx, cancel = sibling.WithTimeout(ctx, timeout)
	case cancelOnly:
		ctx, cancel = sibling.WithCancel(ctx)
		defer time.AfterFunc(timeout, cancel).Stop()
	case waitLimit:
		r.wait = timeout
	}
	defer cancel()
	var aborted error
	err = w.withLock(ctx, r, func(ctx context.Context) {
		if served = true; !sleep(ctx, length) {
			aborted = context.Cause(ctx)
		}
	})
	return served, errors.Join(err, aborted)
}

// seeTime is how long a call may take to see that its lock is held. One that is
// behind a local holder waits 25 ms before it asks.
func (p *plan) seeTime() time.Duration { return p.handoffLimit() + 25*time.Millisecond }

// steadyCall makes one call of the regular load, and checks how it ends.
func (w *worker) steadyCall(r request, kind limit) {
	p, began, length := &w.world.plan, w.world.age(), w.plan.Hold
	if w.world.slowSpells.Load() > 0 {
		length *= 5
	}
	timeout := w.plan.Timeout
	if kind == cancelOnly && p.nagging() {
		// Its timeout is hidden, so the library may take it for one of the impatient
		// calls until it has waited twice as long as those.
		timeout += 2 * p.shortestTurn()
	}
	served, err := w.limitedCall(r, kind, timeout, length)
	now := w.world.age()
	early := kind == noLimit || now-began < timeout
	switch {
	case w.killed():
	case err != nil && (p.steady(now) || p.harmless()):
		w.checker.report(busyName, "%s (%s) fails after %s although the load fits: %v", w.id, kind, now-began, err)
	case !served && early && p.reachable(began, began+p.seeTime()):
		w.checker.report(busyName, "%s (%s) gives up after only %s: %v", w.id, kind, now-began, err)
	case !served && early && now-began < p.OutageWait && failure.IsTransient(err):
		w.checker.report(busyName, "%s (%s) waits only %s for an outage to end: %v", w.id, kind, now-began, err)
	case now-max(began, p.calm()) > timeout+length+p.handoffLimit():
		w.checker.report(busyName, "%s (%s) has waited %s for its turn", w.id, kind, now-began)
	}
}

// addCalls makes the extra calls of a faultImpatient or a faultBurst.
func (w *world) addCalls(f *fault) {
	var calls sync.WaitGroup
	defer calls.Wait()
	callers := slices.DeleteFunc(w.victims(f), func(p *process) bool { return p.plan.Role == ticksRole })
	if len(callers) == 0 {
		return
	}
	r, n := newRNG(w.plan.Seed, string(f.Kind)+f.Start.String()), 5
	section := w.plan.shortestTurn()
	if f.Kind == faultBurst {
		n = int(10 * f.Length / section)
	}
	for i := range n {
		p := pick(r, callers...)
		extra := p.newWorker(fmt.Sprint(p.id, ".", f.Kind, i))
		kind, timeout, length := pick(r, deadlineLimit, waitLimit, cancelOnly), p.plan.Timeout, p.plan.Hold
		if f.Kind == faultImpatient {
			// A call that waited longer could use up a turn of its process.
			timeout, length = section*time.Duration(1+p.plan.Workers/2), 0
		}
		calls.Go(func() { _, _ = extra.limitedCall(extra.steadyRequest(), kind, timeout, length) })
		sleep(w.ctx, f.Length/time.Duration(n))
	}
}

// runNagging makes one impatient call after another. Its own failures are
// expected, but they must not keep the other calls from recovering.
func (w *worker) runNagging() {
	kind := pick(w.rng, deadlineLimit, waitLimit, cancelOnly)
	for sleep(w.ctx, 400*time.Millisecond) {
		w.awaitThaw()
		_, _ = w.limitedCall(w.steadyRequest(), kind, w.world.plan.shortestTurn(), 0)
	}
}

// runTicks runs each tick until Once succeeds. It checks that a tick that has
// finished is recorded if Redis is back within the lease.
func (w *worker) runTicks() {
	p := &w.world.plan
	losesData := slices.ContainsFunc(p.Faults, func(f fault) bool {
		return f.Kind == faultWipe || f.Kind == faultFailover || f.Kind == faultClockAhead
	})
	var recorded time.Time // the last tick that must be
	for tick := time.Now(); sleep(w.ctx, w.plan.Hold/10); {
		_, err := w.locker.Once(context.Background(), tickName, tick, w.plan.TTL, func(ctx context.Context, lock *redislock.Lock) error {
			if tick.Equal(recorded) {
				w.checker.report(tickName, "%s runs a tick that it has finished", w.id)
			}
			if !sleep(ctx, w.plan.Hold) {
				return ctx.Err()
			}
			w.checker.log(tickName, w.id, "finishes", lock.Token(), tick.Sub(w.world.began))
			if end := lock.Until().Sub(w.world.began); p.reachable(end, end) && !losesData {
				recorded = tick
			}
			return nil
		}, redislock.WithMetadata(w.id))
		w.checker.log(tickName, w.id, "Once returns", "", err)
		if err == nil {
			tick = time.Now()
		} else if p.steady(w.world.age()) && !w.killed() {
			w.checker.report(tickName, "%s: Once fails on a healthy Redis: %v", w.id, err)
		}
	}
}

// watchRecovery compares the calm phase with the time before the first fault.
// Goroutines come and go with the calls, so it compares the extremes.
func (w *world) watchRecovery() {
	var before, after []int
	for sleep(w.ctx, time.Second) {
		switch at := w.age(); {
		case at >= w.plan.calm():
			after = append(after, libraryGoroutines())
			w.checker.checkOwners()
		case w.plan.steady(at):
			before = append(before, libraryGoroutines())
		}
	}
	if len(before) == 0 || len(after) == 0 {
		return
	}
	// A process may have had no reason to subscribe before.
	if slices.Min(after) > slices.Max(before)+len(w.processes)*len(w.servers) {
		w.checker.report("", "the goroutines have grown from %v to %v", before, after)
	}
}

// checkOwners checks that no name is taken for a call that has ended.
func (c *checker) checkOwners() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, r := range c.records {
		for _, n := range r.nodes {
			for _, g := range n.live() {
				if held := n.clock.now().Sub(g.since); held > c.world.plan.longestLimit()+2*time.Second {
					c.fail(r, "%.8s (%s) has had the name for %s, which no section takes", g.token, g.call, held)
				}
			}
		}
	}
}
