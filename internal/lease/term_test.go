package lease

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/clocktest"
	"github.com/redislock/redislock/internal/window"
)

var (
	errExpired  = errors.New("the lease is over")
	errReleased = errors.New("given up")
)

// start starts a term that ends with errExpired when its lease expires.
func start(t *testing.T, clocks *Clocks, ttl time.Duration) *Term {
	term := new(Term)
	term.Start(clocks, clocks.now(), ttl, func() {
		if term.Check() {
			term.End(errExpired)
		}
	})
	t.Cleanup(func() { term.End(errReleased) })
	return term
}

func hasEnded(term *Term) bool { return term.Context().Err() != nil }

func endsWithin(term *Term, d time.Duration) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-term.Context().Done():
		return true
	case <-timer.C:
		return false
	}
}

func TestTermEndsWithItsLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		term := start(t, new(Clocks), time.Minute)
		<-term.Context().Done()
		require.Equal(t, time.Minute-Margin(time.Minute), time.Since(begin))
		require.Equal(t, begin.Add(time.Since(begin)), term.Until())
		require.ErrorIs(t, term.Err(), errExpired)
		require.ErrorIs(t, context.Cause(term.Context()), errExpired)
	})
}

func TestTermEndsOnce(t *testing.T) {
	term := start(t, new(Clocks), time.Minute)
	var wait sync.WaitGroup
	var mu sync.Mutex
	firsts := 0
	for range 10 {
		wait.Go(func() {
			if term.End(errReleased) {
				mu.Lock()
				defer mu.Unlock()
				firsts++
			}
		})
	}
	wait.Wait()
	require.Equal(t, 1, firsts)
	require.False(t, term.End(errExpired))
	require.Equal(t, errReleased, term.Err())
}

// Advance moves the lease, its timer and the next renewal.
func TestAdvanceAgesLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		begin := time.Now()
		term := start(t, new(Clocks), time.Minute)
		term.Advance(40 * time.Second)
		confirmed, _, _ := term.Confirmed()
		require.Equal(t, begin.Add(-40*time.Second), confirmed)
		require.False(t, term.Expired())
		<-term.Context().Done()
		require.Equal(t, 20*time.Second-Margin(time.Minute), time.Since(begin))
	})
}

func TestExtensions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		term := start(t, new(Clocks), time.Minute)
		remaining := func() time.Duration { return term.Remaining().Round(time.Second) }

		term.Extended(time.Now(), 10*time.Minute)
		require.Equal(t, 594*time.Second, remaining())
		term.Shorten(5 * time.Minute)
		require.Equal(t, 297*time.Second, remaining(), "the cap applies before the request is sent")
		require.Equal(t, 5*time.Minute, term.TTL())
		term.Shorten(time.Hour)
		require.Equal(t, 297*time.Second, remaining(), "Shorten must not lengthen the lease")

		term.Extended(time.Now(), 2*time.Minute)
		require.Equal(t, 119*time.Second, remaining())

		time.Sleep(118 * time.Second)
		require.False(t, hasEnded(term))
		time.Sleep(2 * time.Second)
		require.True(t, hasEnded(term))
		until := term.Until()
		term.Extended(time.Now(), time.Hour)
		require.Equal(t, until, term.Until())
	})
}

// A shortened lease expires on time without a reply, even between ticks.
func TestShortenedLeaseExpiresOnTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		term := start(t, new(Clocks), time.Minute)
		time.Sleep(100 * time.Millisecond)
		begin := time.Now()
		require.True(t, term.Shorten(500*time.Millisecond))
		<-term.Context().Done()
		require.Equal(t, 500*time.Millisecond-Margin(500*time.Millisecond), time.Since(begin))
	})
}

