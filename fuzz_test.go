package redislock

import (
	"context"
	"errors"
	"net"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/waitq"
)

// FuzzRoundTrip acquires, inspects, extends and releases a lock with an
// arbitrary name, prefix, metadata and TTL.
func FuzzRoundTrip(f *testing.F) {
	for _, name := range []string{"a", "order:42", "{t}a", "a{b}c", "{}", "a}b{", "a{}b{c}", "ü 锁", "\x00\xff", "", ":fence", "{x}", "{x}:fence", "{t}a:queue", "a}{b", "{a}{b}", "}", "{}}:fence", strings.Repeat("x", 1000)} {
		for _, prefix := range []string{"lock:", "", "{app}:", "}", "p{"} {
			f.Add(prefix, name, "pod-7 since noon", int64(1500*time.Millisecond))
		}
	}
	for _, ttl := range []time.Duration{-1 << 63, -1, 0, 1, MinTTL - 1, MinTTL, MinTTL + 1, 10500 * time.Microsecond, 24 * time.Hour, protocol.MaxLease, protocol.MaxLease + 1, 1<<63 - 1} {
		f.Add("lock:", "a", "", int64(ttl))
	}
	for _, metadata := range []string{" ", "\n", "\x00", "\xff\xfe", "a b", strings.Repeat("m", 10_000)} {
		f.Add("lock:", "a", metadata, int64(time.Minute))
	}

	m, client := fuzzRedis(f)
	cluster := redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{"127.0.0.1:0"}})
	f.Cleanup(func() { cluster.Close() })

	f.Fuzz(func(t *testing.T, prefix, name, metadata string, ttl int64) {
		m.FlushAll()
		roundTrip(t, m, New(client, WithPrefix(prefix)), prefix, name, metadata, time.Duration(ttl))
		checkKeys(t, New(cluster, WithPrefix(prefix)), prefix, name)
	})
}

func roundTrip(t *testing.T, m *miniredis.Miniredis, lk *Locker, prefix, name, metadata string, ttl time.Duration) {
	ctx := t.Context()
	if ttl >= MinTTL && ttl < time.Minute {
		ttl += time.Minute // in real time, a short lease could expire on a busy machine
	}
	fakeredis.SkipIfExpiryOverflows(t, ttl)
	lock, err := lk.TryAcquire(ctx, name, ttl, WithMetadata(metadata))
	switch {
	case name == "":
		require.ErrorIs(t, err, ErrInvalidName)
		return
	case errors.Is(err, ErrInvalidName):
		require.True(t, fakeredis.RequireOwnKeys(t, lk.naming, name), "%q was rejected without a collision", prefix+name)
		return
	case ttl < MinTTL:
		require.ErrorIs(t, err, ErrInvalidTTL)
		require.Empty(t, m.Keys())
		return
	}
	require.NoError(t, err)
	fakeredis.RequireOwnKeys(t, lk.naming, name)
	value, err := m.Get(prefix + name)
	require.NoError(t, err)
	want := lock.Token()
	if metadata != "" {
		want += " " + metadata
	}
	require.Equal(t, want, value)
	require.Equal(t, prefix+name, lock.Key())

	info, err := lk.Inspect(ctx, name)
	require.NoError(t, err)
	require.Equal(t, infoOf(lock, metadata, m.TTL(prefix+name)), info)
	requireCeil(t, ttl, info.TTL)
	require.Len(t, m.Keys(), 2)

	require.NoError(t, lock.Extend(ctx, time.Hour))
	left, err := lock.TTL(ctx)
	require.NoError(t, err)
	require.Equal(t, time.Hour, left)
	require.NoError(t, lock.Extend(ctx, ttl))
	requireCeil(t, ttl, m.TTL(prefix+name))
	for _, key := range m.Keys() {
		require.Positive(t, m.TTL(key), "%q has no expiry", key)
	}
	require.NoError(t, lock.Release(ctx))
	require.False(t, m.Exists(prefix+name))
}

// infoOf returns the Info expected for a held lock.
func infoOf(lock *Lock, metadata string, ttl time.Duration) Info {
	return Info{
		Name: lock.Name(), Held: true, Holders: 1, Token: lock.Token(), Metadata: metadata, TTL: ttl,
		Fence: lock.Fence(), Since: time.UnixMicro(lock.Fence()), HeldBy: []string{metadata},
	}
}

