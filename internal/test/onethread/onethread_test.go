package onethread

import (
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// On several threads, this crashes the race detector almost every time.
func TestExpiredTimersFireInManyGoroutines(t *testing.T) {
	const goroutines, rounds = 8, 5000
	synctest.Test(t, func(t *testing.T) {
		var fired atomic.Int64
		var wg sync.WaitGroup
		for range goroutines {
			wg.Go(func() {
				for range rounds {
					<-time.After(0)
					time.AfterFunc(0, func() { fired.Add(1) })
				}
			})
		}
		wg.Wait()
		synctest.Wait()
		require.EqualValues(t, goroutines*rounds, fired.Load())
	})
}