func TestRenewals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		term := start(t, new(Clocks), time.Minute)
		renewErr := errors.New("no reply")

		time.Sleep(10 * time.Second)
		r := term.BeginRenewal()
		require.Equal(t, time.Minute, r.TTL)
		require.Equal(t, 50*time.Second-Margin(time.Minute), r.Remaining)
		term.Renewed(r, time.Now(), renewErr)
		sent, trusted, err := term.Confirmed()
		require.Equal(t, 10*time.Second, time.Since(sent))
		require.Equal(t, time.Minute, trusted)
		require.Equal(t, renewErr, err)

		term.Renewed(term.BeginRenewal(), time.Now(), nil)
		sent, _, err = term.Confirmed()
		require.Zero(t, time.Since(sent))
		require.NoError(t, err)

		r = term.BeginRenewal()
		term.Shorten(2 * time.Second)
		term.Renewed(r, time.Now(), nil)
		require.Less(t, term.Remaining(), 2*time.Second, "the two may be executed in either order")
		term.Renewed(r, time.Now(), renewErr)
		_, _, err = term.Confirmed()
		require.NoError(t, err, "a superseded renewal must be ignored")

		term.Shorten(time.Hour)
		r = term.BeginRenewal()
		term.Extended(time.Now(), time.Hour)
		term.Renewed(r, time.Now(), nil)
		require.Equal(t, time.Hour, term.TTL(), "an extension that ends meanwhile sets the TTL for later renewals")
		require.Equal(t, time.Hour-Margin(time.Hour), term.Remaining())
	})
}

// No sequence of later events may make a superseded renewal count again.
func TestSupersededRenewalStaysIgnored(t *testing.T) {
	events := map[string]func(*Term){
		"shortened": func(term *Term) { term.Shorten(time.Minute) },
		"extended":  func(term *Term) { term.Extended(time.Now(), time.Minute) },
		"renewed":   func(term *Term) { term.Renewed(term.BeginRenewal(), time.Now(), nil) },
	}
	for first := range events {
		for second := range events {
			term := start(t, new(Clocks), time.Hour)
			r := term.BeginRenewal()
			events[first](term)
			events[second](term)
			until := term.Until()
			term.Renewed(r, time.Now().Add(time.Second), nil)
			require.Equal(t, until, term.Until(), "%s, then %s", first, second)
		}
	}
}

func TestSlowExtensionKeepsOnlyALaterRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for ttl, want := range map[time.Duration]time.Duration{
			time.Minute: time.Minute - Margin(time.Minute),
			time.Hour:   time.Hour - Margin(time.Hour) - time.Second,
		} {
			term, sent := start(t, new(Clocks), time.Minute), time.Now()
			require.False(t, term.Shorten(ttl))
			time.Sleep(time.Second)
			term.Renewed(term.BeginRenewal(), time.Now(), nil)
			term.Extended(sent, ttl)
			require.Equal(t, want, term.Remaining(), ttl)
		}
	})
}

func TestTermIsExpiredAtUntil(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		term := start(t, new(Clocks), time.Minute)
		var causes []error
		term.OnEnd(func(cause error) { causes = append(causes, cause) })
		time.Sleep(time.Until(term.Until()) - time.Nanosecond)
		require.False(t, term.Expired())
		time.Sleep(time.Nanosecond)
		require.True(t, term.Expired())
		synctest.Wait()
		require.Equal(t, []error{errExpired}, causes)
	})
}

// Timers stop during a suspension, so a tick must end expired terms and rearm
// the timers of the rest. The test uses real time because a synctest bubble has
// no monotonic clock.
func TestSuspendedMachine(t *testing.T) {
	const most = 3563 * time.Second // leaves under a second of a one-hour lease
	require.Less(t, From(time.Now(), time.Hour).Remaining(time.Now())-most, time.Second)
	for name, test := range map[string]struct {
		suspended time.Duration
		check     func(term *Term) bool // called after a tick
	}{
		"not at all":              {0, func(term *Term) bool { return !hasEnded(term) }},
		"set back":                {-time.Hour, func(term *Term) bool { return !hasEnded(term) }},
		"for a part of the lease": {most, func(term *Term) bool { return !hasEnded(term) && endsWithin(term, 10*time.Second) }},
		"to the end of the lease": {time.Hour, hasEnded},
	} {
		t.Run(name, func(t *testing.T) {
			machine := new(clocktest.Clock)
			clocks := &Clocks{Now: machine.Now}
			term := start(t, clocks, time.Hour)
			machine.Suspend(test.suspended)
			require.Equal(t, test.suspended == time.Hour, term.Expired())
			clocks.tick()
			require.True(t, test.check(term))
		})
	}
}

