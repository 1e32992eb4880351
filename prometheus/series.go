package redislockprom

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/redislock/redislock"
)

// vectors holds the metrics that support the name label.
type vectors struct {
	held, running                           *prometheus.GaugeVec
	waited, stoodBy, heldFor                *prometheus.HistogramVec
	acquisitions, acquired, renewals, ended *prometheus.CounterVec
	extensions, undone                      *prometheus.CounterVec
}

func newVectors(o options) vectors {
	var names []string
	if o.label != nil {
		names = []string{"name"}
	}
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, slices.Concat(names, labels))
	}
	histogram := func(name, help string, buckets []float64) *prometheus.HistogramVec {
		return prometheus.NewHistogramVec(prometheus.HistogramOpts{Name: name, Help: help, Buckets: buckets}, names)
	}
	gauge := func(name, help string) *prometheus.GaugeVec {
		return prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: name, Help: help}, names)
	}
	return vectors{
		held:    gauge("redislock_locks_held", "Locks that this process holds."),
		running: gauge("redislock_job_running_seconds", "Time for which the oldest scheduled job in progress has been running."),
		waited:  histogram("redislock_wait_seconds", "Wait time of successful acquisitions, except for scheduled jobs and elections.", o.waitBuckets),
		stoodBy: histogram("redislock_standby_seconds", "Wait time of successful acquisitions for scheduled jobs and elections.", o.waitBuckets),
		heldFor: histogram("redislock_hold_seconds", "Time for which locks were held, however they ended.", o.holdBuckets),

		acquisitions: counter("redislock_acquisitions_total", "Attempts to get a lock, by how they ended.", "outcome"),
		acquired:     counter("redislock_locks_acquired_total", "Locks acquired, by how they were granted.", "via"),
		renewals:     counter("redislock_renewals_total", "Attempts of watchdogs to renew a lease, by how they ended.", "outcome"),
		extensions:   counter("redislock_extensions_total", "Leases that the program has extended itself."),
		ended:        counter("redislock_locks_ended_total", "Locks that this process has held, by how they ended.", "reason"),
		undone:       counter("redislock_locks_undone_total", "Orphaned locks released after a failed call."),
	}
}

func (v *vectors) all() []prometheus.Collector {
	return []prometheus.Collector{
		v.held, v.running, v.waited, v.stoodBy, v.heldFor,
		v.acquisitions, v.acquired, v.renewals, v.extensions, v.ended, v.undone,
	}
}

// series holds the metrics for one value of the name label. All are created up
// front, because Prometheus misses the first increase of a counter that starts
// at 1.
type series struct {
	held, running                           prometheus.Gauge
	waited, stoodBy, heldFor                prometheus.Observer
	acquisitions, acquired, renewals, ended map[string]prometheus.Counter // by the value of their label
	extensions, undone                      prometheus.Counter

	jobs runningJobs
}

// series creates the series for one value of the name label. Omit name if the
// label is disabled.
func (v *vectors) series(name ...string) *series {
	counters := func(vector *prometheus.CounterVec, values ...string) map[string]prometheus.Counter {
		all := make(map[string]prometheus.Counter)
		for _, value := range values {
			all[value] = vector.WithLabelValues(append(slices.Clip(name), value)...)
		}
		return all
	}
	return &series{
		held:    v.held.WithLabelValues(name...),
		running: v.running.WithLabelValues(name...),
		waited:  v.waited.WithLabelValues(name...),
		stoodBy: v.stoodBy.WithLabelValues(name...),
		heldFor: v.heldFor.WithLabelValues(name...),

		acquisitions: counters(v.acquisitions, "acquired", "taken", "canceled", "timeout", "not_held", "invalid", "error"),
		acquired: counters(v.acquired, redislock.ViaFree.String(), redislock.ViaLocal.String(),
			redislock.ViaPush.String(), redislock.ViaPoll.String(), redislock.ViaResume.String()),
		renewals:   counters(v.renewals, "renewed", "failed"),
		extensions: v.extensions.WithLabelValues(name...),
		ended:      counters(v.ended, "released", "unconfirmed", "detached", "not_held", "lost", "revoked"),
		undone:     v.undone.WithLabelValues(name...),

		jobs: runningJobs{began: make(map[uint64]time.Time)},
	}
}

