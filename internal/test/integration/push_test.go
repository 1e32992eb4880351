package integration_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A tap injects faults into only the subscription connections of a client. It
// inspects each Read separately, so pushes must arrive one at a time.
type tap struct {
	mu      sync.Mutex
	drop    bool // discard messages
	hold    bool // buffer incoming data
	conns   []*tapConn
	dropped int
	held    int
}

// A tapConn is a connection through a tap. tap.mu guards its mutable fields.
type tapConn struct {
	net.Conn
	tap        *tap
	subscribed bool   // has sent SUBSCRIBE
	dead       bool   // silently drops all traffic
	kept       []byte // received but not yet delivered
}

// install is a client option that routes connections through the tap.
func (p *tap) install(o *redis.Options) {
	o.Dialer = func(ctx context.Context, network, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return &tapConn{Conn: conn, tap: p}, nil
	}
}

func (c *tapConn) Write(b []byte) (int, error) {
	c.tap.mu.Lock()
	if !c.subscribed && bytes.Contains(b, []byte("subscribe\r\n")) {
		c.subscribed = true
		c.tap.conns = append(c.tap.conns, c)
	}
	dead := c.dead
	c.tap.mu.Unlock()
	if dead {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func (c *tapConn) Read(b []byte) (int, error) {
	for {
		n, _ := c.deliver(b)
		if n > 0 {
			return n, nil
		}
		n, err := c.Conn.Read(b[:min(len(b), 4096)])
		c.arrived(b[:n])
		if _, rest := c.deliver(nil); err != nil && !rest {
			return 0, err
		}
	}
}

// deliver copies buffered data to b and reports whether more is ready.
func (c *tapConn) deliver(b []byte) (n int, more bool) {
	c.tap.mu.Lock()
	defer c.tap.mu.Unlock()
	if c.subscribed && c.tap.hold {
		return 0, false
	}
	n = copy(b, c.kept)
	c.kept = c.kept[n:]
	return n, len(c.kept) > 0
}

func (c *tapConn) arrived(b []byte) {
	c.tap.mu.Lock()
	defer c.tap.mu.Unlock()
	message := c.subscribed && bytes.Contains(b, []byte("message\r\n"))
	switch {
	case c.dead:
	case message && c.tap.drop:
		c.tap.dropped++
	default:
		c.kept = append(c.kept, b...)
		if message && c.tap.hold {
			c.tap.held++
		}
	}
}

func (p *tap) set(change func(*tap)) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change(p)
}

// blackHole drops all traffic on the existing subscriptions.
func (p *tap) blackHole() {
	p.set(func(p *tap) {
		for _, c := range p.conns {
			c.dead = true
		}
	})
}

// release delivers the buffered data.
func (p *tap) release() {
	p.set(func(p *tap) {
		p.hold = false
		for _, c := range p.conns {
			_ = c.SetReadDeadline(time.Now()) // wakes Read
		}
	})
}

func (p *tap) count(n *int) func() bool {
	return func() bool {
		p.mu.Lock()
		defer p.mu.Unlock()
		return *n > 0
	}
}

func TestServerPollRecoversLostPush(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for bound, how := range map[string]struct{ lease, poll, within time.Duration }{
		"poll interval":   {time.Minute, pollInterval, pollInterval + wakeUp},
		"remaining lease": {400 * time.Millisecond, time.Hour, 400*time.Millisecond + wakeUp},
	} {
		t.Run(bound, func(t *testing.T) {
			var pushes tap
			name := t.Name()
			lk := r.lockerWith(r.relay.Client(t, pushes.install), redislock.WithPollInterval(how.poll))
			holder := hold(t, r.locker(t), name, how.lease)
			wait := r.startWaiter(t.Context(), t, lk, name, 10*time.Second)
			pushes.set(func(p *tap) { p.drop = true })
			released := time.Now()
			require.NoError(t, holder.Release(t.Context()))
			assert.NotEmpty(t, r.value(t, name), "the lock was not handed off")
			lock, err := wait(t)
			took := time.Since(released)
			require.NoError(t, err)
			assert.LessOrEqual(t, took, how.within)
			assert.True(t, pushes.count(&pushes.dropped)(), "no push was lost")
			assert.Greater(t, lock.Fence(), holder.Fence())
			assert.Greater(t, time.Until(lock.Until()), 9*time.Second)
			r.checkAndRelease(t, lock)
		})
	}
	r.awaitClean(t)
}

// A waiter notices a closed subscription immediately, and does not miss a
// release that happens before it resubscribes.
func TestServerDetectsClosedSubscription(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	lk, ctx := r.slowPoller(t), t.Context()
	t.Run("release at the same time", func(t *testing.T) {
		for range redisserver.Rounds(5, 20) {
			holder := hold(t, r.locker(t), t.Name(), time.Minute)
			wait := r.startWaiter(ctx, t, lk, t.Name(), time.Minute)
			begin := time.Now()
			var cut sync.WaitGroup
			cut.Go(func() { assert.NoError(t, r.direct.ClientKillByFilter(ctx, "TYPE", "pubsub").Err()) })
			require.NoError(t, holder.Release(ctx))
			cut.Wait()
			lock, err := wait(t)
			assert.LessOrEqual(t, redisserver.Since(begin), 2*wakeUp)
			require.NoError(t, err)
			r.checkAndRelease(t, lock)
		}
	})
	t.Run("release while unsubscribed", func(t *testing.T) {
		name := t.Name()
		holder := hold(t, r.locker(t), name, time.Minute)
		wait := r.startWaiter(ctx, t, lk, name, time.Minute)
		r.relay.Refuse(true)
		defer r.relay.Refuse(false)
		require.NoError(t, r.direct.ClientKillByFilter(ctx, "TYPE", "pubsub").Err())
		require.Eventually(t, func() bool { return r.subscribers() == 0 }, soon, tick)
		released := time.Now()
		require.NoError(t, holder.Release(ctx))
		r.relay.Refuse(false)
		lock, err := wait(t)
		assert.LessOrEqual(t, redisserver.Since(released), 500*time.Millisecond+wakeUp, "the waiter should poll while unsubscribed")
		require.NoError(t, err)
		r.checkAndRelease(t, lock)
	})
	t.Run("pushes resume", func(t *testing.T) {
		name := t.Name()
		holder := hold(t, r.locker(t), name, time.Minute)
		wait := r.startWaiter(ctx, t, lk, name, time.Minute)
		inbox := r.inboxes()[0][len("lock:inbox:"):]
		for range 3 {
			again := r.nthRequest(1, redisserver.And(r.opOn("acquire", name), redisserver.ArgContains(inbox)))
			require.NoError(t, r.direct.ClientKillByFilter(ctx, "TYPE", "pubsub").Err())
			r.await(t, again, "attempt with a ticket")
		}
		require.Eventually(t, func() bool { return r.queued(name) == 1 && r.subscribers() == 1 }, soon, tick)
		released := time.Now()
		require.NoError(t, holder.Release(ctx))
		lock, err := wait(t)
		assert.LessOrEqual(t, redisserver.Since(released), wakeUp)
		require.NoError(t, err)
		r.checkAndRelease(t, lock)
	})
	r.awaitClean(t)
	assert.Empty(t, r.log.matching("refuses"))
}

// If a subscription dies silently, the next poll or health check recovers the
// grant.
func TestServerDetectsStalledSubscription(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for bound, how := range map[string]struct{ poll, within time.Duration }{
		"by the poll interval": {pollInterval, pollInterval + wakeUp},
		"by a probe":           {time.Hour, 3*time.Second + wakeUp},
	} {
		t.Run(bound, func(t *testing.T) {
			t.Parallel()
			var pushes tap
			name := t.Name()
			lk := r.lockerWith(r.relay.Client(t, pushes.install), redislock.WithPollInterval(how.poll))
			holder := hold(t, r.locker(t), name, time.Minute)
			wait := r.startWaiter(t.Context(), t, lk, name, time.Minute)
			pushes.blackHole()
			released := time.Now()
			require.NoError(t, holder.Release(t.Context()))
			lock, err := wait(t)
			assert.LessOrEqual(t, redisserver.Since(released), how.within)
			require.NoError(t, err)
			r.checkAndRelease(t, lock)

			holder = hold(t, r.locker(t), name, time.Minute)
			wait = r.startWaiter(t.Context(), t, lk, name, time.Minute)
			require.NoError(t, holder.Release(t.Context()))
			r.finishWaiter(t, wait)
		})
	}
}

// The server pauses long enough for the subscription to be considered dead.
func TestServerHandoffAfterPause(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	holder := hold(t, r.locker(t), "a", time.Minute)
	wait := r.startWaiter(t.Context(), t, r.slowPoller(t), "a", time.Minute)
	connects := r.nthRequest(1, redisserver.Command("hello"))
	r.server.Pause()
	r.await(t, connects, "new connection") // pending in the server's socket
	r.server.Resume()
	released := time.Now()
	require.NoError(t, holder.Release(t.Context()))
	lock, err := wait(t)
	assert.LessOrEqual(t, redisserver.Since(released), time.Second)
	require.NoError(t, err)
	r.checkAndRelease(t, lock)
	r.awaitClean(t)
}

// A grant that arrives after its lease has expired is not trusted.
func TestServerExpiredGrantIsRejected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var pushes tap
	ctx := t.Context()
	lk := r.lockerWith(r.relay.Client(t, pushes.install), redislock.WithPollInterval(time.Hour))
	holder := hold(t, r.locker(t), "a", time.Minute)
	joined := time.Now()
	wait := r.startWaiter(ctx, t, lk, "a", 300*time.Millisecond)
	r.awaitPollGap(t, "a", joined, 1200*time.Millisecond)
	pushes.set(func(p *tap) { p.hold = true })
	require.NoError(t, holder.Release(ctx))
	require.Eventually(t, pushes.count(&pushes.held), soon, tick)
	r.awaitFree(t, "a", soon) // the grant expires
	require.True(t, r.direct.SetNX(ctx, keyOf("a"), "other", 500*time.Millisecond).Val())
	attempted := r.nthRequest(1, r.opOn("acquire", "a"))
	pushes.release()
	r.await(t, attempted, "attempt to confirm the grant")
	lock, err := wait(t)
	require.NoError(t, err)
	// The lock must come from a new grant, after the foreign key expired.
	assert.NotEqual(t, "other", r.value(t, "a"))
	assert.Equal(t, r.fence(t, "a"), lock.Fence())
	assert.Greater(t, lock.Fence(), holder.Fence())
	assert.Greater(t, time.Until(lock.Until()), 100*time.Millisecond)
	_ = lock.Release(ctx)
	r.awaitClean(t)
}

