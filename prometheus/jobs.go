package redislockprom

import (
	"sync"
	"time"
)

// runningJobs tracks the scheduled jobs that hold their lock. A job that hangs
// has no final event, so its age is measured when the metrics are collected.
type runningJobs struct {
	mu    sync.Mutex
	began map[uint64]time.Time // by Event.ID
}

func (j *runningJobs) begin(id uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.began[id] = time.Now()
}

func (j *runningJobs) end(id uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.began, id)
}

// oldest returns the age of the oldest job, or 0 if there is none.
func (j *runningJobs) oldest() (age time.Duration) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, began := range j.began {
		age = max(age, time.Since(began))
	}
	return age
}
