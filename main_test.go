package redislock

import (
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/redislock/redislock/internal/test/fakeredis"
	_ "github.com/redislock/redislock/internal/test/onethread"
)

// fakeRedis adds the helpers that need package redislock to the fake server.
// internal/test/api has its own copies, because these tests cannot import a
// package that imports redislock.
type fakeRedis struct{ *fakeredis.Redis }

// inBubble runs test against a new server in virtual time.
func inBubble(t *testing.T, test func(t *testing.T, r *fakeRedis)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, &fakeRedis{fakeredis.New(t)}) })
}

// TestMain fails the package if a goroutine outlives the tests. It also makes
// garbage collection rarer, because the tests create many short-lived clients
// and servers.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	goleak.VerifyTestMain(m)
}

// locker returns a Locker that logs to r.Log.
func (r *fakeRedis) locker(opts ...Option) *Locker { return r.lockerOn(r.Client, opts...) }

func (r *fakeRedis) lockerOn(client Client, opts ...Option) *Locker {
	return New(client, append([]Option{WithLogger(slog.New(r.Log))}, opts...)...)
}

// acquire calls TryAcquire on a new Locker and fails the test on error.
func (r *fakeRedis) acquire(name string, ttl time.Duration, opts ...AcquireOption) *Lock {
	r.T.Helper()
	return r.acquireWith(r.locker(), name, ttl, opts...)
}

func (r *fakeRedis) acquireWith(lk *Locker, name string, ttl time.Duration, opts ...AcquireOption) *Lock {
	r.T.Helper()
	lock, err := lk.TryAcquire(r.T.Context(), name, ttl, opts...)
	require.NoError(r.T, err)
	return lock
}

var sentinels = []error{ErrNotAcquired, ErrNotHeld, ErrLost, ErrReleased, ErrDetached, ErrDeadlock, ErrInvalidTTL, ErrInvalidName, ErrInvalidMetadata}

// requireFailure checks that err is an *Error with op and key in its fields and
// text, and that it matches all causes and no other sentinel.
func requireFailure(t *testing.T, err error, op, key string, causes ...error) {
	t.Helper()
	var e *Error
	require.ErrorAs(t, err, &e)
	require.Equal(t, op, e.Op)
	require.Equal(t, key, e.Key)
	require.Contains(t, err.Error(), "redislock: "+op+" ")
	require.Contains(t, err.Error(), key)
	for _, cause := range causes {
		require.ErrorIs(t, err, cause)
	}
	for _, sentinel := range sentinels {
		if !slices.Contains(causes, sentinel) {
			require.NotErrorIs(t, err, sentinel)
		}
	}
}

func isDone(lock *Lock) bool { return fakeredis.IsClosed(lock.Done()) }

var errWork = errors.New("work failed")

// acquirers are the ways to acquire a free lock.
var acquirers = map[string]func(*Locker, context.Context, string, time.Duration, ...AcquireOption) (*Lock, error){
	"Acquire":    (*Locker).Acquire,
	"TryAcquire": (*Locker).TryAcquire,
	"WithLock": func(lk *Locker, ctx context.Context, name string, ttl time.Duration, opts ...AcquireOption) (held *Lock, err error) {
		err = lk.WithLock(ctx, name, ttl, func(_ context.Context, lock *Lock) error {
			held = lock
			return nil
		}, opts...)
		return held, err
	},
}