// The time that a push spends in transit counts against the lease.
func TestServerDelayedGrantShortensLease(t *testing.T) {
	t.Parallel()
	const ttl = 2 * time.Second
	r := newRig(t)
	var pushes tap
	lk := r.lockerWith(r.relay.Client(t, pushes.install), redislock.WithPollInterval(time.Hour))
	holder := hold(t, r.locker(t), "a", time.Minute)
	joined := time.Now()
	wait := r.startWaiter(t.Context(), t, lk, "a", ttl)
	r.awaitPollGap(t, "a", joined, ttl*3/4)
	pushes.set(func(p *tap) { p.hold = true })
	require.NoError(t, holder.Release(t.Context()))
	released := time.Now()
	require.Eventually(t, pushes.count(&pushes.held), soon, tick)
	time.Sleep(ttl / 4) // the injected delay
	attempts := r.relay.Requests(r.opOn("acquire", "a"))
	pushes.release()
	lock, err := wait(t)
	require.NoError(t, err)
	assert.Equal(t, attempts, r.relay.Requests(r.opOn("acquire", "a")), "the waiter polled instead of using the push")
	assert.LessOrEqual(t, lock.Until(), released.Add(ttl), "the lease counts from the grant")
	left := r.direct.PTTL(t.Context(), keyOf("a")).Val() // read first, since it may be slow
	assert.LessOrEqual(t, time.Until(lock.Until()), left)
	require.NoError(t, lock.Err())
	require.NoError(t, lock.Release(t.Context()))
	r.awaitClean(t)
}

