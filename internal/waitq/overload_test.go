package waitq

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
)

// addUntil adds a waiter whose deadline is in d.
func (q *testQueue) addUntil(d time.Duration) *Waiter {
	w := &Waiter{Token: "waiter", TTL: time.Minute, Deadline: q.now.Add(d)}
	q.join(w, q.now)
	return w
}

func (q *testQueue) miss()  { q.remove(q.addUntil(0), Exit{Own: true}) }
func (q *testQueue) serve() { q.remove(q.add("holder"), Exit{Held: true}) }

// queueWithStrikes returns a held queue in which n waiters have timed out.
func queueWithStrikes(n int) *testQueue {
	q := newQueue()
	q.inbox = liveInbox()
	q.hold("holder", q.now)
	for range n {
		q.miss()
		q.serve()
	}
	return q
}

func TestHandoffChoosesSuccessor(t *testing.T) {
	const s, never = time.Second, 0
	for name, c := range map[string]struct {
		strikes int
		limits  []time.Duration // one second has passed
		want    int
	}{
		"strict order without overload":     {overloadStrikes - 1, []time.Duration{3 * s, 9 * s}, 0},
		"most time left":                    {overloadStrikes, []time.Duration{3 * s, 9 * s, 5 * s}, 1},
		"oldest of equals":                  {overloadStrikes, []time.Duration{3 * s, 3 * s}, 0},
		"no end is never passed over":       {overloadStrikes, []time.Duration{never, time.Hour, never}, 0},
		"no end passes a late call":         {overloadStrikes, []time.Duration{2 * s, never, time.Hour}, 1},
		"no end does not pass a timely one": {overloadStrikes, []time.Duration{3 * s, never}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			q := queueWithStrikes(c.strikes)
			var waiters []*Waiter
			for _, d := range c.limits {
				if d == never {
					waiters = append(waiters, q.add("patient"))
				} else {
					waiters = append(waiters, q.addUntil(d))
				}
			}
			next, _ := q.beginHandoff("holder", q.now.Add(time.Second))
			require.Same(t, waiters[c.want], next)
		})
	}
}

func TestMissesWithoutGrantsAreNoOverload(t *testing.T) {
	q := queueWithStrikes(0)
	for range 100 {
		q.miss()
	}
	require.False(t, q.load.overloaded(q.now))
}

func TestMissesBehindChangingHoldersAreOverload(t *testing.T) {
	for step, want := range []bool{false, true} {
		q := newQueue()
		head := q.add("head")
		for i := range overloadStrikes {
			q.attempt(head, answer{HolderKnown: true, Fence: int64(1 + i*step)})
			q.miss()
		}
		require.Equal(t, want, q.load.overloaded(q.now), "the fence grows by %d", step)
	}
}

func TestMissesNeedNoRefusal(t *testing.T) {
	q := newQueue()
	for range overloadStrikes {
		w := q.add("permit")
		w.Shared, w.Limit = true, 4
		q.remove(w, Exit{Held: true})
		q.miss()
	}
	require.False(t, q.contended)
	require.True(t, q.load.overloaded(q.now))
}

func TestCancellationsDoNotShortenADeadline(t *testing.T) {
	q := queueWithStrikes(overloadStrikes)
	q.load.patience = time.Millisecond
	w := q.addUntil(time.Second)
	w.Done = make(chan struct{})
	require.Equal(t, w.Deadline, q.end(w, q.now))
}

func TestBacklogOfASlowHolderIsNoOverload(t *testing.T) {
	q := queueWithStrikes(0)
	var backlog []*Waiter
	q.add("patient")
	q.now = q.now.Add(time.Second)
	for range 20 {
		backlog = append(backlog, q.addUntil(time.Second))
		q.now = q.now.Add(50 * time.Millisecond)
	}
	for i, w := range backlog {
		q.now = w.Deadline // the backlog drains no faster than it grew
		q.remove(w, Exit{Held: i%2 == 0, Own: true})
	}
	require.False(t, q.load.overloaded(q.now))
}

func TestOverloadEnds(t *testing.T) {
	q := queueWithStrikes(overloadStrikes)
	require.True(t, q.load.overloaded(q.now.Add(minCalm-1)))
	q.now = q.now.Add(minCalm)
	require.False(t, q.load.overloaded(q.now))
	q.miss()
	require.False(t, q.load.overloaded(q.now), "the count starts again")
}

func TestLateHeadLeavesItsPlaceToANewerWaiter(t *testing.T) {
	q := queueWithStrikes(overloadStrikes)
	q.lost("holder", q.now)
	old := q.addUntil(100 * time.Millisecond)
	q.attempt(old, answer{Queued: true, Server: 1000})
	q.requireDue(t, old, 50*time.Millisecond, 50*time.Millisecond)

	q.now = old.due
	sent := q.attempt(old, answer{})
	require.Equal(t, protocol.NoInbox, sent.Inbox)
	require.Equal(t, q.inbox.ID, sent.Stale)
	require.Equal(t, polling, old.state)

	fresh := q.addUntil(100 * time.Millisecond)
	requireParked(t, old)
	require.EqualValues(t, 1000, q.attempt(fresh, answer{Queued: true}).Place)
	q.remove(fresh, Exit{Held: true})
	require.Same(t, old, q.head, "it may still be served")
}

func TestWaitLimitAloneDoesNotYield(t *testing.T) {
	q := queueWithStrikes(overloadStrikes)
	q.addUntil(time.Second).WaitOnly = true
	_, inbox := q.beginHandoff("holder", q.now.Add(time.Second-1))
	require.Equal(t, q.inbox.ID, inbox)
}

func TestLoadsAreBounded(t *testing.T) {
	ls, l := make(loads), load{strikes: 1, until: time.Now().Add(time.Hour)}
	for i := range 2 * maxLoads {
		ls.keep(strconv.Itoa(i), l)
	}
	require.Len(t, ls, maxLoads)
	require.Equal(t, l, ls.take(strconv.Itoa(2*maxLoads-1)))
	ls.keep("calm", load{strikes: 1, until: time.Now().Add(-time.Second)})
	require.Zero(t, ls.take("calm"))
}

func TestCanceledWaiterGetsNoGrant(t *testing.T) {
	done := make(chan struct{})
	close(done)
	q := queueWithStrikes(0)
	a, b := q.add("a"), q.add("b")
	a.Done = done
	next, _ := q.beginHandoff("holder", q.now)
	require.Same(t, b, next)

	b.Done = done
	next, _ = q.beginHandoff("holder", q.now)
	require.Nil(t, next, "a retried release")
	q.pushed(b, Grant{Fence: 1, Server: 1}, q.now)
	require.Nil(t, q.remove(b, Exit{Own: true}))
	q.requireDue(t, q.add("c"), 0, 0)
}
