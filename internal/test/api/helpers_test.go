package api

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
)

// fakeRedis adds the helpers that need package redislock to the fake server.
type fakeRedis struct{ *fakeredis.Redis }

func newFakeRedis(t *testing.T) *fakeRedis { return &fakeRedis{fakeredis.New(t)} }

// inBubble runs test against a new server in virtual time.
func inBubble(t *testing.T, test func(t *testing.T, r *fakeRedis)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, newFakeRedis(t)) })
}

// Values of Error.Op. Those that run a script are also its name.
const (
	opAcquire = "acquire"
	opResume  = "resume"
	opInspect = "inspect"
	opRevoke  = "revoke"
	opBreak   = "break"
	opList    = "list"
	opExtend  = "extend"
	opTTL     = "ttl"
	opRelease = "release"
	opHold    = "hold"
)

// Limits and stored markers that the tests expect of the library.
const (
	maxLease              = 100 * 365 * 24 * time.Hour
	maxText               = 128
	defaultPollInterval   = 5 * time.Second
	finishGrace           = 750 * time.Millisecond
	finishLimit           = 5 * time.Second
	maxAttemptTimes       = 100
	flushTimeout          = 250 * time.Millisecond
	cleanupWindow         = 15 * time.Second
	cleanupAttemptTimeout = time.Second
	maxActiveCleanups     = 2
	maxCleanups           = 4
	keptMarker            = "kept:"
	rollMarker            = "roll:"
	revokedMarker         = "revoked:"
)

// locker returns a Locker that logs to r.Log.
func (r *fakeRedis) locker(opts ...redislock.Option) *redislock.Locker {
	return r.lockerOn(r.Client, opts...)
}

func (r *fakeRedis) lockerOn(client redislock.Client, opts ...redislock.Option) *redislock.Locker {
	return redislock.New(client, append([]redislock.Option{redislock.WithLogger(slog.New(r.Log))}, opts...)...)
}

// acquire calls TryAcquire on a new Locker and fails the test on error.
func (r *fakeRedis) acquire(name string, ttl time.Duration, opts ...redislock.AcquireOption) *redislock.Lock {
	r.T.Helper()
	return r.acquireWith(r.locker(), name, ttl, opts...)
}

func (r *fakeRedis) acquireWith(lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) *redislock.Lock {
	r.T.Helper()
	lock, err := lk.TryAcquire(r.T.Context(), name, ttl, opts...)
	require.NoError(r.T, err)
	return lock
}

// opKeep is the script that releases a lock with a minimum hold.
const opKeep = "keep"

// opShorten is the second request of an Extend or Resume that finds a longer lease.
const opShorten = fakeredis.Shorten

// Scripts that only a quorum runs.
const (
	opRaise    = "raise"
	opRetake   = "retake"
	opHandBack = "handback"
)

var sentinels = []error{redislock.ErrNotAcquired, redislock.ErrNotHeld, redislock.ErrLost, redislock.ErrReleased, redislock.ErrDetached, redislock.ErrDeadlock, redislock.ErrInvalidTTL, redislock.ErrInvalidName, redislock.ErrInvalidMetadata}

// requireFailure checks that err is an *Error with op and key in its fields and
// text, and that it matches all causes and no other sentinel.
func requireFailure(t *testing.T, err error, op, key string, causes ...error) {
	t.Helper()
	var e *redislock.Error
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

// infoOf returns the Info expected for a held lock.
func infoOf(lock *redislock.Lock, metadata string, ttl time.Duration) redislock.Info {
	return redislock.Info{
		Name: lock.Name(), Held: true, Holders: 1, Token: lock.Token(), Metadata: metadata, TTL: ttl,
		Fence: lock.Fence(), Since: time.UnixMicro(lock.Fence()), HeldBy: []string{metadata},
	}
}

// infoOfMarker returns the Info expected after a marker has replaced lock.
func infoOfMarker(lock *redislock.Lock, value string, ttl time.Duration) redislock.Info {
	_, metadata, _ := strings.Cut(value, " ")
	info := infoOf(lock, metadata, ttl)
	info.Token, info.Kept, info.Revoked = "", strings.HasPrefix(value, keptMarker), strings.HasPrefix(value, revokedMarker)
	if !info.Revoked {
		info.Holders, info.HeldBy = 0, nil
	}
	return info
}

func isDone(lock *redislock.Lock) bool { return fakeredis.IsClosed(lock.Done()) }

// requireLost checks that the lock is reported lost within the given time.
func requireLost(t *testing.T, lock *redislock.Lock, within time.Duration) {
	t.Helper()
	select {
	case <-lock.Done():
	case <-time.After(within):
		require.Fail(t, "the loss was not reported")
	}
	requireFailure(t, lock.Err(), opHold, lock.Key(), redislock.ErrLost)
}

var errWork = errors.New("work failed")

// A lockerFunc returns a Locker with its own clients, like that of another process.
type lockerFunc = func(...redislock.Option) *redislock.Locker

// onEachBackend runs test on one server and on a quorum of three.
func onEachBackend(t *testing.T, name string, test func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc)) {
	onEachBackendFor(t, "exclusive", name, test)
}