// Permission to publish is not enough to forge a grant. Malformed, stale or
// misaddressed messages at most trigger another attempt.
func TestServerForgedGrantsAreRejected(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	holder := hold(t, r.locker(t), "a", time.Minute)
	waiter := r.slowPoller(t)
	wait := r.startWaiter(ctx, t, waiter, "a", time.Minute)
	ticket := strings.Fields(r.direct.ZRange(ctx, queueOf("a"), 0, 0).Val()[0])
	token, inbox := ticket[0], "lock:inbox:"+ticket[4]
	require.Equal(t, []string{inbox}, r.inboxes())
	now := r.direct.Time(ctx).Val().UnixMicro()
	past := now - time.Hour.Microseconds()
	var done sync.WaitGroup
	var lock *redislock.Lock
	var err error
	got := make(chan struct{})
	done.Go(func() { lock, err = wait(t); close(got) })
	for _, forged := range []string{
		"", " ", "\x00", "garbage", strings.Repeat("x", 100_000), token, token + " ", token + " 1", token + " 1 ",
		fmt.Sprintf("%s %d %d", "unknown", now, now),
		fmt.Sprintf("%s %d %d", holder.Token(), now, now),
		fmt.Sprintf("%s %d %d", token, now, past),
		fmt.Sprintf("%s %d %d", token, now, 0),
		fmt.Sprintf("%s %d %d", token, now, -now),
		fmt.Sprintf("%s %d %d", token, 0, now),
		fmt.Sprintf("%s %d %d", token, -1, now),
		fmt.Sprintf("%s %d %s", token, now, "9223372036854775808"),
		fmt.Sprintf("%s %s %d", token, "99999999999999999999", now),
		fmt.Sprintf("%s x %d", token, now), fmt.Sprintf("%s %d x", token, now),
		fmt.Sprintf("%s 0x10 %d", token, now), fmt.Sprintf("%s 1e3 1e30", token),
		fmt.Sprintf("%s %d %d more", token, now, now),
	} {
		require.Equal(t, int64(1), r.direct.Publish(ctx, inbox, forged).Val())
	}
	// This message triggers an attempt, which shows that the earlier ones were
	// read.
	attempted := r.nthRequest(1, r.opOn("acquire", "a"))
	require.Equal(t, int64(1), r.direct.Publish(ctx, inbox, fmt.Sprintf("%s %d %d", token, now, past)).Val())
	r.await(t, attempted, "attempt")
	assert.False(t, isClosed(got), "Acquire returned after a forged grant: %v", err)
	assert.Equal(t, holder.Token(), r.value(t, "a"))
	assert.Equal(t, int64(1), r.queued("a"))
	require.NoError(t, holder.Release(ctx))
	r.await(t, got, "real grant")
	done.Wait()
	require.NoError(t, err)
	r.checkAndRelease(t, lock)
	r.awaitClean(t)
}

