package api

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
	"github.com/redislock/redislock/internal/transport"
)

// markers lists the markers that can replace a lock's value, with their TTLs.
var markers = map[string]struct {
	mark func(token string) string
	left time.Duration
}{
	"kept":                   {func(token string) string { return keptMarker + token }, time.Minute},
	"kept, with metadata":    {func(token string) string { return keptMarker + token + " pod 7" }, time.Minute},
	"revoked":                {func(string) string { return revokedMarker + otherToken }, time.Minute},
	"revoked, with metadata": {func(string) string { return revokedMarker + otherToken + " pod 7" }, time.Minute},
}

// otherToken belongs to another holder. See revoke_test.go for how a revoked
// holder treats its own marker.
const otherToken = "00000000-0000-4000-8000-000000000001"

func (r *fakeRedis) setMarker(value string, left time.Duration) {
	r.T.Helper()
	require.NoError(r.T, r.Set("lock:a", value))
	r.SetTTL("lock:a", left)
}

// eachMarker runs test for each kind of marker, after replacing a held lock
// with it.
func eachMarker(t *testing.T, test func(t *testing.T, r *fakeRedis, lock *redislock.Lock, value string, left time.Duration)) {
	for name, m := range markers {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", time.Hour)
				value := m.mark(lock.Token())
				r.setMarker(value, m.left)
				test(t, r, lock, value, m.left)
			})
		})
	}
}

func TestScriptsDoNotMistakeMarkerForToken(t *testing.T) {
	const token, next = "tok", "next 60000 5 1 x"
	for name, s := range map[string]struct {
		script *transport.Script
		keys   int
		args   []any // the arguments after the token
		want   string
	}{
		"acquire":                {fakeredis.Scripts["acquire"], 3, []any{"tok m", 60000, 60000}, `^0 \d+ \d+ 0 [05] (kept|revoked):( pod 7)?$`},
		"extend":                 {fakeredis.Scripts["extend"], 2, []any{600000, 60000, "set"}, "^0$"},
		"renewal":                {fakeredis.Scripts["extend"], 2, []any{600000, 60000, "grow"}, "^0$"},
		"extend, lock key only":  {fakeredis.Scripts["extend"], 1, []any{600000, 60000, "set"}, "^0$"},
		"release":                {fakeredis.Scripts["release"], 3, []any{60000}, `^0 \d+ [05] 1 0$`},
		"release with successor": {fakeredis.Scripts["release"], 3, []any{60000, "", next, 60000}, `^0 \d+ [05] 1 0$`},
		"release, lock key only": {fakeredis.Scripts["release"], 1, []any{60000, "ticket", next, 60000}, `^0 \d+ [05] 1 0$`},
		"keep":                   {fakeredis.Scripts["keep"], 3, []any{60000, "", "", 0, 1, 60000000}, `^0 \d+ [05] 1 0$`},
		"keep, lock key only":    {fakeredis.Scripts["keep"], 1, []any{60000, "", "", 0, 1, 60000000}, `^0 \d+ [05] 1 0$`},
		"raise":                  {fakeredis.Scripts["quorum/raise"], 2, []any{"9000000000000000", 60000}, "^0$"},
		"retake":                 {fakeredis.Scripts["quorum/retake"], 7, []any{"tok m", 60000, 60000, "9000000000000000", "5", 0, 100}, "^0$"},
		"handback":               {fakeredis.Scripts["quorum/handback"], 7, []any{"9000000000000000", "", 100, "", 0, 60000}, "^0$"},
	} {
		for kind, m := range markers {
			value := m.mark(token)
			if s.script == fakeredis.Scripts["keep"] && strings.HasPrefix(value, keptMarker) {
				continue // keep recognizes its own marker; see TestKeepScript
			}
			t.Run(name+" at "+kind, func(t *testing.T) {
				inBubble(t, func(t *testing.T, r *fakeRedis) {
					r.setMarker(value, m.left)
					require.NoError(t, r.Set("{lock:a}:fence", "5"))
					keys := []string{"lock:a", "{lock:a}:fence", "{lock:a}:queue", "leases", "holders", "waiters", "turn"}[:s.keys]
					reply, err := r.Admin.Eval(t.Context(), s.script.Source(), keys, append([]any{token}, s.args...)...).Result()
					require.NoError(t, err)
					require.Regexp(t, s.want, strings.TrimPrefix(fmt.Sprint(reply), token+" "))
					require.Equal(t, value, r.Value("lock:a"))
					require.Equal(t, m.left, r.TTL("lock:a"))
					require.Equal(t, "5", r.Value("{lock:a}:fence"))
					require.False(t, r.Exists("{lock:a}:queue"))
				})
			})
		}
	}
}

