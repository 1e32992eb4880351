package redlock

import (
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/backend"
	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/transport"
)

func TestNodeTimeout(t *testing.T) {
	for ttl, want := range map[time.Duration]time.Duration{
		10 * time.Millisecond: 5 * time.Millisecond, 200 * time.Millisecond: 20 * time.Millisecond,
		time.Second: 100 * time.Millisecond, math.MaxInt64: 500 * time.Millisecond, 0: 500 * time.Millisecond,
	} {
		require.Equal(t, want, (&Quorum{}).nodeTimeout(ttl))
		require.Equal(t, time.Second, (&Quorum{timeout: time.Second}).nodeTimeout(ttl))
	}
}

// emptyRound returns a round of a quorum of n nodes.
func emptyRound(n int) *round { return &round{quorum: &Quorum{nodes: make([]*node, n)}} }

func TestElectionRefusal(t *testing.T) {
	const s, never = time.Second, -time.Millisecond
	taken := func(value string, left ...time.Duration) (rs []protocol.Vote) {
		for _, d := range left {
			rs = append(rs, protocol.Vote{AcquireReply: protocol.AcquireReply{Left: d, Value: value}})
		}
		return rs
	}
	for name, c := range map[string]struct {
		free     int
		refusals []protocol.Vote
		left     time.Duration
		value    string
	}{
		"two are free, one is missing":    {2, taken("a", 3*s, s, 2*s), s, "a"},
		"one is free, two are missing":    {1, taken("a", never, 4*s, s, 2*s), 2 * s, "a"},
		"leases without expiry sort last": {1, taken("a", never, s, never, never), never, "a"},
		"three are missing":               {0, taken("a", 5*s, 4*s, s, 2*s, never), 4 * s, "a"},
		"some have not answered":          {0, taken("a", 2*s, s), 2 * s, ""},
		"holders differ":                  {1, append(taken("a", s, s), taken("b", s, s)...), s, ""},
		"no metadata":                     {2, taken("", s, s, s), s, ""},
		"majority has the same metadata":  {1, append(taken("a", s, s, s), taken("b", s)...), s, "a"},
	} {
		t.Run(name, func(t *testing.T) {
			e := &election{ballot: &ballot{round: emptyRound(5)}, refusals: c.refusals}
			e.yes = c.free
			r := e.refusal()
			require.Equal(t, c.left, r.Left)
			require.Equal(t, c.value, r.Value)
			require.Equal(t, c.value != "", r.HolderKnown)
		})
	}
}

func TestElectionRecord(t *testing.T) {
	e := &election{ballot: &ballot{round: emptyRound(3)}}
	for _, reply := range []string{"@3 0 0 - 0 1000 30 0 7 a", "@0 0 0 - 0 -3 50 0 0 ", "@4 0 0 turn 0 1000 40 0 0 roll:"} {
		yes, err := e.record(nil, reply)
		require.NoError(t, err)
		require.False(t, yes, reply)
	}
	_, err := e.record(nil, "garbage")
	require.Error(t, err)
	require.EqualValues(t, 50, e.refusal().Server)
	require.True(t, e.refusal().Revoked)
	require.EqualValues(t, 4, e.lastPlace())
}

func TestElectionWaitKnown(t *testing.T) {
	const held = "@2 1 0 0123abcd 0 60000 30 0 7 a"
	for name, c := range map[string]struct {
		second string
		known  bool
	}{
		"same lease":                     {held, true},
		"shorter lease":                  {"@2 1 0 4567abcd 0 1000 30 0 7 b", false},
		"reserved for an earlier waiter": {"@2 1 0 turn 0 500 30 0 0 roll:", true},
		// No push announces the end of a pause, so the first waiter needs its timer.
		"paused, and nobody is ahead": {"@2 0 0 turn 0 40 30 0 0 roll:", false},
	} {
		e := &election{ballot: &ballot{round: emptyRound(3)}}
		for _, reply := range []string{held, c.second} {
			_, err := e.record(nil, reply)
			require.NoError(t, err)
		}
		e.no, e.pending = 2, 1
		require.Equal(t, c.known, e.waitKnown(), name)
	}
}

func TestTurnGrace(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct{ timeout, roundTrip, total, stored time.Duration }{
		{0, ms, 500 * ms, 100 * ms},
		{0, 400 * ms, 800 * ms, 100 * ms},
		{10 * ms, 400 * ms, 100 * ms, 100 * ms},
		{300 * ms, 400 * ms, 600 * ms, 600 * ms},
	} {
		q := &Quorum{timeout: c.timeout}
		q.roundTrip.Store(int64(c.roundTrip))
		require.Equal(t, protocol.Grace{Total: c.total, Stored: c.stored}, q.turnGrace(), "%+v", c)
	}
}