// A client that reads the waiter's token from the queue can forge a plausible
// grant. The waiter's next request detects that it does not hold the lock.
func TestServerPlausibleForgedGrantFailsOnNextRequest(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	holder := hold(t, r.locker(t), "a", time.Minute)
	wait := r.startWaiter(ctx, t, r.slowPoller(t), "a", time.Minute)
	ticket := strings.Fields(r.direct.ZRange(ctx, queueOf("a"), 0, 0).Val()[0])
	now := r.direct.Time(ctx).Val().UnixMicro()
	require.Equal(t, int64(1), r.direct.Publish(ctx, "lock:inbox:"+ticket[4], fmt.Sprintf("%s %d %d", ticket[0], now, now)).Val())
	deceived, err := wait(t)
	require.NoError(t, err)
	require.ErrorIs(t, deceived.Extend(ctx, time.Minute), redislock.ErrNotHeld)
	require.ErrorIs(t, deceived.Err(), redislock.ErrLost)
	require.ErrorIs(t, deceived.Release(ctx), redislock.ErrNotHeld)
	assert.Equal(t, holder.Token(), r.value(t, "a"))
	require.NoError(t, r.direct.Del(ctx, queueOf("a")).Err()) // the ticket is still queued
	require.NoError(t, holder.Release(ctx))
	r.awaitClean(t)
}

