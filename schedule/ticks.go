package schedule

import (
	"errors"
	"fmt"
	"time"
)

// A verified schedule asks twice for each tick, because robfig/cron errs where
// the clocks change at midnight or not on the hour. If it cannot find a sound
// answer, it gives the first one, so a broken schedule still looks broken.
type verified struct{ Schedule }

// maxStrayTicks is the most ticks in a row that a verified schedule discards.
// One change of the clocks causes one, whereas @every never gives anything else.
const maxStrayTicks = 3

func (v verified) Next(t time.Time) time.Time {
	first := v.Schedule.Next(t)
	tick := first

	// In Chatham, 03:45 becomes 02:45. Asked at the second 02:50, robfig/cron
	// gives the first 03:00. It is right again just before the second one.
	for m := time.Minute; m <= time.Hour && !tick.IsZero() && !tick.After(t); m += time.Minute {
		tick = v.Schedule.Next(t.Truncate(time.Minute).Add(m - time.Nanosecond))
	}

	// In Cairo, a Friday begins at 01:00. Asked on Thursday evening, robfig/cron
	// overlooks the new day, and gives Friday for "0 9 * * THU". Asked just
	// before that time, it gives the real tick.
	for stray := 0; stray <= maxStrayTicks && tick.After(t); stray++ {
		again := v.Schedule.Next(tick.Add(-time.Nanosecond))
		if again.Equal(tick) {
			return tick
		}
		if again.Before(tick) {
			break
		}
		tick = again
	}
	return first
}

// firstTick returns the first tick after now. It fails if other hosts would not
// arrive at the same one.
func firstTick(s Schedule, now time.Time) (time.Time, error) {
	tick, err := tickAfter(s, now)
	if err != nil || tick.IsZero() {
		return time.Time{}, err
	}
	if !s.Next(tick.Add(-time.Nanosecond)).Equal(tick) {
		return time.Time{}, errors.New("schedule: the schedule counts from its caller, like @every, " +
			"so each host would have its own ticks; use schedule.Every")
	}
	return tick, nil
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

// recentTick returns the newest tick that is due at now and at most within old,
// or the zero time.
func recentTick(s Schedule, now time.Time, within time.Duration) (time.Time, error) {
	// Go back in steps. Asked from further away, robfig/cron may skip a day that
	// has no midnight, and it never gets past the day that Samoa left out in 2011.
	for age := time.Duration(0); age < within; {
		age += min(max(time.Hour, age/16), within-age)
		tick, err := tickAfter(s, now.Add(-age).Add(-time.Nanosecond))
		if err != nil {
			return time.Time{}, err
		}
		if !tick.IsZero() && !tick.After(now) {
			tick, _, err = newestDue(s, tick, now)
			return tick, err
		}
	}
	return time.Time{}, nil
}
