package api

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/clienthook"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

// addPrefixHook makes client prefix the keys of scripts and turn their arguments
// into strings, both in place.
func addPrefixHook(client interface{ AddHook(redis.Hook) }) {
	client.AddHook(clienthook.PrefixKeys("t:"))
	client.AddHook(clienthook.Scripts(func(_, args []any) {
		for i, arg := range args {
			args[i] = fmt.Sprint(arg)
		}
	}))
}

// requireOnePrefix checks that every key was prefixed exactly once.
func (r *fakeRedis) requireOnePrefix() {
	r.T.Helper()
	for _, key := range r.Keys() {
		rest, found := strings.CutPrefix(key, "t:")
		require.True(r.T, found, key)
		require.False(r.T, strings.HasPrefix(rest, "t:"), key)
	}
}

// flushScripts flushes the server's script cache.
func (r *fakeRedis) flushScripts() {
	require.NoError(r.T, r.Admin.ScriptFlush(r.T.Context()).Err())
}

func TestKeyRewritingHook(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.AckWait = true
		client := r.Connect()
		addPrefixHook(client)

		ctx := t.Context()
		for round, opts := range [][]redislock.Option{nil, nil, {redislock.WithReplicas(1, time.Second)}} {
			one, two := r.lockerOn(client, opts...), r.lockerOn(client, opts...)
			name := fmt.Sprint("job", round)
			r.flushScripts()
			lock, err := one.TryAcquire(ctx, name, time.Minute)
			require.NoError(t, err)
			for range 2 {
				r.flushScripts()
				_, err = two.TryAcquire(ctx, name, time.Minute)
				requireFailure(t, err, opAcquire, "lock:"+name, redislock.ErrNotAcquired)
			}
			r.flushScripts()
			require.NoError(t, lock.Extend(ctx, 2*time.Minute))
			r.flushScripts()
			info, err := two.Inspect(ctx, name)
			require.NoError(t, err)
			require.Equal(t, lock.Token(), info.Token)
			r.flushScripts()
			adopted, err := two.Resume(ctx, name, lock.Token(), time.Minute)
			require.NoError(t, err)
			require.Equal(t, lock.Token(), r.Value("t:lock:"+name))
			r.requireOnePrefix()
			r.flushScripts()
			require.NoError(t, adopted.Release(ctx))
			require.False(t, r.Exists("t:lock:"+name))
		}
	})
}

func TestKeyRewritingHookInBatches(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		client := r.Connect()
		addPrefixHook(client)
		lk, other := r.lockerOn(client), r.lockerOn(client)
		r.WarmUpWithLatency()
		const n = 20
		locks := make([]*redislock.Lock, n)
		for range 2 {
			r.flushScripts()
			fakeredis.Concurrently(n, func(i int) {
				lock, err := lk.TryAcquire(t.Context(), fmt.Sprint(i), time.Minute)
				assert.NoError(t, err)
				locks[i] = lock
			})
			r.requireOnePrefix()
			r.flushScripts()
			fakeredis.Concurrently(n, func(i int) {
				_, err := other.TryAcquire(t.Context(), fmt.Sprint(i), time.Minute)
				assert.ErrorIs(t, err, redislock.ErrNotAcquired)
			})
			r.flushScripts()
			fakeredis.Concurrently(n, func(i int) { assert.NoError(t, locks[i].Release(t.Context())) })
		}
		require.False(t, slices.ContainsFunc(r.Keys(), func(key string) bool { return strings.HasPrefix(key, "t:lock:") }))
		r.requireOnePrefix()
	})
}

func TestKeyRewritingHookInRetriesAndCleanup(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		client := r.Connect(func(o *redis.Options) { o.MaxRetries = -1 })
		addPrefixHook(client)
		lk := r.lockerOn(client)
		ctx := t.Context()

		r.Net.Fail(opAcquire, memnet.CutReply, 2)
		lock, err := lk.TryAcquire(ctx, "a", 3*time.Second, redislock.WithWatchdog())
		require.NoError(t, err)
		for range 10 {
			r.flushScripts()
			time.Sleep(time.Second)
		}
		require.NoError(t, lock.Err(), "renewed")
		r.Net.Fail(opRelease, memnet.CutRequest, 2)
		require.NoError(t, lock.Release(ctx))
		require.False(t, r.Exists("t:lock:a"))

		r.Net.Fail(opAcquire, memnet.LoseReply, 1)
		bounded, cancel := sibling.WithTimeout(ctx, time.Second)
		defer cancel()
		_, err = lk.TryAcquire(bounded, "a", time.Minute)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		time.Sleep(time.Minute / 2)
		synctest.Wait()
		require.False(t, r.Exists("t:lock:a"), "the acquisition should be cleaned up")
		r.requireOnePrefix()
	})
}

