package api

import (
	"context"
	"fmt"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// The holder has only the two servers that fail. So each waiter takes the third in
// vain, and hands it back without its ticket.
func TestQuorumWaitersKeepOrderThroughLossOfMajority(t *testing.T) {
	for _, outage := range outageKinds {
		t.Run(outage.name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lock := q.acquire("a", time.Minute)
				var waiters []<-chan *redislock.Lock
				for _, lk := range q.lockers(4) {
					waiters = append(waiters, q.enqueue(lk))
				}
				q.addJitter()
				end := outage.strike(q.nodes)
				q.nodes[2].Del(lock.Key())
				time.Sleep(15 * time.Second)
				require.NotZero(t, q.nodes[2].Requests(opHandBack))
				end()
				time.Sleep(10 * time.Second)
				for i, granted := range waiters {
					require.NoError(t, lock.Release(t.Context()))
					select {
					case lock = <-granted:
					case <-time.After(time.Second):
						require.FailNow(t, fmt.Sprint("waiter ", i, " has lost its place"))
					}
				}
				require.NoError(t, lock.Release(t.Context()))
				time.Sleep(time.Minute)
				q.requireOnlyFences()
			})
		})
	}
}

// A linkHook answers a client's requests with the function in broken, if any.
type linkHook struct {
	fakeredis.NopHook
	broken *atomic.Pointer[func() error]
}

func (h linkHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if fail := h.broken.Load(); fail != nil {
			return (*fail)()
		}
		return next(ctx, cmd)
	}
}

// Server 2 is down. The first waiters lose server 1 too, so they reach only server
// 0, which the last waiter needs.
func TestQuorumWaitersWithMinorityLeaveItToOthers(t *testing.T) {
	for name, c := range map[string]struct {
		cutOff int
		fail   func() error
	}{
		"error reply": {1, func() error { return siblingReply(loadingReply) }},
		"timeout":     {3, func() error { time.Sleep(3 * time.Second); return os.ErrDeadlineExceeded }},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				q.nodes[2].Net.Down()
				lock := q.acquire("a", time.Minute)
				q.addJitter()
				var broken atomic.Pointer[func() error]
				var waiters []<-chan *redislock.Lock
				for range c.cutOff {
					client := q.nodes[1].Connect()
					client.AddHook(linkHook{broken: &broken})
					clients := []redislock.Client{q.nodes[0].Connect(), client, q.nodes[2].Connect()}
					waiters = append(waiters, q.enqueue(lockerOfClients(t, clients, redislock.WithLogger(nil))))
				}
				last := q.enqueue(q.locker())
				broken.Store(&c.fail)
				time.Sleep(10 * time.Second)

				require.NoError(t, lock.Release(t.Context()))
				require.Less(t, fakeredis.Elapsed(func() { lock = <-last }), 5*time.Second)

				broken.Store(nil)
				q.nodes[2].Net.Up()
				time.Sleep(10 * time.Second)
				for _, granted := range waiters {
					require.NoError(t, lock.Release(t.Context()))
					lock = <-granted
				}
				require.NoError(t, lock.Release(t.Context()))
				time.Sleep(time.Minute) // for cleanup
			})
		})
	}
}

// With a bare majority, one more failure before the first renewal would cost the lock.
func TestQuorumWaiterTakesEveryNodeAfterOutage(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.acquire("a", 3*time.Second).Detach()
		granted := q.enqueue(q.locker())
		for i, r := range q.nodes {
			r.SetRTT(time.Duration(1+i) * time.Millisecond)
			r.Net.Down()
		}
		time.Sleep(10 * time.Second)
		for _, r := range q.nodes {
			r.Net.Up()
		}
		lock := <-granted
		time.Sleep(shortTimeout)
		q.requireOn("a", lock.Token(), 0, 1, 2)
		require.NoError(t, lock.Release(t.Context()))
	})
}
