package integration_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// The ACL rules that release 2080a2c documented. They must remain sufficient
// for exclusive locks, so do not add to them. See also documentedACL.
var (
	// Required: some call fails immediately if one is missing.
	aclKeys     = []string{"~lock:*", "~{lock:*"}
	aclCommands = []string{
		"+eval", "+evalsha", "+get", "+set", "+del", "+exists", "+pexpire", "+pttl", "+time", "+zcard", "+scan",
	}
	// Waiters fall back to polling if one of these is missing.
	aclPush = []string{"&lock:*", "+subscribe", "+publish", "+pubsub|numsub", "+zadd", "+zpopmin"}
	// Without this, a canceled waiter may still be granted the lock.
	aclLeaveQueue = "+zrem"
	// Without this, remote waiters notice the end of a minimum hold only at
	// their next poll.
	aclNotifyMinHold = "+zrange"
	// Without this, Revoke and Break cannot notify the holder's process.
	aclNotifyRemoval = "+pubsub|channels"
	// Optional: a denied PING also proves that the subscription is alive.
	aclPing = "+ping"
)

// aclRules returns every rule except the given ones. It starts with
// resetchannels because Redis 6.2 grants new users all channels and then
// rejects additional patterns.
func aclRules(without ...string) []string {
	all := slices.Concat([]string{"resetchannels"}, aclKeys, aclCommands, aclPush, []string{aclLeaveQueue, aclNotifyMinHold, aclNotifyRemoval, aclPing})
	return slices.DeleteFunc(all, func(rule string) bool { return slices.Contains(without, rule) })
}

// user creates an ACL user with only these rules and returns a Locker that
// connects as that user.
func (r *rig) user(t *testing.T, rules ...string) *redislock.Locker {
	t.Helper()
	return r.lockerWith(r.userClient(t, rules...))
}

func (r *rig) userClient(t *testing.T, rules ...string) *redis.Client {
	t.Helper()
	name := strings.NewReplacer(" ", "-", "/", "-").Replace(t.Name())
	args := []any{"ACL", "SETUSER", name, "reset", "on", ">secret"}
	for _, rule := range rules {
		args = append(args, rule)
	}
	r.server.Do(t, args...)
	return r.relay.Client(t, func(o *redis.Options) { o.Username, o.Password = name, "secret" })
}

// exercise calls every operation, including a contended Acquire
// from other, and returns the first error.
func exercise(t *testing.T, lk, other *redislock.Locker, name string) error {
	t.Helper()
	ctx := t.Context()
	if _, err := lk.Inspect(ctx, name); err != nil {
		return err
	}
	if _, err := lk.Resume(ctx, name, "nobody's", time.Minute); !isNotHeld(err) {
		return fmt.Errorf("resume with a wrong token: want ErrNotHeld, got %w", err)
	}
	lock, err := lk.Acquire(ctx, name, time.Minute, redislock.WithMetadata("who"))
	if err != nil {
		return err
	}
	defer func() { _ = lock.Release(ctx) }()
	for _, lk := range []*redislock.Locker{lk, other} {
		if err := contend(ctx, lk, name); !isNotAcquired(err) {
			return fmt.Errorf("acquire while held: want ErrNotAcquired, got %w", err)
		}
	}
	if _, err := lock.TTL(ctx); err != nil {
		return err
	}
	if err := lock.Extend(ctx, time.Minute); err != nil {
		return err
	}
	if err := lock.Release(ctx); err != nil {
		return err
	}
	for _, err := range lk.List(ctx, name+"*") {
		if err != nil {
			return err
		}
	}
	return revokeAndBreak(ctx, lk, name)
}

// revokeAndBreak calls Revoke and Break on a held lock and checks that the
// holder notices each time.
func revokeAndBreak(ctx context.Context, lk *redislock.Locker, name string) error {
	for _, remove := range []func(context.Context, string) (redislock.Info, error){lk.Revoke, lk.Break} {
		lock, err := lk.Acquire(ctx, name, time.Minute)
		if err != nil {
			return err
		}
		if _, err := remove(ctx, name); err != nil {
			return err
		}
		if err := lock.Release(ctx); !isNotHeld(err) {
			return fmt.Errorf("release after removal: want ErrNotHeld, got %w", err)
		}
	}
	return nil
}