func TestQuorumKeyRewritingHook(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		locker := func() *redislock.Locker {
			clients := make([]redislock.Client, len(q.nodes))
			for i, r := range q.nodes {
				client := r.Connect()
				addPrefixHook(client)
				clients[i] = client
			}
			lk, err := redislock.NewQuorum(clients)
			require.NoError(t, err)
			return lk
		}
		flushScripts := func() {
			synctest.Wait() // let the slower nodes finish
			for _, r := range q.nodes {
				r.flushScripts()
			}
		}
		one, two := locker(), locker()
		ctx := t.Context()
		for range 3 {
			flushScripts()
			lock, err := one.TryAcquire(ctx, "job", time.Minute)
			require.NoError(t, err)
			flushScripts()
			_, err = two.TryAcquire(ctx, "job", time.Minute)
			requireFailure(t, err, opAcquire, "lock:job", redislock.ErrNotAcquired)
			flushScripts()
			require.NoError(t, q.nodes[0].Admin.Del(ctx, "t:lock:job").Err())
			require.NoError(t, lock.Extend(ctx, time.Minute), "Extend should retake the free node")
			synctest.Wait()
			for _, r := range q.nodes {
				require.Equal(t, lock.Token(), r.Value("t:lock:job"))
				r.requireOnePrefix()
			}
			flushScripts()
			require.NoError(t, lock.Release(ctx))
			synctest.Wait()
			for _, r := range q.nodes {
				require.False(t, r.Exists("t:lock:job"))
			}
		}
	})
}

type tenantKey struct{}

// tenantRecorder is a hook that records the tenant in each request's context.
type tenantRecorder struct {
	fakeredis.NopHook
	seen []any
}

func (h *tenantRecorder) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		if strings.HasPrefix(cmd.Name(), "eval") {
			h.seen = append(h.seen, ctx.Value(tenantKey{}))
		}
		return next(ctx, cmd)
	}
}

func TestUnbatchedRequestKeepsContextValues(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		client := r.Connect()
		h := &tenantRecorder{}
		client.AddHook(h)
		lk := r.lockerOn(client)
		limited, cancel := sibling.WithCancel(context.WithValue(t.Context(), tenantKey{}, "A"))
		defer cancel()
		for _, ctx := range []context.Context{limited, context.WithoutCancel(limited)} {
			h.seen = nil
			lock, err := lk.Acquire(ctx, "a", time.Minute)
			require.NoError(t, err)
			require.NoError(t, lock.Extend(ctx, time.Minute))
			require.NoError(t, lock.Release(ctx))
			r.flushScripts()
			_, err = lk.Inspect(ctx, "a")
			require.NoError(t, err)
			require.GreaterOrEqual(t, len(h.seen), 5, "four requests and one EVAL")
			require.NotContains(t, h.seen, nil)
		}
	})
}

// The scripts derive the inbox channel from the lock key. The hook rewrites
// that key but not the subscription.
func TestKeyRewritingHookKeepsGrantsWorking(t *testing.T) {
	for _, prefix := range []string{"lock:", "", "a b:"} {
		for queue, dead := range map[string]bool{"only waiter": false, "behind a dead waiter": true} {
			t.Run(prefix+" "+queue, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					lockers := make([]*redislock.Locker, 2)
					for i := range lockers {
						client := r.Connect()
						addPrefixHook(client)
						lockers[i] = r.lockerOn(client, redislock.WithPrefix(prefix))
					}
					lock, err := lockers[0].TryAcquire(t.Context(), "job 1", time.Hour)
					require.NoError(t, err)
					queued := "t:{" + lock.Key() + "}:queue"
					if dead {
						_, err = r.ZAdd(queued, 1, fmt.Sprintf("dead 60000 %d 5 nobody", len(prefix)))
						require.NoError(t, err)
					}
					waiter := waitFor(t.Context(), lockers[1], "job 1", time.Hour)
					time.Sleep(time.Minute)
					tickets, err := r.ZMembers(queued)
					require.NoError(t, err)
					require.NotEmpty(t, tickets)
					attemptsBefore, released := r.Requests(opAcquire), time.Now()
					require.NoError(t, lock.Release(t.Context()))
					got := <-waiter
					require.NoError(t, got.err)
					require.Equal(t, released, got.at, "the grant should be pushed, not found by polling")
					require.Equal(t, attemptsBefore, r.Requests(opAcquire))
					require.Equal(t, got.lock.Token(), r.Value("t:"+got.lock.Key()))
					require.Empty(t, r.Logged(""))
				})
			})
		}
	}
}