// Messages for unknown tokens cause no requests.
func TestServerMessageFloodIsIgnored(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ctx := t.Context()
	holder := hold(t, r.locker(t), "a", time.Minute)
	wait := r.startWaiter(ctx, t, r.slowPoller(t), "a", time.Minute)
	inbox, now := r.inboxes()[0], r.direct.Time(ctx).Val().UnixMicro()
	before := r.relay.Requests(redisserver.Any())
	_, err := r.direct.Pipelined(ctx, func(p redis.Pipeliner) error {
		for i := range 10_000 {
			p.Publish(ctx, inbox, fmt.Sprintf("token%d %d %d", i, now*int64(i%2), now))
		}
		return nil
	})
	require.NoError(t, err)
	require.NoError(t, holder.Release(ctx))
	lock, err := wait(t) // the grant arrives after the flood
	require.NoError(t, err)
	r.checkAndRelease(t, lock)
	assert.LessOrEqual(t, r.relay.Requests(redisserver.Any())-before, 20, "expected only releases, scheduled polls and pings")
	r.awaitClean(t)
}

// If SUBSCRIBE is rejected, waiters poll and the Locker logs one warning.
func TestServerRefusedSubscriptionMakesWaitersPoll(t *testing.T) {
	t.Parallel()
	for refusal, lines := range map[string]int{
		"NOPERM this user has no permissions to access one of the channels used as arguments": 1,
		"ERR unknown command 'subscribe', with args beginning with: 'lock:inbox:x' ":          1,
		"ERR unsupported by this proxy":                           1,
		"LOADING Redis is loading":                                0, // transient, so it is retried
		"OOM command not allowed when used memory > 'maxmemory'.": 0,
	} {
		t.Run(refusal, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.relay.Always(redisserver.Command("subscribe"), redisserver.ReplyWith("-"+refusal+"\r\n"))
			lk, ctx := r.slowPoller(t), t.Context()
			holder := hold(t, r.locker(t), "a", time.Minute)
			first := r.startPollingWaiter(ctx, t, lk, "a", time.Minute)
			second := startLocalWaiter(ctx, t, lk, "a", time.Minute)
			released := time.Now()
			require.NoError(t, holder.Release(ctx))
			lock, err := first(t)
			assert.LessOrEqual(t, redisserver.Since(released), 500*time.Millisecond+wakeUp)
			require.NoError(t, err)
			r.checkAndRelease(t, lock)
			r.finishWaiter(t, second)
			require.NoError(t, r.direct.Set(ctx, keyOf("a"), "other", 0).Err())
			wait := r.startPollingWaiter(ctx, t, lk, "a", time.Minute)
			require.NoError(t, r.direct.Del(ctx, keyOf("a")).Err())
			r.finishWaiter(t, wait)
			assert.Len(t, r.log.matching("refuses the subscription", "lock:inbox:"), lines)
			assert.Len(t, r.log.matching(), lines)
			r.awaitUnsubscribed(t)
		})
	}
	t.Run("connection closed", func(t *testing.T) {
		t.Parallel()
		r := newRig(t)
		r.relay.Always(redisserver.Command("subscribe"), redisserver.DropRequest)
		holder := hold(t, r.locker(t), "a", time.Minute)
		wait := r.startPollingWaiter(t.Context(), t, r.slowPoller(t), "a", time.Minute)
		require.NoError(t, holder.Release(t.Context()))
		r.finishWaiter(t, wait)
		r.awaitUnsubscribed(t)
	})
}

// Closing the client promptly fails all of its waiters.
func TestServerClosedClientFailsQueuedWaiters(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	client := r.relay.Client(t)
	lk := r.lockerWith(client)
	holder := hold(t, r.locker(t), "a", time.Minute)
	waits := []pendingLock{r.startWaiter(t.Context(), t, lk, "a", time.Minute)}
	for range 3 {
		waits = append(waits, startLocalWaiter(t.Context(), t, lk, "a", time.Minute))
	}
	require.NoError(t, client.Close())
	closed := time.Now()
	for _, wait := range waits {
		_, err := wait(t)
		require.ErrorIs(t, err, redis.ErrClosed)
		assert.False(t, errors.Is(err, redislock.ErrNotAcquired))
	}
	assert.LessOrEqual(t, redisserver.Since(closed), time.Second)
	require.Eventually(t, func() bool { return r.subscribers() == 0 }, soon, tick)
	require.NoError(t, holder.Release(t.Context()))
	assert.Empty(t, r.value(t, "a"), "the lock was granted to a closed client")
	assert.Empty(t, r.log.matching())
	r.awaitUnsubscribed(t)
}