// Ending any subset of the terms leaves the rest watched.
func TestClocksWatchRemainingTerms(t *testing.T) {
	const n = 4
	for ended := range 1 << n {
		machine := new(clocktest.Clock)
		clocks := &Clocks{Now: machine.Now}
		var terms []*Term
		for range n {
			terms = append(terms, start(t, clocks, time.Hour))
		}
		left := n
		for i, term := range slices.Backward(terms) { // in list order
			if ended>>i&1 == 1 {
				term.End(errReleased)
				left--
			}
		}
		require.Equal(t, left, clocks.Watched())
		machine.Suspend(time.Hour)
		clocks.tick()
		for i, term := range terms {
			require.True(t, hasEnded(term), "term %d with ended mask %b", i, ended)
		}
		require.Nil(t, clocks.head)
	}
}

// A setback must not hide a later suspension from a lease that was granted or
// renewed in between.
func TestSuspensionAfterSetback(t *testing.T) {
	for name, renewed := range map[string]bool{"renewed": true, "granted": false} {
		t.Run(name, func(t *testing.T) {
			machine := new(clocktest.Clock)
			machine.Suspend(time.Hour)
			clocks := &Clocks{Now: machine.Now}
			term := new(Term)
			begin := func() {
				term.Start(clocks, machine.Now(), time.Hour, func() {
					if term.Check() {
						term.End(errExpired)
					}
				})
			}
			if renewed {
				begin()
			}
			machine.Suspend(-time.Hour)
			clocks.tick()
			if renewed {
				term.Renewed(term.BeginRenewal(), machine.Now(), nil)
			} else {
				begin()
			}
			require.False(t, hasEnded(term))
			machine.Suspend(time.Hour)
			clocks.tick()
			require.True(t, hasEnded(term))
		})
	}
}

func TestSetbackAndSuspensionInOneLease(t *testing.T) {
	machine := new(clocktest.Clock)
	clocks := &Clocks{Now: machine.Now}
	term := start(t, clocks, time.Hour)
	machine.Suspend(-2 * time.Hour)
	later := start(t, clocks, time.Hour)
	clocks.tick()
	require.False(t, hasEnded(term))
	require.False(t, hasEnded(later), "the term started after the setback")
	machine.Suspend(time.Hour)
	clocks.tick()
	require.True(t, hasEnded(term))
	require.True(t, hasEnded(later))
}

