package waitq

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMisplacedSubscriptionBacksOff(t *testing.T) {
	var p placement
	var at []int
	start := time.Now()
	for second := range 100 {
		if p.missed(start.Add(time.Duration(second) * time.Second)) {
			at = append(at, second)
		}
	}
	require.Equal(t, []int{0, 1, 3, 7, 15, 31, 61, 91}, at)

	quiet := start.Add(100*time.Second + misplacedReset)
	require.True(t, p.missed(quiet))
	require.True(t, p.missed(quiet.Add(misplacedPause)), "the backoff starts again")
}
