package waitq

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// newTable returns a table without inboxes.
func newTable() *Table {
	table := &Table{Poll: time.Second}
	table.Inboxes.NodeFor = func(string) (string, transport.Subscriber) { return "", nil }
	return table
}

func TestEmptyQueueStopsTimer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		table.Held("a", "holder")
		w := &Waiter{Key: "a", Token: "waiter", TTL: time.Minute}
		table.Join(w)
		timer := table.byKey["a"].timer
		require.NotNil(t, timer)
		require.Nil(t, table.Leave(w, Exit{Own: true}))
		table.Lost("a", "holder")
		queues, expecting := table.Len()
		require.Zero(t, queues)
		require.Zero(t, expecting)
		require.False(t, timer.Stop(), "it was stopped")
	})
}

func TestLostIgnoresOtherTokens(t *testing.T) {
	table := newTable()
	table.Lost("a", "one")
	table.Held("a", "one")
	table.Lost("a", "two")
	queues, _ := table.Len()
	require.Equal(t, 1, queues)
	table.Lost("a", "one")
	queues, _ = table.Len()
	require.Zero(t, queues)
}

func TestHeadRetriesWhenLocalLockIsLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table := newTable()
		table.Held("a", "holder")
		w := &Waiter{Key: "a", Token: "waiter", TTL: time.Minute}
		table.Join(w)
		_, due := table.Next(w)
		require.False(t, due)
		table.Lost("a", "holder")
		_, due = table.Next(w)
		require.True(t, due)
		require.Nil(t, table.Leave(w, Exit{Own: true}))
	})
}

// startHandoff returns a waiter whose handoff has just begun.
func startHandoff(t *testing.T, table *Table) *Waiter {
	t.Helper()
	table.Held("a", "holder")
	w := &Waiter{Key: "a", Token: "waiter", TTL: time.Minute}
	table.Join(w)
	next, _ := table.BeginHandoff("a", "holder")
	require.Same(t, w, next)
	return w
}

func TestHandoffLeaseStartsAtRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, sent := newTable(), time.Now()
		w := startHandoff(t, table)
		time.Sleep(time.Second)
		table.EndHandoff(w, protocol.ReleaseReply{Next: protocol.NextGranted, Sent: sent, Fence: 1}, nil)
		g, _ := table.Next(w)
		require.NotNil(t, g)
		require.Equal(t, sent, g.Anchor)
		require.Nil(t, table.Leave(w, Exit{Held: true}))
		table.Lost("a", "waiter")
	})
}

func TestLeaveReturnsPendingGrant(t *testing.T) {
	for name, c := range map[string]struct {
		age         time.Duration
		mustConfirm bool
		want        bool
	}{
		"in time":            {time.Second, false, true},
		"expired":            {time.Minute, false, false},
		"needs confirmation": {time.Second, true, false},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table, sent := newTable(), time.Now()
				w := startHandoff(t, table)
				w.MustConfirm = c.mustConfirm
				time.Sleep(c.age)
				table.EndHandoff(w, protocol.ReleaseReply{Next: protocol.NextGranted, Sent: sent, Fence: 1}, nil)
				require.Equal(t, c.want, table.Leave(w, Exit{Own: true}) != nil)
				require.Equal(t, c.want, table.Busy("a"), "recorded as the local holder")
				table.Lost("a", "waiter")
			})
		})
	}
}

func TestInvalidPushTriggersRetry(t *testing.T) {
	const now = int64(1_800_000_000_000_000)
	for name, g := range map[string]Grant{
		"request to retry":      {},
		"fence below the clock": {Fence: 7, Server: now},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				table := newTable()
				w := startHandoff(t, table)
				_, due := table.Next(w)
				require.False(t, due)
				require.True(t, table.Pushed("waiter", g))
				got, due := table.Next(w)
				require.Nil(t, got)
				require.True(t, due)
				require.Nil(t, table.Leave(w, Exit{Own: true}))
			})
		})
	}
}

// The local time of a registration is that of the request, not the reply.
func TestPushedLeaseStartsFromRegistration(t *testing.T) {
	const registered = int64(1_800_000_000_000_000)
	synctest.Test(t, func(t *testing.T) {
		table, sent := newTable(), time.Now()
		w := startHandoff(t, table)
		time.Sleep(2 * time.Second)
		_, _ = table.EndAttempt(w, Attempt{}, protocol.AcquireReply{Sent: sent, Queued: true, Left: time.Hour, Server: registered}, nil)
		time.Sleep(time.Second)
		require.True(t, table.Pushed("waiter", Grant{Fence: registered + 1_000_000, Server: registered + 1_000_000}))
		g, _ := table.Next(w)
		require.NotNil(t, g)
		require.Equal(t, 999*time.Millisecond, g.Anchor.Sub(sent))
		require.Nil(t, table.Leave(w, Exit{Held: true}))
		table.Lost("a", "waiter")
	})
}

func TestAnnouncedLeaseReschedulesAttempt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		table, start := newTable(), time.Now()
		w := startHandoff(t, table)
		table.EndHandoff(w, protocol.ReleaseReply{Next: protocol.NextQueued, Sent: start, Server: 1, Left: time.Hour}, nil)
		table.Next(w)
		table.Pushed("waiter", Grant{Server: 5})
		<-w.Wake()
		require.Equal(t, 5*time.Millisecond+standbyGrace, time.Since(start))

		for due := false; !due; _, due = table.Next(w) {
			require.LessOrEqual(t, time.Since(start), table.Poll, "announcements must not suppress polling")
			table.Pushed("waiter", Grant{Server: 60_000})
			time.Sleep(10 * time.Millisecond)
		}
	})
}