// requireCeil checks that lease is ttl rounded up to milliseconds and capped at
// MaxLease.
func requireCeil(t *testing.T, ttl, lease time.Duration) {
	t.Helper()
	if ttl > protocol.MaxLease {
		ttl = protocol.MaxLease
	}
	require.GreaterOrEqual(t, lease, ttl)
	require.Less(t, lease-ttl, time.Millisecond)
	require.Zero(t, lease%time.Millisecond)
}

// checkKeys checks that on a cluster a name's keys share a slot, unless the
// name is rejected for a valid reason.
func checkKeys(t *testing.T, onCluster *Locker, prefix, name string) {
	keys, err := onCluster.keysFor(name)
	require.Equal(t, prefix+name, keys.Lock)
	if err != nil {
		require.ErrorIs(t, err, ErrInvalidName)
		_, tagged := fakeredis.HashTag(keys.Lock)
		require.True(t, name == "" || !tagged && strings.Contains(keys.Lock, "}") || fakeredis.RequireOwnKeys(t, onCluster.naming, name), "%q is refused", keys.Lock)
		return
	}
	fakeredis.RequireOwnKeys(t, onCluster.naming, name)
	for _, key := range []string{keys.Lock, keys.All()[1].(string), keys.All()[2].(string)} {
		require.Equal(t, fakeredis.KeySlot(keys.Lock), fakeredis.KeySlot(key), "%q and %q", keys.Lock, key)
	}
}

// FuzzValues checks that Go and Lua agree on the meaning of any lock value, and
// that only the holder's token can change it.
func FuzzValues(f *testing.F) {
	for _, value := range []string{"", " ", "tok", "tok m", "kept:tok m", "revoked:tok", "revoked:tok m", "roll:1790:12", "shared:17", "revoked:shared:17", "host:42", "tok\x00", "tok\n m", "kept:", "\xff", strings.Repeat("m", MaxMetadata+100)} {
		for _, token := range []string{"tok", "kept:tok", "tok m", "", "host:42"} {
			f.Add(value, token)
		}
	}
	m, client := fuzzRedis(f)
	lk := New(client)
	count := 0
	f.Fuzz(func(t *testing.T, value, token string) {
		ctx := t.Context()
		m.FlushAll()
		count++
		name := strconv.Itoa(count) // unique, because revoked locks are released in the background
		key := lk.opts.prefix + name
		require.NoError(t, m.Set(key, value))
		m.SetTTL(key, time.Minute)
		v := protocol.ParseValue(value)
		info, err := lk.Inspect(ctx, name)
		require.NoError(t, err)
		if strings.HasPrefix(protocol.WithoutMarker(value), protocol.SharedMarker) {
			require.True(t, info.Held)
			require.Empty(t, info.Token)
			return // the scripts report a summary in place of the value
		}
		heldBy := []string{v.Metadata}
		if v.Marker == protocol.KeptMarker || v.Marker == protocol.RollMarker {
			heldBy = nil
		}
		require.Equal(t, Info{Name: name, Held: true, Holders: len(heldBy), HeldBy: heldBy, Token: v.Token, Metadata: v.Metadata, TTL: time.Minute, Kept: v.Marker == protocol.KeptMarker, Revoked: v.Marker == protocol.RevokedMarker}, info)

		if v.Marker != protocol.RollMarker { // a finished re-registration would grant the lock
			_, err = lk.TryAcquire(ctx, name, time.Hour)
			require.ErrorIs(t, err, ErrNotAcquired)
		}
		lock, err := lk.Resume(ctx, name, token, time.Hour)
		require.Equal(t, protocol.IsToken(token) && v.Token == token, err == nil, "%v", err)
		if err != nil {
			if v.Marker != protocol.RevokedMarker || v.LastToken() != token {
				got, _ := m.Get(key)
				require.Equal(t, value, got)
				require.Equal(t, time.Minute, m.TTL(key))
			}
			return
		}
		require.Equal(t, v.Metadata, lock.Metadata())
		require.Equal(t, time.Hour, m.TTL(key))
		require.NoError(t, lock.Release(ctx))
		require.False(t, m.Exists(key))
	})
}

