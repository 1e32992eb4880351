package integration_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/transport"
)

const (
	// soon is the timeout for any event. Only a failing test waits this long.
	soon = 30 * time.Second
	// patience is the timeout for healthy replicas and quorum nodes.
	patience = 5 * time.Second
	// renewedTTL is for locks whose renewal a test awaits. They are renewed
	// after 2s and survive a stall of almost 4s.
	renewedTTL = 6 * time.Second
	// pollInterval is for waiters that must find something out by polling.
	pollInterval = 100 * time.Millisecond
	// tick is the interval at which tests poll a condition.
	tick = 5 * time.Millisecond
)

// A rig is a real server behind a relay that observes requests and injects
// faults.
type rig struct {
	server *redisserver.Server
	relay  *redisserver.Relay
	direct *redis.Client // bypasses the relay
	log    *logRecorder
}

// newRig starts a server and a relay.
func newRig(t *testing.T, opts ...redisserver.Option) *rig {
	t.Helper()
	return newRigOn(t, redisserver.Start(t, opts...))
}

// newRigOn loads the scripts, so that no fault is spent on a NOSCRIPT reply.
func newRigOn(t *testing.T, server *redisserver.Server) *rig {
	t.Helper()
	r := &rig{
		server: server,
		relay:  redisserver.NewRelay(t, server.Addr()),
		direct: server.Client(t, redisserver.NoRetry),
		log:    &logRecorder{},
	}
	for _, script := range fakeredis.Scripts {
		require.NoError(t, r.direct.ScriptLoad(t.Context(), script.Source()).Err())
	}
	return r
}

// runs matches the requests that run the named script on the named lock.
func runs(script, name string) redisserver.Match {
	digest := fakeredis.Scripts[script].Digest()
	return func(args []string) bool { return slices.Contains(args, digest) && slices.Contains(args, keyOf(name)) }
}

// awaitRequests waits until the relay has seen n matching requests in total.
func (r *rig) awaitRequests(t testing.TB, n int, match redisserver.Match) {
	t.Helper()
	require.True(t, eventually(func() bool { return r.relay.Requests(match) >= n }), "fewer than %d requests", n)
}

func keyOf(name string) string   { return "lock:" + name }
func fenceOf(name string) string { return "{lock:" + name + "}:fence" }
func queueOf(name string) string { return "{lock:" + name + "}:queue" }

// queued returns the number of tickets queued for name.
func (r *rig) queued(name string) int64 {
	return r.direct.ZCard(context.Background(), queueOf(name)).Val()
}

// inboxes returns the inbox channels that have subscribers.
func (r *rig) inboxes() []string {
	return r.direct.PubSubChannels(context.Background(), "lock:inbox:*").Val()
}

// await waits for event and fails the test on timeout.
func await(t testing.TB, event <-chan struct{}, what string) {
	t.Helper()
	select {
	case <-event:
	case <-time.After(soon):
		require.FailNow(t, "no "+what+" within "+soon.String())
	}
}

// locker returns a Locker that connects through the relay and logs to r.log.
func (r *rig) locker(t testing.TB, opts ...func(*redis.Options)) *redislock.Locker {
	return r.lockerWith(r.relay.Client(t, opts...))
}

func (r *rig) lockerWith(client redislock.Client, opts ...redislock.Option) *redislock.Locker {
	return redislock.New(client, r.log.options(opts)...)
}

// ioTimeout is a client option that sets how long a reply may take.
func ioTimeout(d time.Duration) func(*redis.Options) {
	return func(o *redis.Options) {
		o.ReadTimeout, o.WriteTimeout = d, d
	}
}

func noRetries(o *redis.Options) { o.MaxRetries = -1 }

// disconnect makes the server unreachable for clients of the relay.
func (r *rig) disconnect() { r.relay.Refuse(true); r.relay.Cut() }
func (r *rig) reconnect()  { r.relay.Refuse(false) }

// hold acquires a lock without waiting, or fails the test.
func hold(t testing.TB, lk *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) *redislock.Lock {
	t.Helper()
	lock, err := lk.TryAcquire(t.Context(), name, ttl, opts...)
	require.NoError(t, err)
	return lock
}

// holdEventually calls TryAcquire until it succeeds, whatever the errors.
func holdEventually(t testing.TB, lk *redislock.Locker, name string) (lock *redislock.Lock) {
	t.Helper()
	var err error
	eventually(func() bool { lock, err = lk.TryAcquire(t.Context(), name, time.Hour); return err == nil })
	require.NoError(t, err)
	return lock
}

