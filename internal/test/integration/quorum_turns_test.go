package integration_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// userClients returns clients that have aclRules(without...) and +info.
func (q *quorumRig) userClients(t *testing.T, without ...string) (clients []redislock.Client) {
	for _, r := range q.nodes {
		clients = append(clients, r.userClient(t, append(aclRules(without...), "+info")...))
	}
	return clients
}

func TestServerQuorumWaitersTakeTurnsUnderACL(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	clients := q.userClients(t)
	var lockers []*redislock.Locker
	for range 4 {
		lockers = append(lockers, q.lockerWith(t, clients, longNodeTimeout))
	}
	q.nodes[2].server.Kill()
	lock := hold(t, lockers[0], "a", time.Minute)
	served := make(chan int, len(lockers))
	var wg sync.WaitGroup
	for i, lk := range lockers[1:] {
		wg.Go(func() {
			assert.NoError(t, lk.WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
				served <- i
				return nil
			}))
		})
		require.Eventually(t, func() bool {
			info, err := lk.Inspect(t.Context(), "a")
			return err == nil && info.Waiters == i+1
		}, soon, tick)
	}
	require.NoError(t, lock.Release(t.Context()))
	wg.Wait()
	require.Len(t, served, 3)
	require.Equal(t, []int{0, 1, 2}, []int{<-served, <-served, <-served})
	require.Empty(t, aclDenials(t, q.nodes[0].direct))
}

func TestServerQuorumPollsWithoutChannelACL(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	clients := q.userClients(t, aclPush...)
	lock := hold(t, q.lockerWith(t, clients, longNodeTimeout), "a", time.Minute)
	waiter, done := q.lockerWith(t, clients, longNodeTimeout), make(chan error)
	go func() {
		done <- waiter.WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error { return nil })
	}()
	require.Eventually(t, func() bool { return len(q.nodes[0].log.matching("polling")) > 0 }, soon, tick)
	require.NoError(t, lock.Release(t.Context()))
	require.NoError(t, <-done)
}

func TestServerQuorumRacesHaveOneWinner(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	var lockers []*redislock.Locker
	for range 4 {
		lockers = append(lockers, q.locker(t, longNodeTimeout))
	}
	race := func(refusal error, acquire func(*redislock.Locker) (*redislock.Lock, error)) *redislock.Lock {
		won := make(chan *redislock.Lock, len(lockers))
		var wg sync.WaitGroup
		for _, lk := range lockers {
			wg.Go(func() {
				if lock, err := acquire(lk); err == nil {
					won <- lock
				} else {
					assert.ErrorIs(t, err, refusal)
				}
			})
		}
		wg.Wait()
		require.Len(t, won, 1, "the others got: %v", refusal)
		return <-won
	}
	for i := range 100 {
		name := fmt.Sprint(i)
		lock := race(redislock.ErrNotAcquired, func(lk *redislock.Locker) (*redislock.Lock, error) {
			return lk.TryAcquire(t.Context(), name, time.Minute)
		})
		if i%2 == 1 {
			name += " shared"
			lock = hold(t, lockers[0], name, time.Minute, redislock.WithShared())
		}
		token := lock.Detach()
		require.NoError(t, race(redislock.ErrNotHeld, func(lk *redislock.Locker) (*redislock.Lock, error) {
			return lk.Resume(t.Context(), name, token, time.Minute, redislock.WithNewToken())
		}).Release(t.Context()))
	}
}