// Clock jumps affect a lease if they occur while its request is in flight, but
// not if they occur earlier.
func TestClockJumpsDuringRequest(t *testing.T) {
	const hidden = 2 * time.Hour
	for name, c := range map[string]struct {
		before, during []time.Duration // wall clock jumps, separated by ticks
		expired        bool
	}{
		"suspended":                         {nil, []time.Duration{hidden}, true},
		"suspended, and set back":           {nil, []time.Duration{hidden, -hidden}, true},
		"set back before":                   {[]time.Duration{-hidden}, nil, false},
		"set back before, and suspended":    {[]time.Duration{-hidden}, []time.Duration{hidden}, true},
		"set back":                          {nil, []time.Duration{-hidden}, false},
		"set back, and suspended":           {nil, []time.Duration{-hidden, hidden}, true},
		"both jumps before":                 {[]time.Duration{hidden, -hidden}, nil, false},
		"both jumps before, and many times": {slices.Repeat([]time.Duration{hidden, -hidden}, maxMarks), nil, false},
		"both jumps, and many times":        {nil, slices.Repeat([]time.Duration{hidden, -hidden}, maxMarks), true},
	} {
		t.Run(name, func(t *testing.T) {
			machine := new(clocktest.Clock)
			// Only the monotonic clock tells "before" from "during". A coarse one,
			// as on Windows, would stand still through all of these ticks.
			var readings atomic.Int64
			clocks := &Clocks{Now: func() time.Time { return machine.Now().Add(time.Duration(readings.Add(1))) }}
			applyJumps := func(gains []time.Duration) {
				for i, gained := range gains {
					if i > 0 {
						clocks.tick()
					}
					machine.Suspend(gained)
				}
			}
			clocks.Begin()
			defer clocks.End()
			applyJumps(c.before)
			sent := clocks.Now()
			applyJumps(c.during)
			term := new(Term)
			term.Start(clocks, sent, time.Hour, func() {})
			defer term.End(errReleased)
			require.Equal(t, c.expired, term.Expired())
			clocks.tick()
			require.Equal(t, c.expired, term.Expired(), "a second later")
		})
	}
}

// Jumps just before and just after a grant are both detected, even within one
// tick.
func TestClockJumpsAroundGrant(t *testing.T) {
	const h = time.Hour
	for name, c := range map[string]struct {
		before, after time.Duration // wall clock jumps within one tick
		later         []time.Duration
		left          time.Duration // of three hours
	}{
		"suspended, and set back":                           {2 * h, -2 * h, nil, 3 * h},
		"suspended, and set back, and suspended":            {2 * h, -2 * h, []time.Duration{2 * h}, h},
		"suspended twice":                                   {2 * h, 2 * h, nil, h},
		"set back, and suspended":                           {-2 * h, 2 * h, nil, h},
		"set back, and suspended, and set back":             {-2 * h, 2 * h, []time.Duration{-2 * h}, h},
		"set back, and suspended for less, and set back":    {-2 * h, h, []time.Duration{-2 * h}, 2 * h},
		"set back twice, and suspended":                     {-2 * h, -2 * h, []time.Duration{h}, 2 * h},
		"set back twice, suspended, and set back once more": {-h, -h, []time.Duration{h, -h}, 2 * h},
	} {
		t.Run(name, func(t *testing.T) {
			machine := new(clocktest.Clock)
			clocks := &Clocks{Now: machine.Now}
			clocks.Begin()
			defer clocks.End()
			machine.Suspend(c.before)
			term := new(Term)
			term.Start(clocks, machine.Now(), 3*h, func() {})
			defer term.End(errReleased)
			machine.Suspend(c.after)
			clocks.tick()
			for _, gained := range c.later {
				machine.Suspend(gained)
				clocks.tick()
			}
			require.InDelta(t, c.left-Margin(3*h), term.Remaining(), float64(time.Minute))
		})
	}
}

// Ticking stops, leaving no timer behind, when no term or call is active.
func TestClocksTickOnlyWhileActive(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clocks := new(Clocks)
		ticking := func() bool {
			synctest.Wait()
			clocks.mu.Lock()
			defer clocks.mu.Unlock()
			return clocks.ticking.Load()
		}
		timer := func(term *Term) *window.Timer {
			synctest.Wait()
			term.mu.Lock()
			defer term.mu.Unlock()
			return term.expiry
		}
		for range 2 {
			require.False(t, ticking())
			term := start(t, clocks, time.Minute)
			time.Sleep(50 * time.Second)
			require.Nil(t, timer(term), "its end is not near")
			time.Sleep(5 * time.Second)
			require.True(t, ticking())
			require.NotNil(t, timer(term))
			require.Equal(t, 1, clocks.Watched())
			term.End(errReleased)
			require.Zero(t, clocks.Watched())
			require.False(t, timer(term).Stop(), "its timer is stopped")
			time.Sleep(clockPause)
		}
		require.False(t, ticking())

		clocks.Begin() // a call in flight also keeps it ticking
		clocks.Begin()
		clocks.End()
		time.Sleep(5 * clockPause)
		require.True(t, ticking())
		clocks.End()
		time.Sleep(clockPause)
		require.False(t, ticking())
	})
}