// A marker keeps the name taken until it expires, and no token matches it.
func TestMarkerBlocksNameWithoutOwner(t *testing.T) {
	eachMarker(t, func(t *testing.T, r *fakeRedis, lock *redislock.Lock, value string, left time.Duration) {
		lk := r.locker()
		info, err := lk.Inspect(t.Context(), "a")
		require.NoError(t, err)
		require.Equal(t, infoOfMarker(lock, value, left), info)
		_, err = lk.TryAcquire(t.Context(), "a", time.Minute)
		requireFailure(t, err, opAcquire, "lock:a", redislock.ErrNotAcquired)
		for _, token := range []string{lock.Token(), value, strings.Fields(value)[0], value[:strings.Index(value, ":")+1]} {
			_, err = lk.Resume(t.Context(), "a", token, time.Minute)
			requireFailure(t, err, opResume, "lock:a", redislock.ErrNotHeld)
		}
		_, err = lock.TTL(t.Context())
		requireFailure(t, err, opTTL, "lock:a", redislock.ErrNotHeld)
		requireFailure(t, lock.Extend(t.Context(), time.Hour), opExtend, "lock:a", redislock.ErrNotHeld)
		requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redislock.ErrNotHeld)
		require.Equal(t, value, r.Value("lock:a"))
		require.Equal(t, left, r.TTL("lock:a"))
		time.Sleep(left)
		_, err = lk.TryAcquire(t.Context(), "a", time.Minute)
		require.NoError(t, err)
	})
}

func TestRenewalTreatsMarkerAsLoss(t *testing.T) {
	for name, m := range markers {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
				value := m.mark(lock.Token())
				r.setMarker(value, time.Hour)
				requireLost(t, lock, time.Second+10*time.Millisecond)
				require.Equal(t, value, r.Value("lock:a"))
				requireFailure(t, lock.Release(t.Context()), opRelease, "lock:a", redislock.ErrNotHeld)
				require.Equal(t, value, r.Value("lock:a"))
			})
		})
	}
}

func TestWaitersAreServedInOrderWhenMarkerExpires(t *testing.T) {
	eachMarker(t, func(t *testing.T, r *fakeRedis, lock *redislock.Lock, value string, left time.Duration) {
		began := time.Now()
		var waiters []<-chan acquired
		one := r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour))
		for _, lk := range []*redislock.Locker{one, one, r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour)), r.lockerOn(r.Connect(), redislock.WithPollInterval(time.Hour))} {
			waiters = append(waiters, waitFor(t.Context(), lk, "a", time.Hour))
			time.Sleep(10 * time.Millisecond)
		}
		require.Equal(t, value, r.Value("lock:a"))
		fence := lock.Fence()
		for _, i := range []int{0, 2, 3, 1} { // processes take turns
			got := <-waiters[i]
			require.NoError(t, got.err)
			require.GreaterOrEqual(t, got.at.Sub(began), left)
			require.LessOrEqual(t, got.at.Sub(began), left+20*time.Millisecond)
			require.Greater(t, got.lock.Fence(), fence)
			fence = got.lock.Fence()
			require.NoError(t, got.lock.Release(t.Context()))
		}
		require.False(t, r.Exists("lock:a"))
		require.False(t, r.Exists("{lock:a}:queue"))
	})
}

func TestCanceledWaiterPreservesMarker(t *testing.T) {
	eachMarker(t, func(t *testing.T, r *fakeRedis, _ *redislock.Lock, value string, left time.Duration) {
		ctx, cancel := sibling.WithTimeout(t.Context(), left/2)
		defer cancel()
		_, err := r.locker().Acquire(ctx, "a", time.Hour)
		require.ErrorIs(t, err, redislock.ErrNotAcquired)
		synctest.Wait()
		require.Equal(t, value, r.Value("lock:a"))
		require.Equal(t, left-left/2, r.TTL("lock:a"))
		require.False(t, r.Exists("{lock:a}:queue"))
	})
}

// A name is taken if a majority of the nodes have the same marker.
func TestQuorumMarkers(t *testing.T) {
	t.Parallel()
	for name, m := range markers {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				lock := q.acquire("a", time.Hour)
				synctest.Wait()
				value := m.mark(lock.Token())
				for _, r := range q.nodes[:2] {
					r.setMarker(value, m.left)
				}
				info, err := q.Inspect(t.Context(), "a")
				require.NoError(t, err)
				require.Equal(t, infoOfMarker(lock, value, m.left), info)
				_, err = lock.TTL(t.Context())
				require.ErrorIs(t, err, redislock.ErrNotHeld)
				require.ErrorIs(t, lock.Extend(t.Context(), time.Hour), redislock.ErrNotHeld)
				require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
				waiter := waitFor(t.Context(), q.locker(), "a", time.Minute)
				time.Sleep(m.left / 2)
				for _, r := range q.nodes[:2] {
					require.Equal(t, value, r.Value("lock:a"))
				}
				got := <-waiter
				require.NoError(t, got.err)
				require.Greater(t, got.lock.Fence(), lock.Fence())
			})
		})
	}
}
