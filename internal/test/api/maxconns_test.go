package api

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

func TestSmallBatchesStayWithinMaxActiveConns(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		client := r.Connect(func(o *redis.Options) { o.MaxActiveConns = 2 })
		lk := r.lockerOn(client, redislock.WithObserver(func(_ context.Context, e redislock.Event) {
			assert.LessOrEqual(t, e.Questions, 1, "an attempt has failed")
		}))
		r.SetRTT(time.Millisecond)
		fakeredis.Concurrently(16, func(i int) {
			for range 20 {
				assert.NoError(t, lk.WithLock(t.Context(), fmt.Sprint(i), time.Minute, doNothing))
			}
		})
	})
}
