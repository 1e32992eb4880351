package main

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-redsync/redsync/v4"
	"github.com/go-redsync/redsync/v4/redis/goredis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/redislocktest"
)

// docs/migration.md replaces redsync's tries with two options.
func TestBothWaitsMatchTheTriesOfRedsync(t *testing.T) {
	for name, lock := range map[string]func(t *testing.T, r *redislocktest.Redis, name string) error{
		"before": func(_ *testing.T, r *redislocktest.Redis, name string) error {
			return redsync.New(goredis.NewPool(r.Client())).NewMutex("lock:" + name).Lock()
		},
		"after": func(t *testing.T, r *redislocktest.Redis, name string) error {
			locker := redislock.New(r.Client(), redislock.WithOutageWait(5*time.Second))
			_, err := locker.Acquire(t.Context(), name, ttl, redislock.WithWait(5*time.Second))
			return err
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := redislocktest.New(t)
				r.Hold("taken")
				start := time.Now()
				require.Error(t, lock(t, r, "taken"))
				require.InDelta(t, 5, time.Since(start).Seconds(), 2.5) // redsync's delays are random

				r.Down()
				time.AfterFunc(1500*time.Millisecond, r.Up)
				require.NoError(t, lock(t, r, "restart"))

				r.Down()
				require.Error(t, lock(t, r, "outage"))
				r.Up()
			})
		})
	}
}
