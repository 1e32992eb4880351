package protocol

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/transport"
)

func TestParseInspect(t *testing.T) {
	checkParser(t, ParseInspect, map[string]InspectReply{
		"-2 0 0 0 0 0 ":                    {Left: -2},
		"5 7 7 0 0 3 a b":                  {Left: 5, Fence: 7, Granted: 7, Value: "a b"},
		"-1 7 7 3 0 1 x 0  3 0 1 0  2 \n ": {Left: -1, Fence: 7, Granted: 7, Waiters: 3, Value: "x", Queue: []string{"", "0 1", "", "\n "}},
		"5 8 7 1 2 1 x 4 a 8  8 b 7  c d 1 w": {
			Left: 5, Fence: 8, Granted: 7, Waiters: 1, Value: "x", Sharers: []Sharer{{"a", 8, ""}, {"b", 7, " c d"}}, Queue: []string{"w"},
		},
	}, "", "1", "1 2 2 3 0", "1 2 2 3 0 4", "1 2 2 3 0 4 abc", "1 2 2 3 0 -1 a", "a 2 2 3 0 1 x", "1 2 2 3 0 1 xy", "1 2 2 3 0 x",
		"1 2 2 3 1 1 x", "1 2 2 3 -1 1 x", "1 2 2 3 1 1 x 1 a", "1 2 2 3 1 1 x 3 a b")
}

func TestWithSharersKeepsLimits(t *testing.T) {
	revoked := InspectReply{Value: "revoked:shared:1:500 gone"}
	for metadata, listed := range map[string]int{"m": 100, strings.Repeat("m", 20<<10): 3} {
		r := revoked.WithSharers(slices.Repeat([]Sharer{{Metadata: metadata}}, 150))
		require.Equal(t, "revoked:shared:150:500 "+metadata, r.Value)
		require.Len(t, r.Sharers, listed)
		require.False(t, r.ListsAllSharers())
	}
}

func TestParseValue(t *testing.T) {
	for value, want := range map[string]Value{
		"":                     {},
		"tok":                  {Token: "tok"},
		"tok some one":         {Token: "tok", Metadata: "some one"},
		"tok kept:x":           {Token: "tok", Metadata: "kept:x"},
		"host:42":              {Token: "host:42"}, // written by another library
		"kept":                 {Token: "kept"},
		"Kept:tok":             {Token: "Kept:tok"},
		"kept:tok":             {Marker: KeptMarker, data: "tok"},
		"kept:tok some one":    {Marker: KeptMarker, data: "tok", Metadata: "some one"},
		"roll:1790:12":         {Marker: RollMarker, data: "1790:12"},
		"revoked:tok some one": {Marker: RevokedMarker, data: "tok", Metadata: "some one"},
	} {
		require.Equal(t, want, ParseValue(value), "%q", value)
		require.Equal(t, want == Value{Token: value} && value != "", IsToken(value), "%q", value)
	}
}

// checkParser checks that parse accepts the valid replies and rejects the others.
func checkParser[R any](t *testing.T, parse func(string) (R, error), valid map[string]R, invalid ...string) {
	t.Helper()
	for reply, want := range valid {
		got, err := parse(reply)
		require.NoError(t, err, "%q", reply)
		require.Equal(t, want, got, "%q", reply)
	}
	for _, reply := range invalid {
		got, err := parse(reply)
		require.Error(t, err, "%q", reply)
		require.Zero(t, got, "%q", reply)
	}
}

func TestParseAcquire(t *testing.T) {
	checkParser(t, ParseAcquire, map[string]AcquireReply{
		"7":              {Acquired: true, Fence: 7, Server: 7},
		"7 5":            {Acquired: true, Fence: 7, Server: 5},
		"7 5 2":          {Acquired: true, Fence: 7, Server: 5, Holders: 2},
		"0 9 5 1 7  pod": {Left: 9 * time.Millisecond, Server: 5, Queued: true, HolderKnown: true, Fence: 7, Value: " pod"},
		"0 -1 5 0 0":     {Left: -time.Millisecond, Server: 5, HolderKnown: true},
		"0 -3 5 0 0 ":    {Server: 5, Revoked: true},
	}, "", "0", "-7 5", "7 x", "7 5 2 1", "0 9 5 1")
}

