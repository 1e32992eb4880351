package window

import (
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	_ "github.com/redislock/redislock/internal/test/onethread"
)

func TestEachRunsOneWindowAtATime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, n := range []int{0, 1, Size, 2*Size + 1} {
			start, finished := time.Now(), make([]time.Duration, n)
			Each(n, Size, func(i int) {
				time.Sleep(time.Second)
				finished[i] += time.Since(start)
			})
			for i, d := range finished {
				require.Equal(t, time.Duration(i/Size+1)*time.Second, d)
			}
		}
	})
}

func TestTimersRunMostOverdueFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const n = 3 * Size
		g := Timers{Size: Size}
		start, started := time.Now(), make([]chan time.Duration, n)
		for _, i := range rand.New(rand.NewPCG(1, 2)).Perm(n) {
			started[i] = make(chan time.Duration, 1)
			g.New(func() {
				started[i] <- time.Since(start)
				time.Sleep(time.Second)
			}).Reset(time.Duration(i))
		}
		time.Sleep(time.Minute)
		for i := range n {
			require.Equal(t, time.Duration(i/Size)*time.Second+time.Duration(i%Size), <-started[i])
		}
	})
}

func TestTimerResetAndStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := Timers{Size: Size}
		start, fired := time.Now(), make(chan time.Duration, 2)
		timer := g.New(func() { fired <- time.Since(start) })
		require.False(t, timer.Stop())
		require.False(t, timer.Reset(time.Hour))
		require.True(t, timer.Reset(time.Second))
		require.Equal(t, time.Second, <-fired)
		require.False(t, timer.Reset(time.Second))
		require.True(t, timer.Stop())
		time.Sleep(2 * time.Hour)
		require.Empty(t, fired)
	})
}
