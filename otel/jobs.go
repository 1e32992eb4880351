package redislockotel

import (
	"context"
	"reflect"
	"sync"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/metric"
)

// jobs is shared by all observers. Those of one provider write to the same
// gauge, where the last value wins. If each reported only its own jobs, a young
// job of one observer would hide a hanging job of another.
var jobs = runningJobs{byID: make(map[jobID]runningJob)}

// runningJobs tracks the scheduled jobs that hold their lock. A job that hangs
// has no final event, so its age is measured when the metrics are collected.
type runningJobs struct {
	mu   sync.Mutex
	byID map[jobID]runningJob
}

// A jobID includes the observer, since a Locker may have several.
type jobID struct {
	observer *metrics
	lock     uint64 // Event.ID
}

type runningJob struct {
	began  time.Time
	series metric.MeasurementOption
}

func (j *runningJobs) begin(id jobID, series metric.MeasurementOption) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.byID[id] = runningJob{time.Now(), series}
}

func (j *runningJobs) end(id jobID) {
	j.mu.Lock()
	defer j.mu.Unlock()
	delete(j.byID, id)
}

// oldest returns the oldest job of each series that m writes to.
func (j *runningJobs) oldest(m *metrics) map[attribute.Distinct]runningJob {
	j.mu.Lock()
	defer j.mu.Unlock()
	oldest := make(map[attribute.Distinct]runningJob)
	for id, job := range j.byID {
		if id.observer != m && !sameProvider(id.observer.provider, m.provider) {
			continue
		}
		set := metric.NewObserveConfig([]metric.ObserveOption{job.series}).Attributes()
		if other, found := oldest[set.Equivalent()]; !found || job.began.Before(other.began) {
			oldest[set.Equivalent()] = job
		}
	}
	return oldest
}

// report returns a callback that sets m's gauge to the age of the oldest job of
// each series that has one.
func (j *runningJobs) report(m *metrics, gauge metric.Float64Observable) metric.Callback {
	return func(_ context.Context, o metric.Observer) error {
		for _, job := range j.oldest(m) {
			o.ObserveFloat64(gauge, time.Since(job.began).Seconds(), job.series)
		}
		return nil
	}
}

// placeholder is the global provider before the program sets one. From then on
// it forwards to that one.
var placeholder = otel.GetMeterProvider()

// sameProvider reports whether a and b are known to feed the same metrics.
func sameProvider(a, b metric.MeterProvider) bool {
	if !reflect.ValueOf(a).Comparable() || !reflect.ValueOf(b).Comparable() {
		return false // == could panic
	}
	global := otel.GetMeterProvider()
	return a == b || a == placeholder && b == global || b == placeholder && a == global
}
