package redislockotel

import (
	"context"
	"sync"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

// runningJobs tracks the scheduled jobs that hold their lock. A job that hangs
// has no final event, so its age is measured when the metrics are collected.
type runningJobs struct {
	mu   sync.Mutex
	byID map[uint64]runningJob
}

type runningJob struct {
	began  time.Time
	series metric.MeasurementOption
}

func (j *runningJobs) begin(id uint64, series metric.MeasurementOption) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.byID[id] = runningJob{time.Now(), series}
}

func (j *runningJobs) end(id uint64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.byID, id)
}

// oldest returns the oldest job of each series.
func (j *runningJobs) oldest() map[attribute.Distinct]runningJob {
	j.mu.Lock()
	defer j.mu.Unlock()
	oldest := make(map[attribute.Distinct]runningJob)
	for _, job := range j.byID {
		set := metric.NewObserveConfig([]metric.ObserveOption{job.series}).Attributes()
		if other, found := oldest[set.Equivalent()]; !found || job.began.Before(other.began) {
			oldest[set.Equivalent()] = job
		}
	}
	return oldest
}

// report returns a callback that sets gauge to the age of the oldest job of each
// series that has one.
func (j *runningJobs) report(gauge metric.Float64Observable) metric.Callback {
	return func(_ context.Context, o metric.Observer) error {
		for _, job := range j.oldest() {
			o.ObserveFloat64(gauge, time.Since(job.began).Seconds(), job.series)
		}
		return nil
	}
}
