package alerts

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/schedule"
)

// ticks runs an empty job once per period.
func ticks(period time.Duration) workload {
	return func(ctx context.Context, lk *redislock.Locker) error {
		return schedule.Run(ctx, lk, "a", schedule.Every(period), ttl,
			func(context.Context, time.Time, *redislock.Lock) error { return nil })
	}
}

// tries makes one attempt per period, and keeps any lock that it gets for lease.
func tries(period, lease time.Duration) workload {
	return func(ctx context.Context, lk *redislock.Locker) error {
		for ctx.Err() == nil {
			if lock, err := lk.TryAcquire(ctx, "a", lease); err == nil { // the metrics have any error
				lock.Detach()
			}
			_ = work(ctx, period)
		}
		return ctx.Err()
	}
}

// waits runs an empty section after each pause, and carries on after an error.
func waits(pause time.Duration) workload {
	return func(ctx context.Context, lk *redislock.Locker) error {
		for work(ctx, pause) == nil {
			_ = lk.WithLock(ctx, "a", ttl, func(context.Context, *redislock.Lock) error { return nil })
		}
		return ctx.Err()
	}
}

// holds keeps the lock for good, and starts again if it is lost.
func holds(lease time.Duration) workload {
	return func(ctx context.Context, lk *redislock.Locker) error {
		for ctx.Err() == nil {
			_ = lk.WithLock(ctx, "a", lease, func(ctx context.Context, _ *redislock.Lock) error { return work(ctx, 24*time.Hour) })
			_ = work(ctx, 10*time.Second)
		}
		return ctx.Err()
	}
}

// outageStart is just before a tick, a renewal and a scrape.
const outageStart = 6*time.Minute - 2*time.Second

// downFor is a setup that takes the server down at outageStart.
func downFor(d time.Duration) func(*fakeredis.Redis) {
	return func(r *fakeredis.Redis) {
		time.AfterFunc(outageStart, r.Net.Down)
		time.AfterFunc(outageStart+d, r.Net.Up)
	}
}

func TestRestartFiresNoAlert(t *testing.T) {
	for _, s := range []scenario{
		{name: "frequent job", workload: ticks(time.Minute)},
		{name: "first tick of a rare job", workload: ticks(6 * time.Minute), interval: 15 * time.Second},
		{name: "tries for a taken lock", workload: tries(time.Minute, time.Hour)},
		{name: "holder", workload: holds(ttl)},
		{name: "quorum", workload: holds(ttl), quorum: true},
	} {
		s.setup, s.length = downFor(25*time.Second), 10*time.Minute
		t.Run(s.name, func(t *testing.T) { s.evaluate(t, s.expectation(everFired, "", false)) })
	}
}

// A restart of 50 s can leave errors in two minutes, depending on when it begins.
func TestSlowRestartFiresNoAlert(t *testing.T) {
	calls := tries(5*time.Second, time.Second)
	for name, c := range map[string]struct {
		workload workload
		delay    time.Duration
	}{
		"calls in one minute":      {calls, 5 * time.Second},
		"calls in two minutes":     {calls, 30 * time.Second},
		"renewals in two minutes":  {holds(100 * time.Second), 30 * time.Second},
		"first tick of a rare job": {ticks(6 * time.Minute), 0},
	} {
		s := scenario{workload: c.workload, interval: 15 * time.Second, length: 12 * time.Minute}
		s.setup = func(r *fakeredis.Redis) {
			time.AfterFunc(c.delay, func() { downFor(50 * time.Second)(r) })
		}
		t.Run(name, func(t *testing.T) { s.evaluate(t, s.expectation(everFired, "", false)) })
	}
}

