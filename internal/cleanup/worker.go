package cleanup

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/redislock/redislock/internal/deadline"
	"github.com/redislock/redislock/internal/transport"
)

// A worker sends the attempts for one server. An attempt is sent at once if few
// batches are in flight, and otherwise joins the next batch. A worker is
// guarded by Cleaner.mu and exists only while it has tasks.
type worker struct {
	cleaner *Cleaner
	server  string
	queue   deadline.Heap[*Task]
	batches []*batch

	pause     time.Duration // backoff after a batch in which every attempt failed
	notBefore time.Time     // end of that backoff
	reviewed  time.Time
	timer     *time.Timer
}

// advance starts all work that is due and sets the timer for the rest.
func (w *worker) advance(now time.Time) {
	for _, b := range w.batches {
		if !b.abandoned && now.Sub(b.began) >= AttemptTimeout {
			b.abandoned = true
			w.reclaim(b, now)
		}
	}
	for w.hasRoom(now) {
		b := w.nextBatch(now)
		if b == nil {
			break
		}
		w.batches = append(w.batches, b)
		go w.run(b)
	}
	if w.isStuck(now) && now.Sub(w.reviewed) >= AttemptTimeout {
		w.review(now)
	}
	w.setTimer(now)
}

// reclaim reschedules the tasks of a batch that has timed out.
func (w *worker) reclaim(b *batch, now time.Time) {
	for _, a := range b.attempts {
		a.task.attempts--
		if !a.task.done {
			a.task.failed = true
			w.reschedule(a.task, now, now)
		}
	}
}

func (w *worker) hasRoom(now time.Time) bool {
	active, all := w.inFlight(now)
	return active < maxActiveBatches && all < maxBatches && !now.Before(w.notBefore)
}

// isStuck reports whether the server appears to be unresponsive.
func (w *worker) isStuck(now time.Time) bool {
	_, all := w.inFlight(now)
	return all >= maxBatches || now.Before(w.notBefore)
}

func (w *worker) inFlight(now time.Time) (active, all int) {
	for _, b := range w.batches {
		switch age := now.Sub(b.began); {
		case age < overdueAfter:
			active++
			all++
		case age < forgetAfter:
			all++
		}
	}
	return active, all
}

// reschedule sets the task's next attempt. It reports false if the slot has
// moved and another worker has taken over.
func (w *worker) reschedule(task *Task, due, now time.Time) bool {
	owner := w.cleaner.schedule(task, due)
	if owner != w {
		owner.advance(now)
	}
	return owner == w
}

// nextBatch returns a batch of due tasks, or nil if there are none.
func (w *worker) nextBatch(now time.Time) *batch {
	b := &batch{began: now}
	for size := 0; w.queue.Len() > 0 && len(b.attempts) < maxBatchSize && size < maxBatchBytes; {
		task := w.queue.First().Value
		if task.next.Due().After(now) {
			break
		}
		if !w.reschedule(task, now, now) {
			continue
		}
		task.next.Remove()
		task.Update()
		if task.Clean() {
			w.cleaner.finish(task)
			continue
		}
		task.attempts++
		b.attempts = append(b.attempts, &attempt{
			task: task, batch: b, kept: task.Kept, ticket: task.Ticket,
			version: task.version, racing: len(task.Calls) > 0, last: task.Settled(),
		})
		size += task.Ticket.Size()
	}
	if len(b.attempts) == 0 {
		return nil
	}
	return b
}

// review runs while the server is unresponsive. It drops expired tasks and
// passes on those whose slot has moved.
func (w *worker) review(now time.Time) {
	w.reviewed = now
	for _, task := range w.queue.Values() {
		task.Update()
		switch {
		case task.Clean():
			w.cleaner.finish(task)
		case task.expired(now):
			w.cleaner.retire(task)
		default:
			w.reschedule(task, task.next.Due(), now)
		}
	}
}

