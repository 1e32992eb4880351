package redislock

import "time"

// A bareNumber is an option's duration that seems to lack its unit, as in
// WithMaxHold(600), which compiles and means 600 ns. It is the head of a list
// that never changes, so copies of the options can share it.
//
// The options keep this list themselves. Their fields would not tell: some are
// raised to a minimum, and a call counts its own wait down.
type bareNumber struct {
	option string
	value  time.Duration
	next   *bareNumber
}

// note returns the list, with d added if it is suspect. No option has a use for
// less than a millisecond, and a count of seconds stays below that for 11 days.
func (list *bareNumber) note(option string, d time.Duration) *bareNumber {
	if d <= 0 || d >= time.Millisecond {
		return list
	}
	return &bareNumber{option, d, list}
}

// warnOfBareNumbers logs each option in list, once per Locker.
func (o *options) warnOfBareNumbers(list *bareNumber) {
	for n := list; n != nil; n = n.next {
		if _, warned := o.warnedBare.LoadOrStore(n.option, true); !warned {
			o.log.Warn("redislock: an option's duration is below a millisecond; it may lack a unit, such as time.Second",
				"option", n.option, "duration", n.value)
		}
	}
}