// onEachBackendFor skips the quorum if it does not support feature, which is a
// mode or the name of an option.
func onEachBackendFor(t *testing.T, feature, name string, test func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc)) {
	t.Run(name+"/single", func(t *testing.T) {
		inBubble(t, func(t *testing.T, r *fakeRedis) {
			test(t, []*fakeRedis{r}, func(opts ...redislock.Option) *redislock.Locker {
				return r.lockerOn(r.Connect(), opts...)
			})
		})
	})
	if feature == "permit" || feature == "WithReplicas" {
		return
	}
	t.Run(name+"/quorum", func(t *testing.T) {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) { test(t, q.nodes, q.locker) })
	})
}

type lockFunc = func(context.Context, *redislock.Lock) error

func doNothing(context.Context, *redislock.Lock) error { return nil }

// failFor answers the script op, or every script if op is empty, with reply for
// the time d.
func failFor(nodes []*fakeRedis, op, reply string, d time.Duration) {
	end := time.Now().Add(d)
	for _, r := range nodes {
		r.FailWith(func(script string) string {
			if time.Now().Before(end) && (op == "" || op == script) {
				return reply
			}
			return ""
		})
	}
}

const (
	unfamiliarReply = "ERR some words that no server has used before"
	loadingReply    = "LOADING Redis is loading the dataset in memory"
	movingReply     = "TRYAGAIN Multiple keys request during rehashing of slot"
)

// requireOnlyOtherHolderLogged checks for the one warning of a retried release
// that has found the next holder.
func (r *fakeRedis) requireOnlyOtherHolderLogged() {
	r.T.Helper()
	require.Len(r.T, r.Logged(""), 1)
	require.Len(r.T, r.Logged("has had another holder"), 1)
}

// clients lists the go-redis configurations that affect retries.
var clients = map[string]func(*redis.Options){
	"default":      func(*redis.Options) {},
	"no retries":   func(o *redis.Options) { o.MaxRetries = -1 },
	"ctx deadline": func(o *redis.Options) { o.ContextTimeoutEnabled = true },
}

// calls lists methods that contact Redis. Each uses lock or the free name "a".
var calls = map[string]func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock) error{
	"Acquire": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
		_, err := lk.Acquire(ctx, "a", time.Minute)
		return err
	},
	"TryAcquire": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
		_, err := lk.TryAcquire(ctx, "a", time.Minute)
		return err
	},
	"WithLock": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
		return lk.WithLock(ctx, "a", time.Minute, func(context.Context, *redislock.Lock) error { panic("fn must not run") })
	},
	"Resume": func(ctx context.Context, lk *redislock.Locker, lock *redislock.Lock) error {
		_, err := lk.Resume(ctx, lock.Name(), lock.Token(), time.Minute)
		return err
	},
	"Inspect": func(ctx context.Context, lk *redislock.Locker, _ *redislock.Lock) error {
		_, err := lk.Inspect(ctx, "a")
		return err
	},
	"Extend": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) error {
		return lock.Extend(ctx, time.Minute)
	},
	"TTL": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) error {
		_, err := lock.TTL(ctx)
		return err
	},
	"Release": func(ctx context.Context, _ *redislock.Locker, lock *redislock.Lock) error { return lock.Release(ctx) },
}

// refuseSubscriptions simulates a user without channel permissions.
func (r *fakeRedis) refuseSubscriptions() {
	r.OnCommand(func(cmd string, _ ...string) string {
		if cmd == "SUBSCRIBE" {
			return "NOPERM this user has no permissions to access one of the channels used as arguments"
		}
		return ""
	})
}

// lockerOfClients returns a Locker on one client, or on a quorum of several.
func lockerOfClients(t *testing.T, clients []redislock.Client, opts ...redislock.Option) *redislock.Locker {
	if len(clients) == 1 {
		return redislock.New(clients[0], opts...)
	}
	lk, err := redislock.NewQuorum(clients, opts...)
	require.NoError(t, err)
	return lk
}
