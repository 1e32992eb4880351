package main

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

// An outcome is the result of a job.
type outcome int

const (
	unfinished outcome = iota // failed or interrupted
	charged
	chargedAgain // without a lock: another worker had charged it before
	foundCharged
	refused // by the fence
)

// A job records one worker's handling of one delivery.
type job struct {
	worker, order string
	fence         int64 // 0 without a lock
	requested     time.Time
	began         time.Time // zero while it waits for the lock
	lost          time.Time // lease expiry, if the job outlasted it
	ended         time.Time
	outcome       outcome
}

func (j *job) recordGrant(lock *redislock.Lock) {
	j.began, j.fence = time.Now(), lock.Fence()
}

func (j *job) recordLoss(lock *redislock.Lock) {
	if lock.Err() != nil {
		j.lost = lock.Until()
	}
}

// waited describes the wait for the lock, or returns "" if it was negligible.
func (j *job) waited() string {
	if wait := j.began.Sub(j.requested); wait >= 10*time.Millisecond {
		return " after waiting " + ms(wait)
	}
	return ""
}

// recordRead records the outcome of a read and returns err unchanged.
func (j *job) recordRead(isCharged bool, err error) error {
	switch {
	case errors.Is(err, errStale):
		j.outcome = refused
	case isCharged:
		j.outcome = foundCharged
	}
	return err
}

func (j *job) recordWrite(times int, err error) error {
	switch {
	case errors.Is(err, errStale):
		j.outcome = refused
	case err == nil && times > 1:
		j.outcome = chargedAgain
	case err == nil:
		j.outcome = charged
	}
	return err
}

// A timeline logs events as they happen and records jobs for the chart. It is
// safe for concurrent use.
type timeline struct {
	style style
	start time.Time

	mu   sync.Mutex
	out  io.Writer
	jobs []job
}

func newTimeline(out io.Writer, style style) *timeline {
	return &timeline{style: style, out: out, start: time.Now()}
}

// logf prints an event with its time, worker and order.
func (tl *timeline) logf(worker, order string, tone tone, format string, args ...any) {
	who := worker
	if order != "" {
		who += "  " + order
	}
	what := strings.ReplaceAll(fmt.Sprintf(format, args...), "\n", "; ") // joined errors have several lines
	tl.mu.Lock()
	defer tl.mu.Unlock()
	at := fmt.Sprintf("%7.3f s", time.Since(tl.start).Seconds())
	fmt.Fprintf(tl.out, "%s  %s  %s\n", tl.style.paint(faint, at), who, tl.style.paint(tone, what))
}

func (tl *timeline) begin(worker, order string) *job {
	return &job{worker: worker, order: order, requested: time.Now()}
}

func (tl *timeline) end(j *job) {
	j.ended = time.Now()
	tl.mu.Lock()
	defer tl.mu.Unlock()
	tl.jobs = append(tl.jobs, *j)
}

// all returns the finished jobs.
func (tl *timeline) all() []job {
	tl.mu.Lock()
	defer tl.mu.Unlock()
	return slices.Clone(tl.jobs)
}
