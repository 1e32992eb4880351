package simulation

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redislock/redislock/internal/test/sibling"
)

// A result is the outcome of one world.
type result struct {
	simulated    time.Duration
	acquisitions int
	faults       map[faultKind]int
	trace        trace
	violations   []violation
}

// A world holds the servers and processes of a running plan.
type world struct {
	plan      plan
	began     time.Time
	ctx       context.Context // ends after plan.Length or at the first violation
	stop      context.CancelFunc
	heartbeat *heartbeat
	checker   *checker
	servers   []*redisServer
	slots     *slotMap // nil unless the servers form a cluster
	processes []*process

	slowSpells atomic.Int32 // number of active faultSlowWork

	mu     sync.Mutex
	faults map[faultKind]int
}

// simulate runs p in a synctest bubble.
func simulate(t *testing.T, p plan) (r result) {
	t.Helper()
	defer replaceEntropy(p.Seed)()
	var beat heartbeat
	defer beat.watch(p)()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(p, &beat)
		w.run(t.Context())
		r = w.result()
	})
	return r
}

// newWorld starts the servers and connects the processes.
func newWorld(p plan, beat *heartbeat) *world {
	w := &world{plan: p, heartbeat: beat, faults: make(map[faultKind]int)}
	w.checker = newChecker(w)
	if p.Deployment == cluster {
		w.slots = newSlotMap(len(p.Clocks))
	}
	for i, c := range p.Clocks {
		w.servers = append(w.servers, newRedisServer(w, i, newClock(c)))
	}
	for _, q := range p.Processes {
		w.processes = append(w.processes, newProcess(w, q))
	}
	return w
}

func (w *world) run(ctx context.Context) {
	w.began = time.Now()
	w.ctx, w.stop = sibling.WithTimeout(ctx, w.plan.Length)
	defer w.stop()
	defer time.AfterFunc(w.plan.Length+maxOverrun, func() { abort(w.plan, time.Since(w.began), "does not end") }).Stop()
	idle := libraryGoroutines()
	var wg sync.WaitGroup
	for _, p := range w.processes {
		p.ctx, p.cancel = sibling.WithCancel(w.ctx)
		wg.Go(p.run)
	}
	for i := range w.plan.Faults {
		wg.Go(func() { w.inject(&w.plan.Faults[i]) })
	}
	switch {
	case w.plan.Kind == recoveryWorld:
		wg.Go(w.watchRecovery)
	case w.plan.Kind == mapWorld && w.plan.Map.Work == linkWork:
		wg.Go(w.watchLinks)
	case w.plan.Kind == mapWorld:
		wg.Go(w.watchMap)
		wg.Go(w.watchTurns)
	}
	wg.Wait()

	time.Sleep(cleanupTime)
	w.checker.checkWorkDone()
	for _, s := range w.servers {
		w.checker.checkLeftovers(s.snapshot(), s.subscriptions())
	}
	if n := libraryGoroutines() - idle; n > 0 {
		w.checker.report("", "%d goroutines are left at the end", n)
	}
	w.close()
}

func (w *world) close() {
	for _, p := range w.processes {
		p.close()
	}
	for _, s := range w.servers {
		s.crash()
	}
	time.Sleep(2 * time.Second) // go-redis notices a closed client only on its next redial
}

func (w *world) result() result {
	return result{w.age(), w.checker.acquisitions, w.faults, w.checker.trace, w.checker.violations}
}

// age returns the time since the world began.
func (w *world) age() time.Duration { return time.Since(w.began) }

// sleep waits for d or the end of ctx, and reports whether ctx is still live.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