func TestParseExtend(t *testing.T) {
	checkParser(t, ParseExtend, map[string]ExtendReply{
		transport.ReplyDone: {Held: true},
		"1 7":               {Held: true, Fence: 7},
		"2 7 pod 3":         {Held: true, Shared: true, Fence: 7, Metadata: "pod 3"},
		"0":                 {},
		"0 1 7":             {Free: true, Record: "7"},
		"0 2":               {Revoked: true},
		"+ 99 1":            {Held: true, Longer: true, Server: 99},
		"+ 99 2 7 + 1":      {Held: true, Longer: true, Server: 99, Shared: true, Fence: 7, Metadata: "+ 1"},
	}, "", "2", "1 x", "3 7", "+", "+ 0", "+ 0 2", "+ + 1 7", "+ 1", "+ x 1", "+ 99 0")
}

func TestParseRelease(t *testing.T) {
	checkParser(t, ParseRelease, map[string]ReleaseReply{
		"0":              {},
		"0 5 7 0 6":      {Server: 5, LastFence: 7, SharedSince: 6},
		"0 5 7 1 0":      {Server: 5, LastFence: 7, Exclusive: true},
		"0 5 0 0 0":      {Server: 5},
		"1":              {Found: true},
		"2":              {Revoked: true},
		"3":              {Found: true, Repeated: true},
		"1 1 7 5 2":      {Found: true, Next: NextGranted, Fence: 7, Server: 5, Holders: 2},
		"1 2 9 5 7  pod": {Found: true, Next: NextQueued, Left: 9 * time.Millisecond, Server: 5, Fence: 7, Value: " pod"},
		"2 3 9 5 7 ":     {Revoked: true, Next: NextPassed, Left: 9 * time.Millisecond, Server: 5, Fence: 7},
	}, "", "0 5", "0 5 7 1", "0 5 7 0 x", "1 ", "1 1 0", "1 2 9 5", "4 1 7 5")
}

func TestParseDone(t *testing.T) {
	checkParser(t, ParseDone, map[string]bool{"0": false, "1": true}, "", "2")
}

func TestSharedSummary(t *testing.T) {
	for value, want := range map[string]int{
		"shared:1:9": 1, "shared:3:9 pod": 3, "revoked:shared:3:9": 3,
		"tok": 0, "shared:3": 0, "shared:0:9": 0, "shared:x:9": 0, "shared:3:x": 0, "shared:99999999999999999999:9": 0,
	} {
		holders, longest := ParseValue(value).Shared()
		require.Equal(t, want, holders, value)
		require.Equal(t, time.Duration(min(want, 1))*9*time.Millisecond, longest, value)
	}
}

func TestHolderOfValue(t *testing.T) {
	for value, want := range map[string]struct{ lastToken, identity, target string }{
		"tok pod":         {"tok", "tok", "tok pod"},
		"kept:tok pod":    {"tok", "kept:tok", "tok pod"},
		"revoked:tok pod": {"tok", "revoked:tok", "tok pod"},
		"roll:5:2":        {"", "roll:5:2", "roll:5:2"},
		"shared:3:9 pod":  {"", "shared:", "shared:7"},
	} {
		r := InspectReply{Granted: 7, Value: value}
		require.Equal(t, want.lastToken, ParseValue(value).LastToken(), value)
		require.Equal(t, want.identity, Identity(value), value)
		require.Equal(t, want.target, r.Target(), value)
		require.Equal(t, value == "tok pod", r.HeldBy("tok"), value)
		require.Equal(t, value == "revoked:tok pod", r.RevokedFrom("tok"), value)
		require.False(t, r.RevokedFrom("other"), value)
	}
}

func TestRemovable(t *testing.T) {
	require.True(t, InspectReply{Left: 9, Value: "tok"}.Removable())
	require.True(t, InspectReply{Left: -1, Value: "roll:5:2"}.Removable())
	require.False(t, InspectReply{Left: 9, Value: "roll:5:2"}.Removable())
	require.False(t, InspectReply{Left: -2}.Removable())
}

func TestLeftBy(t *testing.T) {
	for _, c := range []struct {
		script, reply string
		err           error
		want          bool
	}{
		{"acquire", "7 5", nil, true},
		{"acquire", "0 9 5 1 7 ", nil, true},
		{"acquire", "0 9 5 0 7 ", nil, false},
		{"acquire", "0 -3 5 0 0 ", nil, true},
		{"acquire", "garbled", nil, true},
		{"acquire", "", failure.ErrNotReplicated, true},
		{"acquire", "", errors.New("OOM"), false},
		{"release", "1 1 7 5", nil, true},
		{"release", "0", nil, false},
		{"release", "0 5 7 1 0", nil, false},
	} {
		request := transport.Request{Script: &transport.Script{Name: c.script}}
		left, _ := LeftBy(&transport.Call{Request: request, Reply: c.reply, Err: c.err})
		require.Equal(t, c.want, left, "%+v", c)
	}
}