// FuzzTickets releases a lock whose waiter is queued behind an arbitrary
// ticket. Any resulting lock must have an expiry and a fence. Without the extra
// ticket, the waiter must get the lock and be notified.
func FuzzTickets(f *testing.F) {
	for _, extra := range []string{"", "x", "tok 1 5 1 gone", "tok 60000 5 1 in", "tok 60000 5 1 in m", "tok 0 5 1 in", "tok 99999999999999999999 5 1 in", "tok 60000 99 99 in", "tok 60000 5 1 -", "tok -1 5 1 in", "tok 60000 5 1 in\n"} {
		f.Add("lock:", "a", "pod 7", int64(60_000), extra)
	}
	f.Add("", "{x}:y", " \n", int64(1), "")
	f.Add("%d*", "\xff", "m m", int64(protocol.MaxLease/time.Millisecond), "")
	m, client := fuzzRedis(f)
	inbox, payloads := m.NewSubscriber(), make(chan string, 100)
	f.Cleanup(inbox.Close)
	go func() {
		for message := range inbox.Messages() {
			payloads <- message.Message
		}
	}()
	f.Fuzz(func(t *testing.T, prefix, name, metadata string, ttl int64, extra string) {
		ctx := t.Context()
		lk := New(client, WithPrefix(prefix))
		keys, err := lk.keysFor(name)
		if err != nil || ttl < 1 || ttl > int64(protocol.MaxLease/time.Millisecond) || len(metadata) > MaxMetadata {
			return
		}
		m.FlushAll()
		lock, err := lk.TryAcquire(ctx, name, time.Minute)
		require.NoError(t, err)
		waiter := &protocol.Spec{TTL: time.Duration(ttl) * time.Millisecond, Metadata: metadata}
		fakeredis.SkipIfExpiryOverflows(t, waiter.TTL)
		text := waiter.TicketFor("in").Text(prefix, &keys, protocol.NewToken("waiter"))
		inbox.Subscribe(prefix + "inbox:in")
		defer inbox.Unsubscribe(prefix + "inbox:in")
		for len(payloads) > 0 { // discard messages from earlier inputs
			<-payloads
		}
		require.NoError(t, client.ZAdd(ctx, keys.All()[2].(string), redis.Z{Score: 2, Member: text}).Err())
		if extra != "" {
			require.NoError(t, client.ZAdd(ctx, keys.All()[2].(string), redis.Z{Score: 1, Member: extra}).Err())
		}
		info, err := lk.Inspect(ctx, name)
		require.NoError(t, err)
		require.Equal(t, metadata, info.Queue[len(info.Queue)-1])

		require.NoError(t, lock.Release(ctx))
		if m.Exists(keys.Lock) {
			require.Positive(t, m.TTL(keys.Lock), "the lock has no expiry")
			require.Positive(t, m.TTL(keys.All()[1].(string)), "the lock has no fence")
		}
		if extra != "" {
			return
		}
		info, err = lk.Inspect(ctx, name)
		require.NoError(t, err)
		require.Equal(t, "waiter", info.Token)
		require.Equal(t, metadata, info.Metadata)
		require.LessOrEqual(t, info.TTL, waiter.TTL)
		require.Empty(t, info.Queue)
		notified := false
		for !notified { // skip late messages from earlier inputs
			select {
			case payload := <-payloads:
				token, g, ok := waitq.ParseGrant(payload)
				notified = ok && token == "waiter" && g.Fence == info.Fence
			case <-time.After(time.Minute):
				t.Fatal("the waiter was not notified")
			}
		}
	})
}

// fuzzRedis returns a server and a client for all inputs to share.
func fuzzRedis(f *testing.F) (*miniredis.Miniredis, *redis.Client) {
	m := miniredis.NewMiniRedis()
	f.Cleanup(m.Close)
	client := redis.NewClient(fakeredis.ClientOptions(func(context.Context, string, string) (net.Conn, error) { return m.Dial() }))
	f.Cleanup(func() { client.Close() })
	return m, client
}

// FuzzHolder checks that any reply yields a short, one-line description of the
// holder, and that a name is reported as held exactly if its key exists.
func FuzzHolder(f *testing.F) {
	for _, reply := range []string{"", "7 3", "0 5 7 1 3 kept: a\nb", "0 -1 7 0 0 ", "0 -3 7 0 0 ", "-2 0 0 0 0 0 ", "5 7 7 0 0 3 a b"} {
		f.Add(reply)
	}
	f.Fuzz(func(t *testing.T, reply string) {
		a, _ := protocol.ParseAcquire(reply)
		text := newHolder("a", a.Left, a.Fence, a.Value).describe()
		require.Less(t, len(text), 5*maxText)
		require.NotContains(t, text, "\n")
		i, _ := protocol.ParseInspect(reply)
		require.Equal(t, !i.Free(), newInfo(i, "a").Held)
	})
}
