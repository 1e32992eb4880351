package leader_test

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/leader"
	"github.com/redislock/redislock/schedule"
)

// Redis may drop a client without a password instead of replying NOAUTH, which
// miniredis cannot show.
func TestServerMissingPasswordEndsRun(t *testing.T) {
	server := redisserver.Start(t)
	server.Do(t, "CONFIG", "SET", "requirepass", "secret")
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	err := leader.New(redislock.New(client), "a", ttl).Run(ctx, func(context.Context, int64) error { return errLead })
	require.ErrorContains(t, err, "NOAUTH")
	err = schedule.Run(ctx, redislock.New(client), "a", schedule.Every(time.Hour), ttl,
		func(context.Context, time.Time, *redislock.Lock) error { return errLead })
	require.ErrorContains(t, err, "NOAUTH")
}