func TestMillisecondsRoundsUpWithoutOverflow(t *testing.T) {
	for d, want := range map[time.Duration]int64{
		time.Millisecond:             1,
		time.Millisecond + 1:         2,
		10500 * time.Microsecond:     11,
		24 * time.Hour:               86_400_000,
		MaxLease:                     MaxLease.Milliseconds(),
		math.MaxInt64:                MaxLease.Milliseconds(),
		2*time.Millisecond - 1:       2,
		time.Second - 1:              1000,
		time.Hour + time.Microsecond: 3_600_001,
	} {
		require.Equal(t, want, milliseconds(d), d)
	}
}

// Only a release or a renewal may reply with an integer.
func TestIntegerReply(t *testing.T) {
	_, err := ParseAcquire(transport.ReplyDone)
	require.Error(t, err)
	released, err := ParseRelease(transport.ReplyDone)
	require.NoError(t, err)
	require.True(t, released.Found)
}

// FuzzReplies checks that only well-formed replies count as success, and that
// parsing never lengthens a lease.
func FuzzReplies(f *testing.F) {
	for _, reply := range []string{"", "0", "1", "1 0", "done", "7 3", "0 1 ", "1 1 5", "1 2 5 9", "9 0", "5 7", "0 -1 5 1", "-2 0 0 ", "9223372036854775808 1", "t 0 0", "0 5 7 1 3 kept: a\nb", "0 -1 7 0 0 ", "1 2 5 7 3  pod 7", "0 -3 7 0 0 ", "1 1 5 7", "2 3 9223372036854775807 7 3 x", "60000 7 7 2 0 5 tok m 0  1 a", "5 8 7 0 1 1 x 5 a 8 m", "1 1 0 0", "1 1 0 0 5"} {
		f.Add(reply)
	}
	f.Fuzz(func(t *testing.T, reply string) {
		first, _, _ := strings.Cut(reply, " ")
		n, _ := strconv.ParseInt(first, 10, 64)
		a, err := ParseAcquire(reply)
		require.True(t, !a.Acquired || err == nil && a.Fence > 0 && a.Fence == n)
		requireLeft(t, strings.TrimPrefix(reply, "0 "), a.Left)
		e, err := ParseExtend(reply)
		require.Equal(t, e.Held && first == "+", e.Longer)
		if e.Longer { // the rest must be a reply of its own
			at, done, _ := strings.Cut(reply[2:], " ")
			rest, err := ParseExtend(done)
			rest.Longer = true
			rest.Server, _ = strconv.ParseInt(at, 10, 64)
			require.NoError(t, err)
			require.Equal(t, rest, e)
		} else {
			require.True(t, !e.Held || err == nil && (n == 1 || n == 2 && e.Shared || reply == transport.ReplyDone))
		}
		r, err := ParseRelease(reply)
		require.True(t, !r.Found || err == nil && (n == 1 || n == 3 || reply == transport.ReplyDone))
		require.True(t, err == nil || r == ReleaseReply{})
		require.True(t, r.Next != NextGranted || r.Fence > 0, "a lock without a fence")
		if words := strings.SplitN(reply, " ", 3); len(words) == 3 {
			requireLeft(t, words[2], r.Left)
		}
		i, _ := ParseInspect(reply)
		requireLeft(t, reply, i.TTL())
		require.LessOrEqual(t, len(i.Value)+len(strings.Join(i.Queue, "")), len(reply))
		for _, s := range i.Sharers {
			require.Contains(t, reply, s.Metadata)
		}
		_, _ = ParseDone(reply)
		require.Less(t, len(transport.Unexpected(reply).Error()), 300)
	})
}

// requireLeft checks that left exceeds neither MaxLease nor the lease at the
// start of text.
func requireLeft(t *testing.T, text string, left time.Duration) {
	t.Helper()
	word, _, _ := strings.Cut(text, " ")
	ms, _ := strconv.ParseInt(word, 10, 64)
	require.LessOrEqual(t, left, MaxLease)
	require.LessOrEqual(t, left.Milliseconds(), max(ms, 0))
}
