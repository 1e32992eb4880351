package recipes

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

// acquirePermit waits for one of the mutexes name/0 to name/n-1, and renews it
// until Release. Unlike [redislock.WithLimit], that works on a quorum.
//
// It waits for a random mutex, and for one more after each step, since waiting
// for all at once takes many more requests. A tenth of the time for which a
// permit is held makes a good step. Any error from Acquire ends the call.
func acquirePermit(ctx context.Context, locker *redislock.Locker, name string, n int, step time.Duration) (permit *redislock.Lock, err error) {
	if n < 1 {
		return nil, fmt.Errorf("semaphore %q has no permits", name)
	}
	waiting, stop := context.WithCancel(ctx)
	defer stop()
	var first sync.Once
	var waits sync.WaitGroup
	for turn, i := range rand.Perm(n) {
		waits.Go(func() {
			lock, waitErr := locker.Acquire(waiting, fmt.Sprintf("%s/%d", name, i), 30*time.Second, redislock.WithWatchdog())
			// Once ctx has ended, only the first wait counts. A later one may have had no
			// reply yet, so its error would look like an outage.
			if turn == 0 || ctx.Err() == nil {
				first.Do(func() { permit, err, lock = lock, waitErr, nil })
			}
			stop()
			if lock != nil { // a further win, which expires if the release fails
				_ = lock.Release(context.WithoutCancel(ctx))
			}
		})
		select {
		case <-time.After(step):
		case <-waiting.Done():
		}
		if waiting.Err() != nil {
			break
		}
	}
	waits.Wait()
	return permit, err
}