func TestLastingOutageFiresAndClears(t *testing.T) {
	const outage = 8 * time.Minute
	freeze := func(r *fakeredis.Redis) {
		time.AfterFunc(outageStart, r.Net.Stall)
		time.AfterFunc(outageStart+outage, r.Net.Unstall)
	}
	patient := []redislock.Option{redislock.WithOutageWait(15 * time.Second)}
	for _, c := range []struct {
		scenario
		after time.Duration // of the outage, at which the alert must be firing
	}{
		{scenario{name: "many calls", workload: tries(10*time.Second, time.Second), fires: "RedislockUnavailable"}, 4 * time.Minute},
		{scenario{name: "few calls", workload: tries(2*time.Minute, time.Second), fires: "RedislockUnavailable"}, 6 * time.Minute},
		{scenario{name: "rare calls", workload: tries(6*time.Minute, time.Second), fires: "RedislockUnavailable"}, 3 * time.Minute},
		{scenario{name: "patient calls", workload: waits(10 * time.Second), options: patient, fires: "RedislockUnavailable"}, 5 * time.Minute},
		{scenario{name: "short lease", workload: holds(ttl), fires: "RedislockLost"}, time.Minute},
		{scenario{name: "long lease", workload: holds(18 * time.Minute), fires: "RedislockRenewalsFail", setup: freeze}, 4 * time.Minute},
		{scenario{name: "quorum", workload: holds(ttl), quorum: true, fires: "RedislockServerFails"}, 2 * time.Minute},
	} {
		if c.setup == nil {
			c.setup = downFor(outage)
		}
		c.length = 19 * time.Minute
		t.Run(c.name, func(t *testing.T) {
			c.evaluate(t, c.firesAfter(c.after), c.expectation(c.firing(), "", false))
		})
	}
}

func TestPartialOutagePagesOnce(t *testing.T) {
	const trouble = 20 * time.Minute // longer than the rules look back
	crashLoop := func(down, period time.Duration) func(*fakeredis.Redis) {
		return func(r *fakeredis.Redis) {
			for at := outageStart; at < outageStart+trouble; at += period {
				time.AfterFunc(at, r.Net.Down)
				time.AfterFunc(at+down, r.Net.Up)
			}
		}
	}
	fast, slow := crashLoop(40*time.Second, 2*time.Minute), crashLoop(90*time.Second, 4*time.Minute)
	calls := tries(10*time.Second, time.Second)
	for _, s := range []scenario{
		{name: "calls in a fast crash loop", workload: calls, setup: fast, fires: "RedislockUnavailable"},
		{name: "calls in a slow crash loop", workload: calls, setup: slow, fires: "RedislockUnavailable"},
		{name: "holder in a fast crash loop", workload: holds(90 * time.Second), setup: fast, fires: "RedislockRenewalsFail"},
		{name: "holder in a slow crash loop", workload: holds(3 * time.Minute), setup: slow, fires: "RedislockRenewalsFail"},
		{name: "one host of three", workload: tries(90*time.Second, time.Second), oneHost: true, setup: downFor(trouble), fires: "RedislockUnavailable"},
	} {
		s.interval, s.length = 15*time.Second, 32*time.Minute
		t.Run(s.name, func(t *testing.T) {
			pages := fmt.Sprintf(`sum by (job) (count_over_time((%[1]s unless %[1]s offset 15s)[1h:15s]))`, s.firing())
			s.evaluate(t, s.expectation(pages, "", true),
				s.firesAfter(7*time.Minute), s.firesAfter(trouble), s.expectation(s.firing(), "", false))
		})
	}
}

// With calls this rare, the alert clears between two of them.
func TestOutageFiresWithCallEveryTenMinutes(t *testing.T) {
	s := scenario{
		workload: tries(10*time.Minute, time.Second), setup: downFor(20 * time.Minute),
		length: 32 * time.Minute, fires: "RedislockUnavailable",
	}
	// The calls come 4 and 14 minutes into the outage.
	s.evaluate(t, s.firesAfter(7*time.Minute), s.firesAfter(17*time.Minute), s.expectation(s.firing(), "", false))
}

// firing returns a selector for the scenario's alert.
func (s scenario) firing() string {
	return fmt.Sprintf(`ALERTS{alertname=%q,alertstate="firing"}`, s.fires)
}

// firesAfter expects the scenario's alert to be firing d into the outage.
func (s scenario) firesAfter(d time.Duration) object {
	e := s.expectation("group by (job) ("+s.firing()+")", "", true)
	e["eval_time"] = (outageStart + d).Round(time.Minute).String()
	return e
}