// contend tries to acquire a held lock, doubling the timeout until Redis
// replies in time.
func contend(ctx context.Context, lk *redislock.Locker, name string) (err error) {
	for limit := 30 * time.Millisecond; limit < soon; limit *= 2 {
		short, cancel := context.WithTimeout(ctx, limit)
		_, err = lk.Acquire(short, name, time.Minute)
		cancel()
		if isNotAcquired(err) || !errors.Is(err, context.DeadlineExceeded) {
			break
		}
	}
	return err
}

// releaseDuringMinHold releases a lock before its minimum hold has elapsed,
// while other waits for it.
func (r *rig) releaseDuringMinHold(t *testing.T, lk, other *redislock.Locker, name string) error {
	t.Helper()
	lock := hold(t, lk, name, time.Minute, redislock.WithMinHold(time.Second))
	wait := goCall(func() (*redislock.Lock, error) { return other.Acquire(t.Context(), name, time.Minute) })
	require.True(t, eventually(func() bool { return r.queued(name) > 0 }), "waiter did not queue")
	if err := lock.Release(t.Context()); err != nil {
		return err
	}
	next, err := wait(t)
	if err != nil {
		return err
	}
	return next.Release(t.Context())
}

func TestServerACLOfLastReleaseSuffices(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	check := func(t *testing.T, lk, other *redislock.Locker) {
		require.NoError(t, exercise(t, lk, other, "a"))
		require.NoError(t, exercise(t, lk, other, "{tagged}"), "name with a hash tag")
		requirePush(t, "b", lk, other)
		assert.Empty(t, r.log.matching("polling"))
		require.NoError(t, r.releaseDuringMinHold(t, lk, other, "c"))
	}
	t.Run("scripts flushed", func(t *testing.T) {
		r.server.Do(t, "SCRIPT", "FLUSH")
		check(t, r.user(t, aclRules()...), r.user(t, aclRules()...))
		// Break causes the optional lookup of the eviction policy.
		assert.Empty(t, aclDenials(t, r.direct, "info"), "commands were denied, possibly inside a script")
	})
	t.Run("default user off", func(t *testing.T) {
		lk, other := r.user(t, aclRules()...), r.user(t, aclRules()...)
		r.server.Do(t, "ACL", "SETUSER", "default", "-@all", "+zcard") // for r.direct
		check(t, lk, other)
	})
}

// aclDenials returns the ACL log, omitting the ignored commands and the CLIENT
// commands that go-redis sends when it connects. It also omits CLUSTER SHARDS,
// which Redis 6.2 logs as "cluster".
func aclDenials(t *testing.T, client *redis.Client, ignored ...string) []any {
	t.Helper()
	entries, err := client.Do(t.Context(), "ACL", "LOG").Slice()
	require.NoError(t, err)
	ignored = slices.Concat(ignored, []string{"cluster", "cluster|shards"})
	return slices.DeleteFunc(entries, func(entry any) bool {
		object, _ := entry.(map[any]any)["object"].(string)
		return strings.HasPrefix(object, "client") || slices.Contains(ignored, object)
	})
}

// Omitting any required rule causes an error that contains the
// server's message and the key. Redis uses NOPERM only for keys and outside
// scripts, and the message for scripts changed in 7.2.
func TestServerACLMissingPermissionFailsFast(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, missing := range slices.Concat(aclKeys, aclCommands) {
		t.Run(missing, func(t *testing.T) {
			require.NoError(t, r.direct.ScriptFlush(t.Context()).Err())
			lk := r.user(t, aclRules(missing)...)
			err := exercise(t, lk, lk, "a")
			require.Error(t, err)
			assert.Regexp(t, "NOPERM|The user executing the script can't run this command|ACL failure in script", err.Error())
			assert.Contains(t, err.Error(), "lock:a")
			assert.NotErrorIs(t, err, redislock.ErrNotAcquired)
			assert.NotErrorIs(t, err, redislock.ErrNotHeld)
			if slices.Contains(aclKeys, missing) { // exercise failed before it reached Acquire
				_, err := lk.Acquire(t.Context(), "a", time.Hour)
				assert.ErrorContains(t, err, "NOPERM")
				assert.Empty(t, r.value(t, "a"))
			}
			require.NoError(t, r.direct.FlushAll(t.Context()).Err())
		})
	}
}

