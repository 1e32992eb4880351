package api

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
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
