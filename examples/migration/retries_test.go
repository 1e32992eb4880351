package main

import (
	"os"
	"regexp"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// advisedWait returns the limit that docs/migration.md gives to both options.
func advisedWait(t *testing.T) time.Duration {
	page, err := os.ReadFile("../../docs/migration.md")
	require.NoError(t, err)
	advice := regexp.MustCompile("set both `WithWait` and `WithOutageWait` to ([0-9]+) s").FindSubmatch(page)
	require.NotNil(t, advice)
	wait, err := time.ParseDuration(string(advice[1]) + "s")
	require.NoError(t, err)
	return wait
}

// docs/migration.md replaces redsync's tries with two options.
func TestBothWaitsMatchTheTriesOfRedsync(t *testing.T) {
	wait := advisedWait(t)
	for name, c := range map[string]struct {
		whenTaken time.Duration
		lock      func(t *testing.T, client *redis.Client, name string) error
	}{
		"before": {5 * time.Second, func(_ *testing.T, client *redis.Client, name string) error {
			return redsync.New(goredis.NewPool(client)).NewMutex("lock:" + name).Lock()
		}},
		"after": {wait, func(t *testing.T, client *redis.Client, name string) error {
			locker := redislock.New(client, redislock.WithOutageWait(wait))
			_, err := locker.Acquire(t.Context(), name, ttl, redislock.WithWait(wait))
			return err
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := redislocktest.New(t)
				// In an outage, go-redis's default retries take most of redsync's time.
				fake := r.Client().Options()
				client := redis.NewClient(&redis.Options{Addr: fake.Addr, Dialer: fake.Dialer, PoolSize: 20})
				defer client.Close()

				r.Hold("taken")
				start := time.Now()
				require.Error(t, c.lock(t, client, "taken"))
				require.InDelta(t, c.whenTaken.Seconds(), time.Since(start).Seconds(), 2.5) // redsync's delays are random

				for _, outage := range []time.Duration{1500 * time.Millisecond, 12 * time.Second} {
					r.Down()
					time.AfterFunc(outage, r.Up)
					require.NoError(t, c.lock(t, client, outage.String()))
				}

				r.Down()
				require.Error(t, c.lock(t, client, "outage"))
				r.Up()
			})
		})
	}
}