// If a permission needed only for handoff is missing, waiters poll instead. A
// denied subscription is logged once.
func TestServerACLFallsBackToPolling(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, missing := range aclPush {
		t.Run(missing, func(t *testing.T) {
			t.Parallel()
			name := t.Name()
			// The waiter can detect only the omissions that make SUBSCRIBE
			// fail.
			refused := slices.Contains([]string{"&lock:*", "+subscribe"}, missing)
			log := &logRecorder{} // the waiter's log
			user := func(log *logRecorder) *redislock.Locker {
				client := r.userClient(t, aclRules(missing)...)
				return redislock.New(client, log.options([]redislock.Option{redislock.WithPollInterval(pollInterval)})...)
			}
			holder, waiter := user(r.log), user(log)
			require.NoError(t, exercise(t, holder, waiter, name))
			again := name + " again"
			via := handOff(t, again, holder, waiter, func() bool {
				polled := r.relay.Requests(runs("acquire", again)) > 4
				return polled && (!refused || len(log.matching("refuses the subscription", "lock:inbox:")) > 0)
			})
			assert.Equal(t, redislock.ViaPoll, via)
			want := map[bool]int{true: 1}[refused]
			assert.Len(t, log.matching("refuses the subscription"), want)
		})
	}
}

// Revoke and Break notify subscribed processes, and still succeed without
// permission to list the channels.
func TestServerACLRemovalNotification(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx, cancel := context.WithCancel(t.Context())
	require.NoError(t, r.direct.Set(ctx, keyOf("other"), "other", time.Minute).Err())
	wait := r.startWaiter(ctx, t, r.slowPoller(t), "other", time.Minute)
	defer func() { cancel(); _, _ = wait(t) }()
	messages := r.direct.PSubscribe(ctx, "lock:inbox:*")
	defer messages.Close()
	_, err := messages.Receive(ctx)
	require.NoError(t, err)
	for allowed, user := range map[bool][]string{true: aclRules(), false: aclRules(aclNotifyRemoval)} {
		t.Run(fmt.Sprint(allowed), func(t *testing.T) {
			lk := r.user(t, user...)
			for _, remove := range []func(context.Context, string) (redislock.Info, error){lk.Revoke, lk.Break} {
				lock := hold(t, lk, "a", time.Minute)
				_, err := remove(ctx, "a")
				require.NoError(t, err)
				require.NoError(t, r.direct.Publish(ctx, "lock:inbox:", "nothing").Err())
				want := []string{"nothing"}
				if allowed {
					want = []string{lock.Token() + " 0 0", "nothing"}
				}
				for _, text := range want {
					m, err := messages.ReceiveMessage(ctx)
					require.NoError(t, err)
					require.Equal(t, text, m.Payload)
				}
				require.ErrorIs(t, lock.Release(ctx), redislock.ErrNotHeld)
			}
		})
	}
}

// A denied PING still proves that the connection is alive.
func TestServerACLWithoutPing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	holder, waiter := r.user(t, aclRules(aclPing)...), r.user(t, aclRules(aclPing)...)
	handOff(t, "a", holder, waiter, func() bool { return len(aclDenials(t, r.direct)) > 0 })
	requirePush(t, "a", holder, waiter)
	assert.Empty(t, r.log.matching())
}

// A canceled waiter needs +zrem to remove its ticket.
func TestServerACLLeaveQueue(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for allowed, user := range map[bool][]string{true: aclRules(), false: aclRules(aclLeaveQueue)} {
		t.Run(fmt.Sprint(allowed), func(t *testing.T) {
			name := t.Name()
			require.NoError(t, r.direct.Set(t.Context(), keyOf(name), "other", time.Minute).Err())
			ctx, cancel := context.WithCancel(t.Context())
			lk := r.user(t, user...)
			wait := r.startWaiter(ctx, t, lk, name, time.Minute)
			cancel()
			_, err := wait(t)
			require.ErrorIs(t, err, context.Canceled)
			if allowed {
				require.Eventually(t, func() bool { return r.queued(name) == 0 }, soon, tick)
				return
			}
			require.NoError(t, lk.Drain(t.Context()))
			assert.NotZero(t, r.queued(name))
		})
	}
}

func isNotHeld(err error) bool     { return errors.Is(err, redislock.ErrNotHeld) }
func isNotAcquired(err error) bool { return errors.Is(err, redislock.ErrNotAcquired) }
