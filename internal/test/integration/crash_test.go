package integration_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A crash gives a second holder only if the server forgets the lock. The first
// holder finds out with its next request.
func TestServerCrashNeedsPersistence(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	for name, c := range map[string]struct {
		servers int
		opts    []redisserver.Option
	}{
		"one server":            {1, nil},
		"one persistent server": {1, []redisserver.Option{redisserver.WithPersistence()}},
		"quorum":                {3, nil},
		"persistent quorum":     {3, []redisserver.Option{redisserver.WithPersistence()}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			servers := redisserver.StartMany(t, c.servers, c.opts...)
			locker := func() *redislock.Locker {
				if len(servers) == 1 {
					return redislock.New(servers[0].Client(t))
				}
				clients := []redislock.Client{servers[0].Client(t), servers[1].Client(t), servers[2].Client(t)}
				lk, err := redislock.NewQuorum(clients, redislock.WithNodeTimeout(patience))
				require.NoError(t, err)
				return lk
			}
			first := hold(t, locker(), "a", time.Hour)
			for _, s := range servers[:len(servers)/2+1] {
				require.True(t, eventually(func() bool { return s.Do(t, "GET", first.Key()) != nil }))
				s.Kill()
				s.Restart()
			}
			if c.opts != nil {
				assertBusy(t, locker(), "a")
				releaseEach(t, first)
				return
			}
			second := hold(t, locker(), "a", time.Hour)
			require.NoError(t, first.Err())
			require.ErrorIs(t, first.Extend(t.Context(), time.Hour), redislock.ErrNotHeld)
			releaseEach(t, second)
		})
	}
}
