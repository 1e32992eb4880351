package api

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

func TestResumeAdoptsALock(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		first := r.acquire("a", time.Minute, redislock.WithMetadata("first"))
		time.Sleep(20 * time.Second)
		second, err := r.locker().Resume(t.Context(), "a", first.Token(), 10*time.Second, redislock.WithMetadata("ignored"))
		require.NoError(t, err)
		require.Equal(t, 10*time.Second, r.TTL("lock:a"), "the lease is set")
		require.Equal(t, time.Now().Add(fakeredis.Validity(10*time.Second)), second.Until())
		require.Equal(t, first.Token(), second.Token())
		require.Equal(t, first.Fence(), second.Fence())
		require.Equal(t, first.Token()+" first", r.Value("lock:a"))
		require.Equal(t, "first", second.Metadata())
		require.NoError(t, second.Release(t.Context()))
		require.False(t, r.Exists("lock:a"))
		requireFailure(t, first.Release(t.Context()), opRelease, "lock:a", redislock.ErrNotHeld)
	})
}

func TestResumeRenewsWithWatchdog(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		first := r.acquire("a", time.Minute)
		second, err := r.locker().Resume(t.Context(), "a", first.Token(), 3*time.Second, redislock.WithWatchdog())
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.NoError(t, second.Err())
		require.NoError(t, second.Release(t.Context()))
	})
}

func TestResumeNeverCreates(t *testing.T) {
	const token = "1b4e28ba-2fa1-41d2-883f-0016d3cca427"
	for name, c := range map[string]struct{ value, token string }{
		"free":                        {"", token},
		"held by another":             {"other", token},
		"held by a longer token":      {token + "x", token},
		"token is another's metadata": {"other " + token, token},
		"empty token, free":           {"", ""},
		"empty token, held":           {"other", ""},
		"empty token, leading space":  {" other", ""},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				if c.value != "" {
					require.NoError(t, r.Set("lock:a", c.value))
				}
				before := r.Dump()
				lock, err := r.locker().Resume(t.Context(), "a", c.token, time.Minute)
				require.Nil(t, lock)
				requireFailure(t, err, opResume, "lock:a", redislock.ErrNotHeld)
				require.Equal(t, before, r.Dump())
				require.Zero(t, r.TTL("lock:a"), "no lease was set")
			})
		})
	}
}

// A caller might pass the key's raw value instead of Info.Token. The metadata
// must not become part of the token.
func TestResumeKeepsMetadataOutOfToken(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		r.acquire("a", time.Minute, redislock.WithMetadata("pod-7"))
		_, err := r.locker().Resume(t.Context(), "a", r.Value("lock:a"), time.Minute)
		requireFailure(t, err, opResume, "lock:a", redislock.ErrNotHeld)
	})
}

func TestResumeRejectsUnconfirmedRelease(t *testing.T) {
	resume := func(t *testing.T, lk *redislock.Locker, lock *redislock.Lock) error {
		_, err := lk.Resume(t.Context(), lock.Name(), lock.Token(), time.Hour)
		return err
	}
	t.Run("Release", func(t *testing.T) {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			lk := r.lockerOn(r.Connect(shortTimeouts))
			lock, err := lk.TryAcquire(t.Context(), "a", time.Minute)
			require.NoError(t, err)
			arrive := r.DelayReleases()
			require.Error(t, lock.Release(t.Context()))
			r.RequireNoCommands(func() { requireFailure(t, resume(t, lk, lock), opResume, "lock:a", redislock.ErrReleased) })
			arrive()
			require.NoError(t, lock.Release(t.Context()))
			requireFailure(t, resume(t, lk, lock), opResume, "lock:a", redislock.ErrNotHeld)
		})
	})
	t.Run("WithLock", func(t *testing.T) {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			var lock *redislock.Lock
			lk := r.locker()
			err := lk.WithLock(t.Context(), "a", 2*time.Second, func(_ context.Context, l *redislock.Lock) error {
				lock = l
				r.Net.Stall()
				return nil
			})
			require.Error(t, err)
			requireReleased(t, r, lock)
			r.RequireNoCommands(func() { requireFailure(t, resume(t, lk, lock), opResume, "lock:a", redislock.ErrReleased) })
			r.Net.Unstall()
			fakeredis.RequireNoGoroutines(t)
		})
	})
}

func TestQuorumReleaseEndsSiblingHandles(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		a := q.acquire("a", time.Minute)
		b, err := q.Resume(t.Context(), "a", a.Token(), time.Minute)
		require.NoError(t, err)
		require.Equal(t, a.Token(), b.Detach())
		c, err := q.Resume(t.Context(), "a", a.Token(), time.Minute)
		require.NoError(t, err)
		require.NoError(t, c.Release(t.Context()))
		next, err := q.locker().TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
		require.NoError(t, next.Err())
		require.ErrorIs(t, a.Err(), redislock.ErrLost)
	})
}

