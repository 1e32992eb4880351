package waitq

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// addUntil adds a waiter whose deadline is in d.
func (q *testQueue) addUntil(d time.Duration) *Waiter {
	w := q.add("waiter")
	w.Deadline = q.now.Add(d)
	return w
}

// queueWithMisses returns a held queue in which n waiters have timed out.
func queueWithMisses(n int) *testQueue {
	q := newQueue()
	q.inbox = liveInbox()
	q.hold("holder", q.now)
	for range n {
		q.remove(q.addUntil(0), exit{own: true})
	}
	return q
}

func TestHandoffChoosesSuccessor(t *testing.T) {
	const ms = time.Millisecond
	for name, c := range map[string]struct {
		misses    int
		deadlines []time.Duration
		want      int
	}{
		"strict order without overload": {overloadMisses - 1, []time.Duration{ms, time.Hour}, 0},
		"oldest with enough time":       {overloadMisses, []time.Duration{ms, time.Second, time.Hour}, 1},
		"latest deadline if all late":   {overloadMisses, []time.Duration{ms, 3 * ms, 2 * ms}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			q := queueWithMisses(c.misses)
			var waiters []*Waiter
			for _, d := range c.deadlines {
				waiters = append(waiters, q.addUntil(d))
			}
			next, _ := q.beginHandoff("holder", q.now)
			require.Same(t, waiters[c.want], next)
		})
	}
}

func TestPassedOverWaiterIsServedIfTimeRemains(t *testing.T) {
	q := queueWithMisses(overloadMisses)
	late, patient := q.addUntil(time.Millisecond), q.add("patient")
	q.beginHandoff("holder", q.now)
	requireParked(t, late)
	q.remove(patient, exit{held: true})
	require.Same(t, late, q.head)
}

func TestOverloadEnds(t *testing.T) {
	q := queueWithMisses(overloadMisses)
	for range recoveryGrants {
		q.remove(q.add("holder"), exit{held: true})
	}
	first := q.addUntil(time.Microsecond)
	q.add("patient")
	next, _ := q.beginHandoff("holder", q.now)
	require.Same(t, first, next)
}

func TestMarginGrowsWhileGrantIsOverdue(t *testing.T) {
	const rtt = 5 * time.Millisecond
	now := time.Now()
	o := overload{waitingSince: now}
	o.intervals.add(rtt)
	require.Less(t, o.untilGrant(rtt, now), 3*rtt)
	require.Greater(t, o.untilGrant(rtt, now.Add(4*rtt)), 6*rtt)
	require.Equal(t, maxMarginFactor*rtt, o.untilGrant(rtt, now.Add(time.Hour)))
}

func TestCanceledWaiterGetsNoGrant(t *testing.T) {
	done := make(chan struct{})
	close(done)
	q := queueWithMisses(0)
	a, b := q.add("a"), q.add("b")
	a.Done = done
	next, _ := q.beginHandoff("holder", q.now)
	require.Same(t, b, next)

	b.Done = done
	next, _ = q.beginHandoff("holder", q.now)
	require.Nil(t, next, "a retried release")
	q.pushed(b, Grant{Fence: 1, Server: 1}, q.now)
	require.Nil(t, q.remove(b, exit{own: true}))
	q.requireDue(t, q.add("c"), 0, 0)
}

func TestPlaceholderBridgesLongRound(t *testing.T) {
	const ms = time.Millisecond
	q := queueWithMisses(overloadMisses)
	q.load.intervals.add(200 * ms)
	q.addUntil(10 * ms)
	halfway := q.addUntil(90 * ms)
	q.addUntil(199 * ms)
	require.Same(t, halfway, q.choose(q.now))

	q.now = halfway.Deadline
	fresh := q.addUntil(200 * ms)
	require.Same(t, fresh, q.choose(q.now))
}
