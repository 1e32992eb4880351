package simulation

import (
	"context"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/test/sibling"
)

// runLoop runs one section after another, and waits for each without a timeout.
func (w *worker) runLoop() {
	p := &w.world.plan
	for sleep(w.ctx, w.rng.upTo(w.plan.Pause)) {
		r, length := w.newRequest(w.plan.TTL), w.rng.upTo(w.plan.Hold)
		if p.Kind == hotWorld && r.Limit > 0 && w.rng.chance(0.03) {
			w.dieHolding(r)
			continue
		}
		w.withLock(w.ctx, r, func(ctx context.Context) { sleep(ctx, length) })
	}
}

// runFaultless is like runLoop, but no call may fail and no lock may be lost.
func (w *worker) runFaultless() {
	for sleep(w.ctx, w.rng.upTo(w.plan.Pause)) {
		r, length := w.newRequest(w.plan.TTL), w.rng.upTo(w.plan.Hold)
		if err := w.withLock(w.ctx, r, func(ctx context.Context) { sleep(ctx, length) }); err != nil && w.ctx.Err() == nil {
			w.checker.report(r.names[0], "%s fails although Redis is only slow: %v", w.id, err)
		}
	}
}

// dieHolding occupies a permit until its lease ends, as a crashed holder does.
func (w *worker) dieHolding(r request) {
	if h := w.acquire(w.ctx, r); h != nil {
		h.lock.Detach()
		time.Sleep(r.ttl + r.ttl/100) // the server's clock may be slow
		w.checker.abandoned(h)
	}
}

// runArrivals starts calls in a Poisson process, however many are waiting.
func (w *worker) runArrivals() {
	var calls sync.WaitGroup
	defer calls.Wait()
	if w.plan.Stall > 0 {
		r := w.newRequest(w.plan.TTL)
		calls.Go(func() { w.withLock(w.ctx, r, func(ctx context.Context) { sleep(ctx, w.plan.Stall) }) })
	}
	withWait := w.rng.chance(0.5)
	for sleep(w.ctx, scale(w.plan.Pause, w.rng.ExpFloat64())) {
		r := w.newRequest(w.plan.TTL)
		calls.Go(func() {
			ctx, cancel := sibling.WithTimeout(w.ctx, w.plan.Timeout)
			defer cancel()
			if withWait {
				ctx, r.wait = w.ctx, w.plan.Timeout
			}
			arrived, served := time.Now(), false
			w.withLock(ctx, r, func(ctx context.Context) {
				if served = true; sleep(ctx, w.plan.Hold) {
					w.checker.completed()
				}
			})
			if served && !withWait {
				w.checker.finished(arrived, sleep(ctx, w.plan.After))
			}
		})
	}
}

// racePeriod is the time between two races. The winner holds the set for half
// of it, by when all others must have been refused.
const racePeriod = 10 * time.Second

// runRaces tries for all names at the same moments as every other worker, like
// the replicas of a scheduled job.
func (w *worker) runRaces() {
	for at := w.world.began; at.Sub(w.world.began) < w.world.plan.Length; at = at.Add(racePeriod) {
		if !sleep(w.ctx, time.Until(at)+w.rng.upTo(w.plan.Pause)) {
			return
		}
		r := request{ttl: w.plan.TTL, try: true}
		for _, n := range w.rng.Perm(w.world.plan.Names) {
			r.names = append(r.names, nameOf(n))
		}
		w.withLock(w.ctx, r, func(ctx context.Context) {
			w.checker.completed()
			sleep(ctx, racePeriod/2)
		})
		if sleep(w.ctx, time.Until(at.Add(racePeriod*3/4))) {
			w.checker.checkRace(at)
		}
	}
}
