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

// check rejects a schedule that was built from invalid arguments.
func check(s Schedule) error {
	if isNil(s) {
		return errors.New("schedule: the schedule is nil")
	}
	if s, ok := s.(every); ok {
		switch period := time.Duration(s); {
		case period <= 0:
			return fmt.Errorf("schedule: Every(%s): the period must be positive", period)
		case period < time.Millisecond:
			return fmt.Errorf("schedule: Every(%s): the period is below a millisecond; it is a time.Duration, as in 60*time.Second", period)
		}
	}
	return nil
}

func isNil(s Schedule) bool {
	v := reflect.ValueOf(s)
	return s == nil || (v.Kind() == reflect.Pointer || v.Kind() == reflect.Func) && v.IsNil()
}