func TestSurvey(t *testing.T) {
	holder := func(value string, left, granted int64) protocol.InspectReply {
		return protocol.InspectReply{Value: value, Left: left, Granted: granted, Fence: granted}
	}
	for name, c := range map[string]struct {
		replies []protocol.InspectReply
		decided bool
		want    *protocol.InspectReply
	}{
		"one has not answered, two agree": {
			[]protocol.InspectReply{holder("a x", 10, 5), holder("a x", 20, 7)}, true, &protocol.InspectReply{Value: "a x", Left: 10, Granted: 7},
		},
		"the majority that lasts longest": {
			[]protocol.InspectReply{holder("a", 10, 5), holder("a", 30, 5), holder("a", 20, 5)}, true, &protocol.InspectReply{Value: "a", Left: 20, Granted: 5},
		},
		"no expiry": {
			[]protocol.InspectReply{holder("a", 10, 5), holder("a", -1, 5), holder("a", -1, 5)}, true, &protocol.InspectReply{Value: "a", Left: -1, Granted: 5},
		},
		"last has no expiry": {
			[]protocol.InspectReply{holder("a", 10, 5), holder("a", 20, 5), holder("a", -1, 5)}, true, &protocol.InspectReply{Value: "a", Left: 20, Granted: 5},
		},
		"first has no expiry": {
			[]protocol.InspectReply{holder("a", -1, 5), holder("a", 10, 5), holder("a", 20, 5)}, true, &protocol.InspectReply{Value: "a", Left: 20, Granted: 5},
		},
		"one is not enough":              {[]protocol.InspectReply{holder("a", 10, 5)}, false, nil},
		"the third one decides":          {[]protocol.InspectReply{holder("a", 10, 5), holder("b", 10, 6)}, false, nil},
		"all differ":                     {[]protocol.InspectReply{holder("a", 10, 5), holder("b", 10, 6), {Left: protocol.LeftFree}}, true, nil},
		"two are free":                   {[]protocol.InspectReply{{Left: protocol.LeftFree}, {Left: protocol.LeftFree}}, true, nil},
		"a value without a token":        {[]protocol.InspectReply{holder("", -1, 5), holder("", -1, 5)}, true, &protocol.InspectReply{Left: -1, Granted: 5}},
		"the same token, other metadata": {[]protocol.InspectReply{holder("a x", 10, 5), holder("a y", 10, 5)}, true, &protocol.InspectReply{Value: "a", Left: 10, Granted: 5}},
	} {
		t.Run(name, func(t *testing.T) {
			s := &survey{round: emptyRound(3), identity: protocol.Identity, held: make(map[string][]protocol.InspectReply)}
			for _, r := range c.replies {
				s.record(r)
				s.yes++
			}
			require.Equal(t, c.decided, s.conclusive())
			got, found := s.holder()
			if require.Equal(t, c.want != nil, found); !found {
				return
			}
			require.True(t, strings.HasPrefix(got.Value, c.want.Value))
			require.Equal(t, c.want.Left, got.Left)
			require.Equal(t, c.want.Granted, got.Granted)
		})
	}
}

// A node may already have given its vote to the next attempt.
func TestHandBackSkipsSupersededBallot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		nodes := []*fakeredis.Redis{fakeredis.New(t), fakeredis.New(t), fakeredis.New(t)}
		var servers []Server
		for _, r := range nodes {
			servers = append(servers, Server{Client: r.Client, Conn: transport.NewConn(transport.NewEngine(r.Client, transport.Config{}))})
		}
		q, err := New(servers, &protocol.Config{Scripts: fakeredis.Scripts}, 0, cleanup.Hooks{}, nil)
		require.NoError(t, err)
		keys, err := protocol.Naming{}.KeysFor("a")
		require.NoError(t, err)
		c := q.Claim(protocol.Spec{Keys: keys, Token: protocol.NewToken("token"), TTL: time.Minute}).(*claim)
		reply, err := c.Acquire(t.Context(), backend.AcquireAttempt{})
		require.NoError(t, err)
		require.True(t, reply.Acquired)
		handBack := func(attempt int, nodes ...int) bool {
			op := c.begin(t.Context(), time.Minute, time.Time{})
			defer op.end()
			b := &ballot{round: &round{quorum: q}, number: attempt, fences: make(map[*node]int64)}
			for _, i := range nodes {
				b.grant(q.nodes[i], 1)
			}
			return op.handBack(b) != nil
		}
		require.False(t, handBack(0, 0), "an earlier attempt")
		require.False(t, handBack(1), "no node")
		require.True(t, handBack(1, 0))
		released, err := c.Release(t.Context(), backend.ReleaseAttempt{TTL: time.Minute})
		require.NoError(t, err)
		require.True(t, released.Found)
		require.False(t, handBack(1, 0), "the release has freed them")
		synctest.Wait()
		require.Equal(t, 1, nodes[0].Requests("handback"))
	})
}