// Noise from reading the two clocks separately must not shorten a lease,
// however often they are compared.
func TestClockNoiseDoesNotAccumulate(t *testing.T) {
	machine := new(clocktest.Clock)
	clocks := &Clocks{Now: machine.Now}
	term := start(t, clocks, time.Minute)
	compare := func() {
		clocks.mu.Lock()
		defer clocks.mu.Unlock()
		clocks.compare()
	}
	for range 30_000 {
		machine.Suspend(-time.Millisecond)
		compare()
		machine.Suspend(time.Millisecond)
		compare()
	}
	require.Greater(t, term.Remaining(), 50*time.Second)

	for range 30_000 {
		machine.Suspend(-time.Millisecond)
		compare()
	}
	require.Greater(t, term.Remaining(), 50*time.Second)
	machine.Suspend(time.Minute)
	require.True(t, term.Expired(), "small steps must accumulate")
}

func TestOnlyLastingClockDifferencesAreJumps(t *testing.T) {
	for name, c := range map[string]struct {
		readings []time.Duration // offsets of the wall clock; the last one persists
		jumps    int64
	}{
		"within the resolution": {[]time.Duration{-resolution}, 0},
		"set back":              {[]time.Duration{-resolution - 1}, 1},
		"suspended":             {[]time.Duration{resolution + 1}, 1},
		"preempted reading":     {[]time.Duration{-time.Second, 0}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			begin := time.Now()
			clocks := &Clocks{marks: []mark{{at: begin}}, Now: func() time.Time {
				offset := c.readings[0]
				if len(c.readings) > 1 {
					c.readings = c.readings[1:]
				}
				return clocktest.ShiftWall(begin, offset)
			}}
			clocks.compare()
			require.Equal(t, c.jumps, clocks.Jumps())
		})
	}
}

// The monotonic clock stops during a suspension, so it cannot tell which of two leases
// ends first.
func TestLeasesAreComparedByRemainingTime(t *testing.T) {
	for name, c := range map[string]struct {
		steps []time.Duration // of the wall clock
		left  time.Duration
	}{
		"long suspension":        {[]time.Duration{59 * time.Minute}, time.Minute - Margin(time.Hour)},
		"short suspension":       {[]time.Duration{time.Minute}, 30*time.Minute - Margin(30*time.Minute)},
		"setback":                {[]time.Duration{-time.Hour}, 30*time.Minute - Margin(30*time.Minute)},
		"suspension and setback": {[]time.Duration{59 * time.Minute, -time.Hour}, time.Minute - Margin(time.Hour)},
	} {
		t.Run(name, func(t *testing.T) {
			machine := new(clocktest.Clock)
			clocks, began := &Clocks{Now: machine.Now}, time.Now()
			term := start(t, clocks, time.Hour)
			for _, step := range c.steps {
				clocks.tick()
				machine.Suspend(step)
			}
			term.Shorten(30 * time.Minute)
			require.InDelta(t, c.left, term.Remaining(), float64(time.Second+time.Since(began)))
		})
	}
	t.Run("renewal overtakes extension", func(t *testing.T) {
		machine := new(clocktest.Clock)
		term := start(t, &Clocks{Now: machine.Now}, time.Hour)
		sent := machine.Now().Add(-time.Second)
		machine.Suspend(50 * time.Minute)
		term.Renewed(term.BeginRenewal(), machine.Now(), nil)
		term.Extended(sent, 70*time.Minute)
		require.Greater(t, term.Remaining(), 50*time.Minute)
	})
}
