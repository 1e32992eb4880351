package schedule

import (
	"context"
	"errors"
	"log/slog"
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

const (
	day        = 24 * time.Hour
	catchingUp = "INFO redislock: catching up on a tick"
)

func TestCatchUpTakesUpNewestRecentTick(t *testing.T) {
	const start = 10*period + 20*time.Second
	late, onTime := "10m0s@10m20s", "11m0s@11m0s"
	for name, c := range map[string]struct {
		schedule Schedule
		want     []string
	}{
		"zero":          {CatchUp(Every(period), 0), []string{onTime}},
		"too old":       {CatchUp(Every(period), 20*time.Second-1), []string{onTime}},
		"at the limit":  {CatchUp(Every(period), 20*time.Second), []string{late, onTime}},
		"several ticks": {CatchUp(Every(period), 5*period), []string{late, onTime}},
		"no limit":      {CatchUp(Every(period), math.MaxInt64), []string{late, onTime}},
		"nested":        {CatchUp(CatchUp(Every(period), period), time.Second), []string{late, onTime}},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				f.schedule, f.Log.Level = c.schedule, slog.LevelInfo
				time.Sleep(start)
				for range 3 {
					f.start(0)
				}
				require.Equal(t, c.want, f.runsAt(11*period))
				require.Len(t, f.Logged(catchingUp+" that was due before this host started key=lock:a tick="+f.began.Add(10*period).String()), len(c.want)-1)
				require.Len(t, f.Logged(""), len(c.want)-1)
			})
		})
	}
}

func TestCatchUpSurvivesRollingDeploy(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.schedule, f.first = CatchUp(Every(day), time.Hour), takes(10*time.Minute)
		f.Log.Level = slog.LevelInfo
		f.runsAt(day - period)
		old := f.start(0)
		f.runsAt(day + period)
		f.start(0)
		require.Len(t, f.runsAt(day+2*period), 1, "the new host must wait")
		require.Empty(t, f.Logged(catchingUp))
		old.stop()
		f.runsAt(day + 3*period)
		f.start(0)
		require.Equal(t, []string{"24h0m0s@24h0m0s", "24h0m0s@24h2m0s", "48h0m0s@48h0m0s"}, f.runsAt(2*day))
		require.Len(t, f.Logged(catchingUp), 1)
	})
}

func TestCatchUpDoesNotRepeatItsOwnFailure(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.schedule = CatchUp(Every(period), period)
		f.first = func(context.Context, time.Time, *redislock.Lock) error { return errJob }
		time.Sleep(time.Second)
		f.start(0)
		require.Equal(t, []string{"0s@1s", "1m0s@1m0s"}, f.runsAt(period))
	})
}

// The limit counts from the start of Run, not from the end of the outage.
func TestCatchUpOutlastsOutage(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.schedule = CatchUp(Every(period), 2*time.Second)
		time.Sleep(time.Second)
		f.FailWith(func(string) string { return "LOADING dataset" })
		f.start(0)
		require.Empty(t, f.runsAt(period/2))
		f.FailWith(nil)
		require.Equal(t, []string{"0s@30s", "1m0s@1m0s"}, f.runsAt(period))
	})
}

func TestCatchUpOnLastTick(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.schedule = CatchUp(ticks{f.began.Add(-3 * day), f.began.Add(-2 * day)}, 7*day)
		require.NoError(t, errors.Join(<-f.start(0).done, <-f.start(0).done))
		require.Equal(t, []string{"-48h0m0s@0s"}, f.runsAt(period))
		require.Empty(t, f.Logged(""))

		f.schedule = CatchUp(ticks{}, math.MaxInt64)
		require.NoError(t, <-f.start(0).done)
		require.Len(t, f.Logged("has no ticks"), 1)
	})
}