// Another handle's request to retake a node runs after the release.
func TestQuorumReleaseCleansUpSiblingRetake(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.nodes[2].Net.Down()
		a := q.acquire("a", time.Minute)
		q.nodes[2].Net.Up()
		time.Sleep(2 * time.Second)
		b, err := q.Resume(t.Context(), "a", a.Token(), time.Minute)
		require.NoError(t, err)
		synctest.Wait()
		q.nodes[2].Del("lock:a") // simulate a restart
		arrive := q.nodes[2].Net.Delay(opRetake)
		require.NoError(t, b.Extend(t.Context(), 10*time.Minute))
		synctest.Wait()
		require.NoError(t, a.Release(t.Context()))
		time.Sleep(time.Second)
		arrive()
		time.Sleep(30 * time.Second)
		require.Equal(t, []string{"", "", ""}, q.values("a"))
	})
}

// WithLock's release failed, but cleanup may free the lock at any time. All
// handles of the token must end, and Resume must reject it.
func TestBackgroundReleaseEndsAllHandles(t *testing.T) {
	for name, refuse := range map[string]func(r *fakeRedis) (end func()){
		"not sent": func(r *fakeRedis) func() { r.Net.Down(); return r.Net.Up },
		"refused": func(r *fakeRedis) func() {
			r.FailWith(func(op string) string { return map[bool]string{true: "NOPERM x"}[op == opRelease] })
			return func() { r.FailWith(nil) }
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				var own, sibling *redislock.Lock
				var end func()
				err := lk.WithLock(t.Context(), "a", time.Minute, func(_ context.Context, lock *redislock.Lock) (err error) {
					own = lock
					sibling, err = lk.Resume(t.Context(), "a", lock.Token(), time.Minute)
					end = refuse(r)
					return err
				})
				require.Error(t, err)
				require.ErrorIs(t, own.Err(), redislock.ErrReleased)
				require.ErrorIs(t, sibling.Err(), redislock.ErrLost)
				_, err = lk.Resume(t.Context(), "a", own.Token(), time.Minute)
				require.ErrorIs(t, err, redislock.ErrReleased)
				end() // from now on the lock may be released at any moment
				time.Sleep(3 * time.Second)
				require.False(t, r.Exists("lock:a"))
			})
		})
	}
}

func TestResumeWithNewTokenSucceedsOnce(t *testing.T) {
	for name, mode := range map[string]redislock.AcquireOption{"exclusive": nil, "shared": redislock.WithLimit(1)} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				ctx, lk := t.Context(), r.locker()
				first := r.acquire("a", time.Minute, mode, redislock.WithMetadata("job 7"))
				token := first.Detach()
				same, err := lk.Resume(ctx, "a", token, time.Minute)
				require.NoError(t, err)
				require.Equal(t, first.Fence(), same.Fence())
				require.NoError(t, same.Extend(ctx, time.Minute), "the mode is adopted too")

				r.Net.Fail("swap", memnet.CutReply, 1)
				lock, err := lk.Resume(ctx, "a", token, time.Hour, redislock.WithNewToken())
				require.NoError(t, err)
				require.NotEqual(t, token, lock.Token())
				require.Greater(t, lock.Fence(), first.Fence())
				require.Equal(t, "job 7", lock.Metadata())
				require.Equal(t, time.Hour, r.TTL("lock:a"))
				require.ErrorIs(t, same.Err(), redislock.ErrLost)

				for _, opt := range []redislock.AcquireOption{nil, redislock.WithNewToken()} {
					_, err = r.locker().Resume(ctx, "a", token, time.Minute, opt)
					require.ErrorIs(t, err, redislock.ErrNotHeld)
				}
				time.Sleep(time.Minute)
				require.NoError(t, lock.Release(ctx))
				r.RequireFree("a")
			})
		})
	}
}

func TestFailedResumeWithNewTokenLeavesNoUnknownHolder(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		token := r.acquire("a", time.Hour).Detach()
		for _, c := range []struct {
			fault memnet.Kind
			left  string
		}{{memnet.CutRequest, token}, {memnet.CutReply, ""}} {
			r.Net.ClearFaults()
			r.Net.Fail("swap", c.fault, 100)
			_, err := r.locker().Resume(t.Context(), "a", token, time.Hour, redislock.WithNewToken())
			require.Error(t, err)
			fakeredis.RequireNoGoroutines(t)
			require.Equal(t, c.left, r.Value("lock:a"))
		}
	})
}
