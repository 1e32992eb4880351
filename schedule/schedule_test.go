package schedule

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// nextFunc adapts a function to Schedule.
type nextFunc func(time.Time) time.Time

func (f nextFunc) Next(t time.Time) time.Time { return f(t) }

// ticks is a finite schedule, in increasing order.
type ticks []time.Time

func (s ticks) Next(t time.Time) time.Time {
	if i := slices.IndexFunc(s, t.Before); i >= 0 {
		return s[i]
	}
	return time.Time{}
}

func TestEveryCountsFromUnixEpoch(t *testing.T) {
	const week = 7 * 24 * time.Hour
	zone := time.FixedZone("", 5*3600+45*60)
	require.Equal(t, time.Thursday, Every(week).Next(time.Now().In(zone)).UTC().Weekday())
	require.Equal(t, time.Unix(0, math.MaxInt64), Every(math.MaxInt64).Next(time.Unix(0, 0)))

	rng := rand.New(rand.NewPCG(1, 2))
	for range 10_000 {
		period := time.Duration(1 + rng.Int64N(int64(52*week))>>rng.IntN(50))
		at := time.Unix(0, rng.Int64N(1<<62)-1<<61).In(zone)
		tick := Every(period).Next(at)
		require.Zero(t, tick.UnixNano()%int64(period))
		require.True(t, tick.After(at) && tick.Sub(at) <= period, "Every(%s).Next(%s) = %s", period, at, tick)
		require.Equal(t, period, Every(period).Next(tick).Sub(tick))
	}
}

func TestNewestDueFindsLastTick(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	for range 2000 {
		s := ticks{time.Unix(0, 0)}
		for i := range rng.IntN(40) { // in clusters, like office hours
			s = append(s, s[i].Add(1+time.Duration(rng.Int64N(1e12)>>rng.IntN(40))))
		}
		i := rng.IntN(len(s))
		now := s[i]
		if rng.IntN(2) == 0 && i+1 < len(s) {
			now = s[i+1].Add(-1)
		}
		newest, next, err := newestDue(s, s[0], now)
		require.NoError(t, err)
		require.Equal(t, s[i], newest)
		require.Equal(t, s.Next(now), next)
	}
}

func TestNewestDueSkipsDecadesQuickly(t *testing.T) {
	calls, now := 0, time.Unix(2e9, 0)
	newest, _, err := newestDue(nextFunc(func(at time.Time) time.Time {
		calls++
		require.Less(t, calls, 200)
		return Every(time.Millisecond).Next(at)
	}), time.Unix(0, 0), now)
	require.NoError(t, err)
	require.Equal(t, now, newest)
}
