package api

import (
	"context"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// The prompt to a holder contains its whole token, and with an empty prefix the
// application's own channels can start with "inbox:" too.
func TestRemovalPublishesOnlyToInboxes(t *testing.T) {
	isInbox := map[string]bool{
		"inbox:q-3_ZxW09abc":        true,
		"inbox:ABCDEFGH234567":      true, // as in release 6e5f13f
		"inbox:alice":               false,
		"inbox:":                    false,
		"inbox:user:1234567":        false,
		"inbox:bob@mail.org":        false,
		"inbox:administrators":      false,
		"inbox:notifications":       false,
		"inbox:inbox:q-3_ZxW09abc":  false,
		"inbox:q-3_ZxW09abc:unread": false,
	}
	eachRemoval(t, func(t *testing.T, r *fakeRedis, _ string, remove func(*redislock.Locker, context.Context, string) (redislock.Info, error)) {
		received := map[string]<-chan *redis.Message{}
		for channel := range isInbox {
			sub := r.Admin.Subscribe(t.Context(), channel)
			defer sub.Close()
			_, err := sub.Receive(t.Context())
			require.NoError(t, err)
			received[channel] = sub.Channel()
		}
		lk := r.lockerOn(r.Connect(), redislock.WithPrefix(""))
		lock, err := lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		_, err = remove(lk, t.Context(), "a")
		require.NoError(t, err)

		for channel, messages := range received {
			require.NoError(t, r.Admin.Publish(t.Context(), channel, "nothing").Err())
			want := "nothing"
			if isInbox[channel] {
				want = lock.Token() + " 0 0"
			}
			require.Equal(t, want, (<-messages).Payload, channel)
		}
	})
}