// value returns the value of the lock key, or "" if it does not exist.
func (r *rig) value(t testing.TB, name string) string {
	t.Helper()
	ctx := context.Background() // over TLS, a fault leaves this client dead connections too
	get, _ := transport.Command(ctx, r.direct, func() *redis.StringCmd { return redis.NewStringCmd(ctx, "get", keyOf(name)) })
	value, err := get.Result()
	if err != nil {
		require.ErrorIs(t, err, redis.Nil)
	}
	return value
}

func (r *rig) fence(t testing.TB, name string) int64 {
	t.Helper()
	fence, err := r.direct.Get(context.Background(), fenceOf(name)).Int64()
	require.NoError(t, err)
	return fence
}

func (r *rig) exists(key string) bool {
	n, err := r.direct.Exists(context.Background(), key).Result()
	return err == nil && n == 1
}

// awaitFree waits until the lock key no longer exists.
func (r *rig) awaitFree(t testing.TB, name string) {
	t.Helper()
	free := func() bool {
		n, err := r.direct.Exists(context.Background(), keyOf(name)).Result()
		return err == nil && n == 0
	}
	require.Eventually(t, free, soon, tick, "the key of %q is still there", name)
}

// awaitNoLocks waits until no lock key remains.
func (r *rig) awaitNoLocks(t testing.TB) {
	t.Helper()
	var held []string
	if !eventually(func() bool {
		var err error
		held, err = r.direct.Keys(context.Background(), "lock:*").Result()
		return err == nil && len(held) == 0
	}) {
		require.FailNow(t, "leaked locks", "%v", held)
	}
}

// eventually reports whether condition becomes true soon.
func eventually(condition func() bool) bool {
	for end := time.Now().Add(soon); ; time.Sleep(tick) {
		if condition() {
			return true
		}
		if time.Now().After(end) {
			return false
		}
	}
}

// timedOut reports whether the results of a call say that Redis was too slow. On
// a busy machine, such a call proves nothing and should be repeated.
func timedOut(results ...any) bool {
	return strings.Contains(fmt.Sprint(results...), " Redis within ")
}

// errOf returns the error of a call.
func errOf[T any](_ T, err error) error { return err }

// slowPoller returns a Locker that relies on pushes.
func (r *rig) slowPoller(t testing.TB, opts ...func(*redis.Options)) *redislock.Locker {
	return r.lockerWith(r.relay.Client(t, opts...), rarePolls)
}

// rarePolls lets the gap between polls keep doubling.
var rarePolls = redislock.WithPollInterval(time.Hour)

// awaitClean waits until no lock or ticket remains.
func (r *rig) awaitClean(t testing.TB) {
	t.Helper()
	r.awaitNoLocks(t)
	queues := func() []string { return r.direct.Keys(context.Background(), "*:queue").Val() }
	if !eventually(func() bool { return len(queues()) == 0 }) {
		require.FailNow(t, "leaked tickets", "%v", queues())
	}
}

// acquirers are the ways to acquire a lock. Each runs use while it holds it,
// and releases it.
var acquirers = map[string]func(ctx context.Context, lk *redislock.Locker, name string, use func(*redislock.Lock)) error{
	"Acquire": func(ctx context.Context, lk *redislock.Locker, name string, use func(*redislock.Lock)) error {
		lock, err := lk.Acquire(ctx, name, time.Minute)
		if err != nil {
			return err
		}
		use(lock)
		return lock.Release(ctx)
	},
	"TryAcquire": func(ctx context.Context, lk *redislock.Locker, name string, use func(*redislock.Lock)) error {
		lock, err := lk.TryAcquire(ctx, name, time.Minute)
		if err != nil {
			return err
		}
		use(lock)
		return lock.Release(ctx)
	},
	"WithLock": func(ctx context.Context, lk *redislock.Locker, name string, use func(*redislock.Lock)) error {
		return lk.WithLock(ctx, name, time.Minute, func(_ context.Context, lock *redislock.Lock) error {
			use(lock)
			return nil
		})
	},
}

func (r *rig) poller(t testing.TB, opts ...func(*redis.Options)) *redislock.Locker {
	return r.lockerWith(r.relay.Client(t, opts...), redislock.WithPollInterval(pollInterval))
}
