package api

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A busy process starts a call in each busyGap, so its queue is never empty.
const (
	busyRTT = 10 * time.Millisecond
	busyGap = 3700 * time.Microsecond
)

var roomyModes = map[string]redislock.AcquireOption{"shared": asReader, "permit": redislock.WithLimit(100)}

// A visit is the record of one section.
type visit struct {
	called time.Time
	waited time.Duration
	fence  int64
}

// visitFor acquires "a" and holds it for the given time.
func visitFor(t *testing.T, lk *redislock.Locker, hold time.Duration, opts ...redislock.AcquireOption) visit {
	called := time.Now()
	lock, err := lk.Acquire(t.Context(), "a", time.Minute, opts...)
	assert.NoError(t, err)
	v := visit{called, time.Since(called), lock.Fence()}
	time.Sleep(hold)
	assert.NoError(t, lock.Release(t.Context()))
	return v
}

// visitSteadily makes n visits, one in each busyGap.
func visitSteadily(t *testing.T, lk *redislock.Locker, n int, hold time.Duration, mode redislock.AcquireOption) []visit {
	visits := make([]visit, n)
	fakeredis.Concurrently(n, func(i int) {
		time.Sleep(time.Duration(i) * busyGap)
		visits[i] = visitFor(t, lk, hold, mode)
	})
	return visits
}

// meanTrips returns the mean wait in round trips.
func meanTrips(visits []visit) (trips float64) {
	for _, v := range visits {
		trips += float64(v.waited) / float64(busyRTT)
	}
	return trips / float64(len(visits))
}

// prepareBusy loads the scripts and opens lk's subscription, and then adds latency.
func prepareBusy(t *testing.T, nodes []*fakeRedis, lk *redislock.Locker) {
	fakeredis.Concurrently(4, func(int) { visitFor(t, lk, busyRTT) })
	visitFor(t, lk, 0, asReader)
	synctest.Wait()
	for _, r := range nodes {
		r.SetRTT(busyRTT)
	}
}

func TestBusyProcessGetsFreePermitInOneRequest(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		const calls = 80
		lk := r.locker()
		prepareBusy(t, []*fakeRedis{r}, lk)
		before := r.Requests(opAcquire)
		trips := meanTrips(visitSteadily(t, lk, calls, 3*busyRTT, roomyModes["permit"])[calls/2:])
		t.Logf("%.2f round trips", trips)
		require.Less(t, trips, 1.8)
		require.Equal(t, calls, r.Requests(opAcquire)-before)
	})
}

func TestWriterInterruptsBusyProcessOnlyBriefly(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	for name, mode := range roomyModes {
		for _, where := range []string{"local", "remote"} {
			onEachBackendFor(t, name, name+"/"+where, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
				const calls = 120
				lk := newLocker()
				writer, notice := lk, time.Duration(0) // notice is the time until its ticket counts
				if where == "remote" {
					writer, notice = newLocker(), 2*busyRTT
				}
				prepareBusy(t, nodes, writer)
				before := nodes[0].Requests(opAcquire)
				written := make(chan visit, 1)
				time.AfterFunc(8*busyRTT, func() { written <- visitFor(t, writer, 0) })
				visits := visitSteadily(t, lk, calls, busyRTT, mode)
				w := <-written

				for i, v := range visits {
					if v.called.After(w.called.Add(notice)) {
						assert.Greater(t, v.fence, w.fence, "call %d passed the writer", i)
					} else if where == "local" {
						assert.Less(t, v.fence, w.fence, "the writer passed call %d", i)
					}
				}
				trips, scripts := meanTrips(visits[calls-30:]), nodes[0].Requests(opAcquire)-before
				t.Logf("%.2f round trips, %d scripts, the writer waited %v", trips, scripts, w.waited)
				if len(nodes) > 1 {
					trips /= 2 // a second round records the fence
				}
				assert.Less(t, trips, 1.8)
				assert.Less(t, scripts, calls+calls/5)
				assert.Less(t, w.waited, 15*busyRTT)
			})
		}
	}
}

func TestBusyProcessFillsSemaphoreInOrder(t *testing.T) {
	for _, limit := range []int{1, 4, 12} {
		t.Run(fmt.Sprint(limit), func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				prepareBusy(t, []*fakeRedis{r}, lk)
				before := r.Requests(opAcquire)
				time.AfterFunc(time.Second/2, func() {
					assert.LessOrEqual(t, r.Requests(opAcquire)-before, limit+5, "only the first waiter checks")
				})
				visits := visitSteadily(t, lk, 2*limit+8, time.Second, redislock.WithLimit(limit))
				for i, v := range visits {
					assert.Equal(t, i < limit, v.waited < time.Second/2, "call %d waited %v", i, v.waited)
					if i >= limit {
						assert.Greater(t, v.fence, visits[i-limit].fence, "call %d", i)
					}
				}
			})
		})
	}
}

func TestTryGetsFreePermitInBusyProcess(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk, mode := r.locker(), roomyModes["permit"]
		prepareBusy(t, []*fakeRedis{r}, lk)
		time.AfterFunc(busyRTT, func() { visitFor(t, lk, 0) })
		tried := make(chan error, 1)
		time.AfterFunc(60*busyGap, func() {
			_, err := lk.TryAcquire(t.Context(), "a", time.Minute, mode)
			tried <- err
		})
		visitSteadily(t, lk, 70, busyRTT, mode)
		require.NoError(t, <-tried, "long after the writer")
	})
}
