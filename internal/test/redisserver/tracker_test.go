package redisserver

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// A script feeds server frames to a tracker.
type script struct {
	tracker tracker
	t       *testing.T
}

func newScript(t *testing.T, commands ...string) *script {
	s := &script{t: t}
	for _, command := range commands {
		s.tracker.push(newCall(strings.Fields(command), plan{}))
	}
	return s
}

// expect checks that raw is the reply to command, or to nothing if command is
// empty.
func (s *script) expect(raw, command string) {
	s.t.Helper()
	f, err := newRESPReader(strings.NewReader(raw)).frame()
	require.NoError(s.t, err)
	got := ""
	if call := s.tracker.resolve(f); call != nil {
		got = call.command
	}
	require.Equal(s.t, command, got, "%q", raw)
}

// pubsubFrame encodes words and a count as a RESP2 array or a RESP3 push.
func pubsubFrame(kind byte, words ...string) string {
	raw := encode(append(words, "0")...)
	raw[0] = kind
	return string(raw)
}

func TestTrackerSkipsPushes(t *testing.T) {
	t.Parallel()
	s := newScript(t, "GET a", "eval x", "ping")
	s.expect(pubsubFrame('>', "message", "c"), "")
	s.expect("$-1\r\n", "get")
	s.expect(pubsubFrame('>', "invalidate"), "")
	s.expect(pubsubFrame('*', "message", "c"), "eval") // not subscribed, so this is a script result
	s.expect("-ERR\r\n", "ping")
	s.expect("+line of a MONITOR\r\n", "")
}

func TestTrackerMultiChannelSubscribe(t *testing.T) {
	t.Parallel()
	for _, kind := range []byte("*>") {
		s := newScript(t, "subscribe a b a", "PSUBSCRIBE p*", "ping")
		s.expect(pubsubFrame(kind, "subscribe", "a"), "subscribe")
		s.expect(pubsubFrame(kind, "message", "a"), "")
		s.expect(pubsubFrame(kind, "subscribe", "b"), "")
		s.expect(pubsubFrame(kind, "subscribe", "a"), "")
		s.expect(pubsubFrame(kind, "psubscribe", "p*"), "psubscribe")
		s.expect(pubsubFrame(kind, "pmessage", "p*"), "")
		s.expect("*2\r\n$4\r\npong\r\n$0\r\n\r\n", "ping")
	}
}

func TestTrackerUnsubscribeAll(t *testing.T) {
	t.Parallel()
	for _, kind := range []byte("*>") {
		s := newScript(t, "subscribe a b", "psubscribe p", "unsubscribe", "unsubscribe", "punsubscribe", "ping")
		s.expect(pubsubFrame(kind, "subscribe", "a"), "subscribe")
		s.expect(pubsubFrame(kind, "subscribe", "b"), "")
		s.expect(pubsubFrame(kind, "psubscribe", "p"), "psubscribe")
		s.expect(pubsubFrame(kind, "unsubscribe", "b"), "unsubscribe")
		s.expect(pubsubFrame(kind, "unsubscribe", "a"), "")
		s.expect(pubsubFrame(kind, "unsubscribe", ""), "unsubscribe")
		s.expect(pubsubFrame(kind, "punsubscribe", "p"), "punsubscribe")
		s.expect("+PONG\r\n", "ping")
	}
}

func TestRefusedSubscriptionIsAnOrdinaryReply(t *testing.T) {
	t.Parallel()
	s := newScript(t, "subscribe a b", "ping")
	s.expect("-NOPERM no channels\r\n", "subscribe")
	s.expect("+PONG\r\n", "ping")
}

func TestTrackerUnsolicitedUnsubscribe(t *testing.T) {
	t.Parallel()
	s := newScript(t, "ssubscribe a b")
	s.expect(pubsubFrame('>', "ssubscribe", "a"), "ssubscribe")
	s.expect(pubsubFrame('>', "ssubscribe", "b"), "")
	s.expect(pubsubFrame('>', "sunsubscribe", "b"), "")
	require.Equal(t, map[string]bool{"s:a": true}, s.tracker.channels)
}

func TestResetEndsSubscriptions(t *testing.T) {
	t.Parallel()
	s := newScript(t, "subscribe a", "reset", "eval x")
	s.expect(pubsubFrame('*', "subscribe", "a"), "subscribe")
	s.expect("+RESET\r\n", "reset")
	s.expect(pubsubFrame('*', "message", "a"), "eval")
}

func TestLocalRepliesKeepOrder(t *testing.T) {
	t.Parallel()
	s := newScript(t, "get a")
	s.tracker.push(newCall([]string{"set"}, plan{local: true}))
	s.tracker.push(newCall([]string{"ping"}, plan{}))
	require.Nil(t, s.tracker.local())
	s.expect("$-1\r\n", "get")
	require.Equal(t, "set", s.tracker.local().command)
	require.Nil(t, s.tracker.local())
	s.expect("+PONG\r\n", "ping")
	require.Nil(t, s.tracker.local())
}