// setTimer schedules the next call of advance, and removes an idle worker.
func (w *worker) setTimer(now time.Time) {
	next := time.Time{}
	consider := func(at time.Time) {
		if at.After(now) && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	if w.queue.Len() > 0 {
		consider(w.queue.First().Due())
		consider(w.notBefore)
		consider(w.reviewed.Add(AttemptTimeout))
	}
	for _, b := range w.batches {
		if !b.abandoned {
			consider(b.began.Add(AttemptTimeout))
		}
		if w.queue.Len() > 0 {
			consider(b.began.Add(overdueAfter))
			consider(b.began.Add(forgetAfter))
		}
	}
	switch {
	case !next.IsZero() && w.timer == nil:
		w.timer = time.AfterFunc(next.Sub(now), w.wake)
	case !next.IsZero():
		w.timer.Reset(next.Sub(now))
	case w.timer != nil:
		w.timer.Stop()
	}
	if w.queue.Len() == 0 && len(w.batches) == 0 && w.cleaner.workers[w.server] == w {
		delete(w.cleaner.workers, w.server)
	}
}

func (w *worker) wake() {
	w.cleaner.mu.Lock()
	defer w.cleaner.mu.Unlock()
	w.advance(time.Now())
}

// run executes a batch in its own goroutine.
func (w *worker) run(b *batch) {
	for _, a := range b.attempts {
		a.err = transport.ErrInterrupted // remains if a client hook ends the goroutine
	}
	defer w.complete(b)
	ctx, cancel := b.context()
	defer cancel()
	w.send(ctx, b)
}

// send sends the batch's releases.
//
// They carry no handoff: by the time one runs, the first local waiter may have
// acquired and released the lock. Hooks.Freed makes that waiter retry instead.
func (w *worker) send(ctx context.Context, b *batch) {
	conn := w.cleaner.conn
	calls := make([]*transport.Call, len(b.attempts))
	for i, a := range b.attempts {
		calls[i] = transport.NewCall(ctx, a.request(w.cleaner.cfg))
	}
	conn.RoundTrip(w.server, slices.Clone(calls)) // RoundTrip may modify the slice
	for i, a := range b.attempts {
		a.record(calls[i])
		if a.err == nil && a.ticket != nil && calls[i].FellBack() {
			a.err = errTicketLeft
		}
	}
}

// errTicketLeft asks for a retry after a release that could not reach the queue.
var errTicketLeft = errors.New("the slot is migrating")

// complete settles a batch and calls the hooks.
func (w *worker) complete(b *batch) {
	for _, a := range b.attempts {
		if a.found && w.cleaner.hooks.Undone != nil {
			w.cleaner.hooks.Undone(a.task.Ctx, a.task.Keys.Lock, a.task.Token.Text)
		}
	}
	for _, key := range w.settle(b) {
		if w.cleaner.hooks.Freed != nil {
			w.cleaner.hooks.Freed(key)
		}
	}
}

// settle records the results of a batch and returns the keys of the locks that
// it may have freed.
func (w *worker) settle(b *batch) (freed []string) {
	w.cleaner.mu.Lock()
	defer w.cleaner.mu.Unlock()
	now := time.Now()
	w.batches = slices.DeleteFunc(w.batches, func(other *batch) bool { return other == b })
	succeeded := false
	for _, a := range b.attempts {
		task := a.task
		if !b.abandoned {
			task.attempts--
		}
		succeeded = succeeded || a.err == nil
		if a.found || a.err == nil && task.failed {
			freed = append(freed, task.Keys.Lock)
		}
		if !task.done {
			w.conclude(a, now)
		}
	}
	w.backOff(succeeded, now)
	w.advance(now)
	return freed
}

// conclude finishes or reschedules a task after an attempt.
func (w *worker) conclude(a *attempt, now time.Time) {
	task, cleaner, current := a.task, w.cleaner, a.version == a.task.version
	at, sent := a.sentAt()
	if sent && task.windowStart.IsZero() && current {
		task.windowStart = at
	}
	switch {
	case a.err == nil && current && a.last:
		if cleaner.hooks.Ended != nil {
			go cleaner.hooks.Ended(task.Token.Text)
		}
		cleaner.finish(task)
		return
	case isPermanent(a.err):
		cleaner.retire(task)
		return
	case a.err == nil && current:
		task.MayExist = false // but a late request may still run
		cleaner.setPending(task, a.racing)
	case a.err != nil:
		task.failed = task.failed || sent
	}
	w.retry(task, now, a.err != nil)
}

// retry schedules another attempt unless one is scheduled or in flight.
func (w *worker) retry(task *Task, now time.Time, failed bool) {
	switch {
	case task.done || task.attempts > 0 || task.next.Heap() != nil:
	case task.expired(now):
		w.cleaner.retire(task)
	default:
		pause := task.pause
		task.pause = min(2*pause, Window)
		if failed { // the server may recover at any time
			pause = min(pause, maxPause)
		}
		due := now.Add(pause)
		if last := task.windowStart.Add(Window); !task.windowStart.IsZero() && due.After(last) {
			due = last
		}
		w.reschedule(task, due, now)
	}
}

// backOff updates the pause between batches. Any success resets it.
func (w *worker) backOff(succeeded bool, now time.Time) {
	if succeeded {
		w.pause, w.notBefore = 0, time.Time{}
		return
	}
	w.pause = min(max(2*w.pause, minPause), maxPause)
	w.notBefore = now.Add(w.pause)
}