// observe records e. It ignores unknown event kinds.
func (s *series) observe(e redislock.Event) {
	switch e.Kind {
	case redislock.EventAcquired:
		s.begin(e)
	case redislock.EventRefused:
		s.acquisitions[failureOutcome(e.Err)].Inc()
	case redislock.EventRenewed:
		s.renewals["renewed"].Inc()
	case redislock.EventRenewalFailed:
		s.renewals["failed"].Inc()
	case redislock.EventExtended:
		s.extensions.Inc()
	case redislock.EventReleased:
		s.end(e, releaseReason(e.Err))
	case redislock.EventNotHeld:
		s.end(e, "not_held")
	case redislock.EventLost:
		s.end(e, "lost")
	case redislock.EventRevoked:
		s.end(e, "revoked")
	case redislock.EventUndone:
		s.undone.Inc()
	}
}

func (s *series) begin(e redislock.Event) {
	waited := s.waited
	switch e.Purpose {
	case redislock.PurposeTick:
		s.jobs.begin(e.ID)
		waited = s.stoodBy
	case redislock.PurposeTerm:
		waited = s.stoodBy
	}
	s.held.Inc()
	waited.Observe(e.Waited.Seconds())
	s.acquisitions["acquired"].Inc()
	if via := s.acquired[e.Via.String()]; via != nil { // nil for an unknown Via
		via.Inc()
	}
}

// measureJobs updates the gauge that changes without events.
func (s *series) measureJobs() { s.running.Set(s.jobs.oldest().Seconds()) }

func (s *series) end(e redislock.Event, reason string) {
	if e.Purpose == redislock.PurposeTick {
		s.jobs.end(e.ID)
	}
	s.held.Dec()
	s.heldFor.Observe(e.Held.Seconds())
	s.ended[reason].Inc()
}

// failureOutcome classifies a failed acquisition. A network timeout counts as
// "error"; "timeout" means the caller's deadline.
//
// Keep failureOutcome and releaseReason in sync with redislockotel. The modules
// are versioned separately, so they cannot safely share an internal package.
func failureOutcome(err error) string {
	switch {
	case wraps(err, redislock.ErrNotAcquired): // check first: may also match a context error
		return "taken"
	case wraps(err, redislock.ErrNotHeld), wraps(err, redislock.ErrReleased):
		return "not_held"
	case wraps(err, redislock.ErrInvalidTTL), wraps(err, redislock.ErrInvalidName),
		wraps(err, redislock.ErrInvalidMetadata), wraps(err, redislock.ErrDeadlock),
		wraps(err, errors.ErrUnsupported):
		return "invalid"
	case wraps(err, context.Canceled):
		return "canceled"
	case wraps(err, context.DeadlineExceeded):
		return "timeout"
	default:
		return "error"
	}
}

// releaseReason returns the reason label for a lock that its holder gave up.
func releaseReason(err error) string {
	switch {
	case err == nil, wraps(err, redislock.ErrLost): // ErrLost: released through another handle
		return "released"
	case wraps(err, redislock.ErrDetached):
		return "detached"
	default:
		return "unconfirmed"
	}
}

// wraps is like errors.Is, but follows only Unwrap. That leaves out the cause of
// the caller's context, which under errgroup is the error of another call.
func wraps(err any, target error) bool {
	switch e := err.(type) {
	case interface{ Unwrap() error }:
		return wraps(e.Unwrap(), target)
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), func(part error) bool { return wraps(part, target) })
	}
	return err == any(target)
}
