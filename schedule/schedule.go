// Package schedule runs a recurring job on one of several hosts.
//
// Every host calls [Run] with the same name and schedule. Each tick is
// completed at most once, however far apart the hosts' clocks are. If the job
// fails or its host dies, another host takes the tick over. A tick may
// therefore be started more than once, so make the job idempotent or use the
// lock's fence.
//
// A tick is not completed if it fails on every host, or if no host gets to it
// before the next one is due. Such ticks are not made up.
package schedule

import (
	"errors"
	"fmt"
	"reflect"
	"time"
)

// A Schedule is a set of times, called ticks. It must be the same on every
// host. The expressions that github.com/robfig/cron/v3 parses implement it.
// Start them with CRON_TZ, or each host will use its own time zone.
type Schedule interface {
	// Next returns the first tick after t, or the zero time if there is none.
	// It may be called with any times in any order, and must not depend on
	// earlier calls.
	Next(t time.Time) time.Time
}

// Every returns the schedule whose ticks are the multiples of d since the Unix
// epoch. It knows no time zones: Every(24*time.Hour) is midnight UTC. [Run]
// returns an error if d is less than a millisecond, as in Every(60).
func Every(d time.Duration) Schedule { return every(d) }

type every time.Duration

func (e every) Next(t time.Time) time.Time {
	period, epoch := time.Duration(e), time.Unix(0, 0)
	offset := epoch.Sub(epoch.Truncate(period)) // Truncate counts from the year 1
	return t.Add(-offset).Truncate(period).Add(offset).Add(period)
}

// firstTick validates s and returns its first tick after now.
func firstTick(s Schedule, now time.Time) (time.Time, error) {
	if isNil(s) {
		return time.Time{}, errors.New("schedule: the schedule is nil")
	}
	if period, ok := s.(every); ok && period <= 0 {
		return time.Time{}, fmt.Errorf("schedule: Every(%s): the period must be positive", time.Duration(period))
	} else if ok && period < every(time.Millisecond) {
		return time.Time{}, fmt.Errorf("schedule: Every(%s): the period is below a millisecond; it is a time.Duration, as in 60*time.Second", time.Duration(period))
	}
	tick, err := tickAfter(s, now)
	if err != nil || tick.IsZero() {
		return time.Time{}, err
	}
	// A host that starts just before the tick must arrive at the same one.
	if !s.Next(tick.Add(-time.Nanosecond)).Equal(tick) {
		return time.Time{}, errors.New("schedule: the schedule counts from its caller, like @every, " +
			"so each host would have its own ticks; use schedule.Every")
	}
	return tick, nil
}

func isNil(s Schedule) bool {
	v := reflect.ValueOf(s)
	return s == nil || (v.Kind() == reflect.Pointer || v.Kind() == reflect.Func) && v.IsNil()
}

// tickAfter is like s.Next, but fails if s does not advance.
func tickAfter(s Schedule, t time.Time) (time.Time, error) {
	tick := s.Next(t)
	if !tick.IsZero() && !tick.After(t) {
		return time.Time{}, fmt.Errorf("schedule: the schedule does not advance: Next(%s) is %s", t, tick)
	}
	return tick, nil
}

// newestDue returns the last tick that is due at now, given one that is, and
// the tick that follows it.
func newestDue(s Schedule, due, now time.Time) (newest, next time.Time, err error) {
	// A clock that is set after booting can jump over decades of ticks, so bisect.
	// No tick lies between end and now.
	for end := now; ; {
		if next, err = tickAfter(s, due); err != nil || next.IsZero() || next.After(now) {
			return due, next, err
		}
		due = next
		middle := due.Add(end.Sub(due) / 2)
		if tick := s.Next(middle); tick.After(due) && !tick.After(now) {
			due = tick
		} else {
			end = middle
		}
	}
}
