package integration_test

import (
	"context"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/leader"
)

// C is down, and B refuses the first follower. That one still reaches A, which the
// second follower needs.
func TestServerQuorumFollowerWithMinorityIsPassedOver(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	a, b, c := q.nodes[0], q.nodes[1], q.nodes[2]
	c.disconnect()
	var candidates sync.WaitGroup
	t.Cleanup(candidates.Wait)
	campaign := func(toB *redis.Client) (leads <-chan struct{}, stop func()) {
		ctx, stop := context.WithCancel(t.Context())
		elected, elect := context.WithCancel(context.Background())
		lk, err := redislock.NewQuorum([]redislock.Client{a.server.Client(t), toB, c.relay.Client(t)}, a.log.options(nil)...)
		require.NoError(t, err)
		candidates.Go(func() {
			assert.ErrorIs(t, leader.New(lk, "a", 5*time.Second).Run(ctx, func(ctx context.Context, _ int64) error {
				elect()
				<-ctx.Done()
				return nil
			}), context.Canceled)
		})
		return elected.Done(), stop
	}
	awaitWaiters := func(n int) {
		require.Eventually(t, func() bool {
			keys := a.direct.Keys(t.Context(), "{lock:a}:waiters*").Val()
			return len(keys) == 1 && a.direct.ZCard(t.Context(), keys[0]).Val() == int64(n)
		}, soon, tick)
	}

	leads, stopLeader := campaign(b.server.Client(t))
	await(t, leads, "first leader")
	cutOffLeads, _ := campaign(b.relay.Client(t))
	awaitWaiters(1)
	secondLeads, stopSecond := campaign(b.server.Client(t))
	awaitWaiters(2)

	b.disconnect()
	began := time.Now()
	stopLeader()
	await(t, secondLeads, "leader with a majority")
	t.Log("a new leader after", time.Since(began))

	b.reconnect()
	stopSecond()
	await(t, cutOffLeads, "term for the follower whose link is back")
}

// A server that forbids INFO would run the scripts, but may be listed twice.
func TestServerQuorumDoesWithoutServerThatRefuses(t *testing.T) {
	t.Parallel()
	q := newQuorumRig(t, 3)
	r := q.nodes[0]
	for cause, client := range map[string]*redis.Client{
		"NOPERM":    r.userClient(t, aclRules(aclPush...)...),
		"WRONGPASS": r.server.Client(t, redisserver.NoRetry, func(o *redis.Options) { o.Username, o.Password = "nobody", "wrong" }),
	} {
		lk := q.lockerWith(t, append(q.clients(t)[1:], client))
		lock := hold(t, lk, cause, time.Minute)
		require.NoError(t, lk.Drain(t.Context()))
		require.Equal(t, []string{"", lock.Token(), lock.Token()}, q.values(cause))
		require.NoError(t, lock.Release(t.Context()))
		require.Eventually(t, func() bool { return len(r.log.matching("cannot be used", client.Options().Addr, cause)) == 1 }, soon, tick)

		findings, err := lk.Check(t.Context())
		require.NoError(t, err)
		require.True(t, slices.ContainsFunc(findings, func(f redislock.Finding) bool {
			return f.Server == client.Options().Addr && f.Code == "unavailable" && strings.Contains(f.Message, cause)
		}), "%v", findings)
	}
}
