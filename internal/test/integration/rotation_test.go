package integration_test

import (
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// While new connections are rejected, as in a password rotation, existing
// holders and waiters survive and new acquisitions fail.
func TestServerACLCredentialRotation(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for name, how := range map[string]struct{ begin, end, wantErr string }{
		"password changed": {"resetpass >another", "resetpass >secret", "WRONGPASS"},
		"user disabled":    {"off", "on", "WRONGPASS"},
		"user deleted":     {"", strings.Join(append(aclRules(), "+select", "on", ">secret"), " "), "WRONGPASS"},
		"SELECT denied":    {"-select", "+select", "NOPERM"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, lock, user := t.Context(), t.Name(), strings.NewReplacer(" ", "-", "/", "-").Replace(t.Name())
			log := &logRecorder{}
			direct := r.server.Client(t, func(o *redis.Options) { o.DB = 1 })
			r.server.Do(t, words("ACL SETUSER "+user+" reset on >secret +select "+strings.Join(aclRules(), " "))...)
			locker := func() *redislock.Locker {
				client := r.relay.Client(t, func(o *redis.Options) { o.Username, o.Password, o.DB = user, "secret", 1 })
				return redislock.New(client, log.options([]redislock.Option{redislock.WithPollInterval(pollInterval)})...)
			}
			holder := hold(t, locker(), lock, time.Hour)
			waiter := locker()
			wait := goCall(func() (*redislock.Lock, error) { return waiter.Acquire(ctx, lock, time.Minute) })
			subscribed := func() bool {
				tickets := direct.ZRange(ctx, queueOf(lock), 0, -1).Val()
				if len(tickets) != 1 {
					return false
				}
				inbox := "lock:inbox:" + strings.Fields(tickets[0])[4]
				return direct.PubSubNumSub(ctx, inbox).Val()[inbox] == 1
			}
			require.True(t, eventually(subscribed), "waiter did not queue")

			if how.begin == "" {
				r.server.Do(t, "ACL", "DELUSER", user) // closes its connections
			} else {
				r.server.Do(t, words("ACL SETUSER "+user+" "+how.begin)...)
				require.NoError(t, direct.ClientKillByFilter(ctx, "USER", user).Err())
			}
			require.True(t, eventually(func() bool { return len(log.matching("waiting for a lock", how.wantErr)) == 1 }), "%v", log.matching())
			fresh := locker()
			for _, acquire := range []func() (*redislock.Lock, error){
				func() (*redislock.Lock, error) { return fresh.Acquire(ctx, "other", time.Minute) },
				func() (*redislock.Lock, error) { return fresh.TryAcquire(ctx, "other", time.Minute) },
			} {
				_, err := acquire()
				require.ErrorContains(t, err, how.wantErr)
				assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
			}
			require.ErrorContains(t, holder.Extend(ctx, time.Hour), how.wantErr)
			require.NoError(t, holder.Err())
			r.server.Do(t, words("ACL SETUSER "+user+" "+how.end)...)
			require.True(t, eventually(subscribed), "the waiter did not resubscribe")
			next := hold(t, locker(), lock+" next", time.Minute) // new connections work again
			require.NoError(t, next.Release(ctx))
			require.True(t, eventually(func() bool { return holder.Extend(ctx, time.Hour) == nil }), "the lock did not survive the outage")
			require.NoError(t, holder.Release(ctx))
			got, err := wait(t)
			require.NoError(t, err)
			require.NoError(t, got.Release(ctx))
			assert.Len(t, log.matching("waiting for a lock"), 1)
		})
	}
}

func words(command string) (args []any) {
	for word := range strings.FieldsSeq(command) {
		args = append(args, word)
	}
	return args
}
