package waitq

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/test/clocktest"
)

func TestGrantAnchor(t *testing.T) {
	sent := time.Now()
	const registered = int64(1_800_000_000_000_000)
	for name, c := range map[string]struct {
		r       registration
		granted int64
		arrived time.Duration // after sent
		want    time.Duration
	}{
		"granted while waiting":                 {registration{sent, registered}, registered + 3_000_000, 3100 * time.Millisecond, 2997 * time.Millisecond},
		"never later than the arrival":          {registration{sent, registered}, registered + 3_000_000, 2 * time.Second, 2 * time.Second},
		"delayed in transit":                    {registration{sent, registered}, registered + 1_000_000, time.Minute, 999 * time.Millisecond},
		"registration has no reply yet":         {registration{sent, 0}, registered + 3_000_000, 3100 * time.Millisecond, 0},
		"the server's clock was set back since": {registration{sent, registered}, registered - 1, time.Second, 0},
	} {
		got := anchorOf(Grant{Server: c.granted}, c.r, sent.Add(c.arrived))
		require.InDelta(t, c.want, got.Sub(sent), float64(time.Microsecond), name)
	}
}

// The monotonic clock stops during a suspend, so the wall clock must determine
// the age of a grant that sat in the socket.
func TestGrantAnchorAfterSuspend(t *testing.T) {
	const registered = int64(1_800_000_000_000_000)
	arrived := time.Now()
	// Simulate the suspend with a time that has no monotonic reading.
	sent := arrived.Round(0).Add(-time.Minute)
	anchor := anchorOf(Grant{Server: registered + 10_000_000}, registration{sent, registered}, arrived)
	require.LessOrEqual(t, lease.From(anchor, 30*time.Second).Remaining(arrived), time.Duration(0))
}

// Setting the wall clock back could hide that a push sat in the socket during a
// suspend.
func TestPushIsUntrustedAfterClockJump(t *testing.T) {
	machine := new(clocktest.Clock)
	clocks := &lease.Clocks{Now: machine.Now}
	clocks.Begin()
	defer clocks.End()
	q := newQueue()
	w := &Waiter{Token: "first", TTL: time.Minute, Clocks: clocks}
	q.join(w, q.now)
	trusts := func(source Source) bool { return w.Trusts(Grant{Source: source, Anchor: q.now}, q.now) }
	require.True(t, trusts(FromPush))
	machine.Suspend(time.Hour)
	require.Eventually(t, func() bool { return !trusts(FromPush) }, 10*time.Second, 10*time.Millisecond)
	require.True(t, trusts(FromHandoff), "a handoff has a local timestamp")
	later := &Waiter{Token: "second", TTL: time.Minute, Clocks: clocks}
	q.join(later, q.now)
	require.True(t, later.Trusts(Grant{Source: FromPush, Anchor: q.now}, q.now))
}

func TestPlausibleGrants(t *testing.T) {
	sent := time.Now()
	arrived := sent.Add(2 * time.Second)
	const registered = int64(1_800_000_000_000_000)
	r := registration{sent, registered}
	for name, c := range map[string]struct {
		g    Grant
		r    registration
		want bool
	}{
		"in order":                {Grant{Fence: registered + 1_000_000, Server: registered + 1_000_000}, r, true},
		"fence above the clock":   {Grant{Fence: registered + 9_000_000, Server: registered + 1_000_000}, r, true},
		"fence below the clock":   {Grant{Fence: 7, Server: registered + 1_000_000}, r, false},
		"before the registration": {Grant{Fence: registered, Server: registered}, r, false},
		"in the future":           {Grant{Fence: registered + 9_000_000, Server: registered + 9_000_000}, r, false},
		"nothing to compare with": {Grant{Fence: registered, Server: registered}, registration{sent, 0}, true},
	} {
		require.Equal(t, c.want, plausible(c.g, c.r, arrived), name)
	}
}

func TestParseGrant(t *testing.T) {
	for _, payload := range []string{"", "x", "a b", "a b c", "a 1 c", "a 1", "a -1 2", "a 1 2 x", "a 1 2 0", "a 1 2 3 4", "a 99999999999999999999 2"} {
		_, _, ok := ParseGrant(payload)
		require.False(t, ok, payload)
	}
	token, g, ok := ParseGrant("t 12 34")
	require.True(t, ok)
	require.Equal(t, "t", token)
	require.Equal(t, Grant{Fence: 12, Server: 34}, g)
	_, g, ok = ParseGrant("t 12 34 5")
	require.True(t, ok)
	require.Equal(t, Grant{Fence: 12, Server: 34, Holders: 5}, g)
}
