package simulation

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// TestEverySchedule searches one variant, which the seed selects from 1 on. Each
// schedule repeats a shorter one up to its last choice, so runs must be reproducible.
func TestEverySchedule(t *testing.T) {
	settings := readSettings(t)
	if settings.stride != 0 {
		t.Skip("use: go run ./internal/test/simulation/simulate -search")
	}
	all := variants(settings.tags)
	require.NotEmpty(t, all, "no scene has the tags %v", settings.tags)
	s := newSearch(t)
	if settings.seed <= uint64(len(all)) {
		v := all[settings.seed-1]
		s.sum.Variant = v.String()
		s.run(v, nil) // fills most caches
		s.exhaust(v, nil)
	}
}

// TestSomeSchedules draws schedules from all variants in turn.
func TestSomeSchedules(t *testing.T) {
	redisserver.SkipIfShort(t)
	settings := readSettings(t)
	all, r := variants(settings.tags), newRNG(settings.seed, "schedules")
	require.NotEmpty(t, all, "no scene has the tags %v", settings.tags)
	s := newSearch(t)
	for i, began := 0, time.Now(); time.Since(began) < settings.duration; i++ {
		var schedule choices
		for {
			next, _ := s.run(all[i%len(all)], schedule)
			if len(next) == 0 {
				break
			}
			schedule = append(schedule, pick(r, next...))
		}
	}
}

// A search runs schedules, and ends the test at the first violation.
type search struct {
	t   *testing.T
	sum totals
}

func newSearch(t *testing.T) *search {
	s := &search{t, totals{Faults: make(map[faultKind]int)}}
	t.Cleanup(func() { fmt.Printf("report %s\n", toJSON(t, s.sum)) })
	return s
}

// maxReplays is how often exhaust may run one schedule.
const maxReplays = 5

// exhaust runs every schedule that starts with the given one. It reports false if
// the scene has missed a point of that one.
//
// A run that fills a cache, such as that of compiled scripts, draws more random
// numbers than later ones. It may thus list points that they never reach, and must
// then be repeated.
func (s *search) exhaust(v variant, schedule choices) (followed bool) {
	done := make(map[choice]bool)
	for range maxReplays {
		next, followed := s.run(v, schedule)
		complete := true
		for _, c := range slices.Backward(next) { // late faults make the shortest reports
			if !done[c] && v.searches(c) {
				done[c] = s.exhaust(v, append(slices.Clip(schedule), c))
				complete = complete && done[c]
			}
		}
		if complete {
			return followed
		}
	}
	s.t.Fatalf("%s: the runs of this schedule differ:\n%s", v, schedule)
	return false
}

// searches reports whether exhaust tries c. Each exception would double the time, and
// is left to TestSomeSchedules.
func (v variant) searches(c choice) bool {
	if c.move == strand && v.servers > 1 {
		// Unlike holdBack, it lets the call go on while the lease has hardly aged. That
		// matters most for the requests that set a valid handle's lease.
		return strings.Contains(c.point, "extend") || strings.Contains(c.point, "swap")
	}
	return c.move != silenceLink
}

// run plays v under a schedule, and returns the choices that could follow. It also
// reports whether the scene has reached each point of the schedule.
func (s *search) run(v variant, schedule choices) (next choices, followed bool) {
	if s.sum.Worlds%20 == 0 {
		runtime.GC() // between runs, where it cannot affect scheduling
	}
	defer replaceEntropy(0)()
	var beat heartbeat
	defer beat.watch(plan{})()
	d := &director{schedule: schedule, seen: make(map[string]int)}
	var r result
	synctest.Test(s.t, func(t *testing.T) {
		st := newStage(t.Context(), v, d, &beat)
		st.play(v.scene)
		st.close()
		r = st.result()
	})
	for _, c := range schedule {
		if c.move != deliver {
			r.faults[faultKind(c.move)]++
		}
	}
	s.sum.add(r)
	if len(r.violations) > 0 {
		s.t.Fatalf("%s: %s\n%s\nBelow, A, B and C are servers 0, 1 and 2.\n%s", v, r.violations[0].what, schedule, r.violations[0])
	}
	return d.next, d.made == len(schedule)
}
