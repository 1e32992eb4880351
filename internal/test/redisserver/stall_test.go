package redisserver

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestStallsDoNotCount(t *testing.T) {
	begin := time.Now()
	at := func(ms int) time.Time { return begin.Add(time.Duration(ms) * time.Millisecond) }
	s := &stalls{all: []stall{{at(10), at(20)}, {at(30), at(35)}, {at(50), at(70)}}, due: at(105)}
	for _, c := range []struct{ from, to, want int }{
		{0, 100, 65},
		{0, 5, 5},
		{15, 33, 10}, // both ends are in a stall
		{20, 30, 10},
		{55, 65, 5}, // at most half is discounted
		{95, 100, 5},
		{75, 125, 30}, // the last stall is still in progress
	} {
		require.Equal(t, time.Duration(c.want)*time.Millisecond, s.without(at(c.from), at(c.to)), c)
	}
}

func TestServerElapsedUsesFasterClock(t *testing.T) {
	from := time.Now()
	to := from.Add(time.Second)
	require.Equal(t, time.Second, ServerElapsed(from, to))
	require.Equal(t, 2*time.Second, ServerElapsed(from, to.Round(0).Add(time.Second)))
	require.Equal(t, time.Second, ServerElapsed(from, to.Round(0)))
}
