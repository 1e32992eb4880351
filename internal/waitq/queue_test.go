package waitq

import (
	"cmp"
	"io"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/retry"
)

// testQueue is a queue with a manual clock.
type testQueue struct {
	*Queue
	now time.Time
}

func newQueue() *testQueue {
	return &testQueue{Queue: &Queue{poll: time.Second}, now: time.Now()}
}

// liveInbox returns an inbox with a confirmed subscription.
func liveInbox() *Inbox {
	in := newInbox(new(Config))
	in.live.Store(true)
	return in
}

func (q *testQueue) add(token string) *Waiter {
	w := &Waiter{Token: token, TTL: time.Minute}
	q.join(w, q.now)
	return w
}

func (q *testQueue) remove(w *Waiter, e Exit) *Grant { return q.leave(w, e, q.now) }

type answer = protocol.AcquireReply

// attempt runs an attempt by w. The holder's lease defaults to an hour.
func (q *testQueue) attempt(w *Waiter, r answer) Attempt {
	sent := q.beginAttempt(w, q.inbox, q.now)
	r.Sent, r.Left = q.now, cmp.Or(r.Left, time.Hour)
	q.endAttempt(w, r, nil, q.now)
	return sent
}

// fail runs an attempt by w that ends with err, or is refused if that is nil.
func (q *testQueue) fail(w *Waiter, err error) Attempt {
	sent := q.beginAttempt(w, q.inbox, q.now)
	q.endAttempt(w, answer{Sent: q.now, Left: time.Hour}, err, q.now)
	return sent
}

// requireDue checks that w's next attempt is due within the given range.
func (q *testQueue) requireDue(t *testing.T, w *Waiter, least, most time.Duration) {
	t.Helper()
	require.False(t, w.due.IsZero(), "no attempt is scheduled")
	require.GreaterOrEqual(t, w.due.Sub(q.now), least)
	require.LessOrEqual(t, w.due.Sub(q.now), most)
}

func requireParked(t *testing.T, w *Waiter) {
	t.Helper()
	require.Equal(t, parked, w.state)
	require.Zero(t, w.due)
}

// reply is an error reply from Redis.
type reply string

func (r reply) Error() string { return string(r) }
func (reply) RedisError()     {}

var _ redis.Error = reply("")

const (
	loading   = reply("LOADING Redis is loading the dataset in memory")
	wrongType = reply("WRONGTYPE Operation against a key holding the wrong kind of value")
)

func TestOnlyHeadAttempts(t *testing.T) {
	q := newQueue()
	a, b := q.add("a"), q.add("b")
	require.Equal(t, attempting, a.state)
	q.requireDue(t, a, 0, 0)
	requireParked(t, b)

	require.Nil(t, q.remove(a, Exit{Err: io.EOF, Own: true}))
	require.Equal(t, attempting, b.state)
	q.requireDue(t, b, 0, 0)
}

func TestHeadReliesOnLocalHolder(t *testing.T) {
	q := newQueue()
	q.hold("a", q.now)
	b, c := q.add("b"), q.add("c")
	require.Equal(t, relying, b.state)
	q.requireDue(t, b, localWait, localWait)
	requireParked(t, c)

	q.remove(b, Exit{Held: true})
	require.Equal(t, relying, c.state)
	q.requireDue(t, c, minCheckPause-minCheckPause/8-1, minCheckPause)
}

func TestExitBehindHeadLeavesHeadAlone(t *testing.T) {
	q := newQueue()
	a, b := q.add("a"), q.add("b")
	q.attempt(a, answer{Queued: true})
	due := a.due
	q.remove(b, Exit{Err: io.EOF, Own: true})
	require.Equal(t, queued, a.state)
	require.Equal(t, due, a.due)
}

// Waiters must not discover an outage one timeout at a time.
func TestEarlyFailureSpreadsToOtherWaiters(t *testing.T) {
	for name, c := range map[string]struct {
		exit           Exit
		contended      bool
		fails, retries bool
	}{
		"common to all":          {exit: Exit{Err: loading}, fails: true},
		"possibly common":        {exit: Exit{Err: io.EOF}, retries: true},
		"specific to the caller": {exit: Exit{Err: io.EOF, Own: true}},
		"lock seen held":         {exit: Exit{Err: loading}, contended: true},
	} {
		t.Run(name, func(t *testing.T) {
			q := newQueue()
			a, b, last := q.add("a"), q.add("b"), q.add("c")
			q.contended = c.contended
			q.remove(a, c.exit)
			q.requireDue(t, b, 0, 0) // the new head
			g := last.takeGrant()
			require.Equal(t, c.fails, g != nil)
			if c.fails {
				require.ErrorIs(t, g.Err, loading)
			}
			if c.retries {
				require.Equal(t, attempting, last.state)
				q.requireDue(t, last, 0, 0)
			} else {
				requireParked(t, last)
			}
		})
	}
}

func TestLongWaitIsReportedOnce(t *testing.T) {
	q := newQueue()
	a, b, c := q.add("a"), q.add("b"), q.add("c")
	q.now = q.now.Add(LongWait)
	require.True(t, q.waitsLong())
	require.False(t, q.waitsLong())
	q.remove(a, Exit{Held: true})
	require.False(t, q.waitsLong(), "a also waited long")
	b.joined = q.now
	q.remove(b, Exit{Held: true})
	q.remove(c, Exit{Held: true}) // this wait was not reported
	require.True(t, q.waitsLong())
}

func TestNextHeadInheritsPlace(t *testing.T) {
	q := newQueue()
	q.inbox = liveInbox()
	q.hold("holder", q.now) // keeps the queue alive without waiters
	a, b := q.add("a"), q.add("b")
	sent := q.attempt(a, answer{Queued: true, Server: 1000})
	require.Equal(t, q.inbox.ID, sent.Inbox)
	require.Zero(t, sent.Place, "starts at the back")
	require.Equal(t, int64(1000), q.attempt(a, answer{Queued: true, Server: 2000}).Place)

	q.remove(a, Exit{Err: io.EOF, Own: true})
	require.Equal(t, int64(1000), q.attempt(b, answer{Queued: true, Server: 3000}).Place)
	q.remove(b, Exit{Err: io.EOF, Own: true})
	require.Zero(t, q.attempt(q.add("c"), answer{Queued: true, Server: 4000}).Place, "an empty queue loses its place")
}

func TestGrantUsesUpPlace(t *testing.T) {
	q := newQueue()
	q.inbox = liveInbox()
	a, b := q.add("a"), q.add("b")
	q.attempt(a, answer{Queued: true, Server: 1000})
	q.remove(a, Exit{Held: true})
	require.Zero(t, q.attempt(b, answer{Queued: true}).Place)
}

// After a slot migration, the ticket for the old inbox is withdrawn once.
func TestNewInboxReplacesTicket(t *testing.T) {
	q := newQueue()
	first, second := liveInbox(), liveInbox()
	w := q.add("a")
	q.inbox = first
	sent := q.attempt(w, answer{Queued: true})
	require.Empty(t, sent.OldInbox)
	require.Same(t, first, sent.via)
	require.Empty(t, q.attempt(w, answer{Queued: true}).OldInbox)
	q.inbox = nil
	q.turn = q.now
	q.beginHandoff("undone", q.now)
	q.inbox = first
	require.Empty(t, q.attempt(w, answer{Queued: true}).OldInbox, "a release without an inbox has queued nothing")
	q.inbox = second
	require.Equal(t, first.ID, q.fail(w, io.EOF).OldInbox)
	require.Equal(t, first.ID, q.attempt(w, answer{Queued: true}).OldInbox, "the first try may not have been executed")
	require.Empty(t, q.attempt(w, answer{Queued: true}).OldInbox)
}

func TestUnqueuedTicketsAreReported(t *testing.T) {
	q := newQueue()
	q.inbox = liveInbox()
	w := q.add("a")
	q.attempt(w, answer{Queued: true, Server: 1000})
	began := q.now
	for range 3 {
		require.Same(t, q.inbox, q.attempt(w, answer{}).via)
		require.Equal(t, began, q.polling)
		require.Equal(t, polling, w.state)
		q.now = q.now.Add(time.Second)
	}
	require.EqualValues(t, 1000, q.attempt(w, answer{Queued: true}).Place, "it returns to its place")
	require.Zero(t, q.polling)
}

func TestReplyDoesNotPostponeUrgentRetry(t *testing.T) {
	q := newQueue()
	w := q.add("a")
	q.beginAttempt(w, nil, q.now)
	q.retryNow(w, q.now)
	q.endAttempt(w, answer{Sent: q.now, Queued: true, Left: time.Hour}, nil, q.now)
	q.requireDue(t, w, 0, 0)
	q.attempt(w, answer{Queued: true})
	q.requireDue(t, w, time.Millisecond, minCheckPause)
	q.retryNow(w, q.now)
	require.Equal(t, attempting, w.state)
}

func TestGrantTakesPrecedenceOverAttempt(t *testing.T) {
	q := newQueue()
	w := q.add("a")
	w.give(Grant{Fence: 1})
	g, due := q.next(w, q.now)
	require.NotNil(t, g)
	require.False(t, due)
	g, due = q.next(w, q.now)
	require.Nil(t, g)
	require.True(t, due)
}

// The wake channel is allocated only if a grant can overtake the reply.
func TestAttemptExpectsGrant(t *testing.T) {
	for name, c := range map[string]struct {
		prepare func(q *testQueue)
		want    bool
	}{
		"the lock may be free": {func(*testQueue) {}, false},
		"attempt has a ticket": {func(q *testQueue) { q.inbox = liveInbox() }, true},
		"lock seen held":       {func(q *testQueue) { q.contended = true }, true},
		"handoff in flight":    {func(q *testQueue) { q.turn = q.now; q.beginHandoff("undone", q.now) }, true},
	} {
		t.Run(name, func(t *testing.T) {
			q := newQueue()
			w := q.add("a")
			c.prepare(q)
			require.Equal(t, c.want, q.beginAttempt(w, q.inbox, q.now).Waiting)
		})
	}
}

// Other waiters still expect a grant, since they may become the head.
func TestOnlyHeadSendsTicket(t *testing.T) {
	q := newQueue()
	q.inbox = liveInbox()
	q.add("a")
	w := q.add("b")
	require.Equal(t, Attempt{Waiting: true}, q.beginAttempt(w, q.inbox, q.now))
	q.endAttempt(w, answer{Left: time.Hour}, nil, q.now)
	requireParked(t, w)
}

func TestUnqueuedWaiterPolls(t *testing.T) {
	q := newQueue()
	w := q.add("a")
	for range 3 {
		for _, longest := range []time.Duration{1, 2, 4, 8} {
			q.attempt(w, answer{})
			require.Equal(t, polling, w.state)
			q.requireDue(t, w, longest*retry.MinBackoff/2, longest*retry.MinBackoff)
		}
		q.attempt(w, answer{Queued: true}) // resets the backoff
	}
	q.attempt(w, answer{Left: time.Millisecond})
	q.requireDue(t, w, time.Millisecond, 7*time.Millisecond)
}

func TestEarlyFailureIsRetriedThenReturned(t *testing.T) {
	q := newQueue()
	w := q.add("a")
	for try := range retry.MaxAttempts {
		sent := q.beginAttempt(w, nil, q.now)
		require.Equal(t, try == retry.MaxAttempts-1, sent.Unbatched, "only the last attempt is unbatched")
		err := q.endAttempt(w, answer{}, io.EOF, q.now)
		if try == retry.MaxAttempts-1 {
			require.ErrorIs(t, err, io.EOF)
			return
		}
		require.NoError(t, err)
		require.Equal(t, polling, w.state)
	}
}

func TestServerErrorKeepsBatching(t *testing.T) {
	q := newQueue()
	w := q.add("a")
	q.contended = true
	q.fail(w, loading)
	require.False(t, q.fail(w, io.EOF).Unbatched)
	require.True(t, q.attempt(w, answer{Queued: true}).Unbatched)
	require.False(t, q.beginAttempt(w, nil, q.now).Unbatched)
}

func TestConnectionErrorsKeepOrder(t *testing.T) {
	for failures := 1; failures <= 6; failures++ {
		q := newQueue()
		q.inbox = liveInbox()
		a, b, c := q.add("a"), q.add("b"), q.add("c")
		q.attempt(a, answer{Queued: true})
		for i := range failures {
			q.fail(a, io.EOF)
			for _, w := range []*Waiter{b, c} {
				if _, due := q.next(w, q.now); due {
					err := io.EOF
					if i == failures-1 {
						err = nil // the scout is the first to see Redis recover
					}
					require.Empty(t, q.fail(w, err).Inbox, "a scout has no ticket")
				}
			}
		}
		q.attempt(a, answer{Queued: true})
		for _, w := range []*Waiter{a, b, c} {
			require.Same(t, w, q.head, "after %d failures", failures)
			q.remove(w, Exit{Held: true})
		}
	}
}

// A hook can reject some callers for as long as they wait.
func TestRejectedHeadIsBypassed(t *testing.T) {
	q := newQueue()
	a, b, c := q.add("a"), q.add("b"), q.add("c")
	q.contended = true
	q.fail(a, loading)
	q.fail(a, loading)
	q.fail(a, io.EOF)
	requireParked(t, b)

	q.fail(a, io.EOF)
	q.requireDue(t, b, 0, 0)
	q.fail(b, io.EOF)
	requireParked(t, b)
	q.fail(a, io.EOF)
	q.requireDue(t, c, 0, 0)
	q.attempt(c, answer{})
	require.Same(t, a, q.head)

	q.fail(a, io.EOF)
	require.Same(t, c, q.head)
	requireParked(t, a)
	q.requireDue(t, c, 0, 0)
	q.remove(c, Exit{Held: true})
	require.Same(t, a, q.head, "a keeps its position")
}

func TestWaiterBehindSharedHolderAttemptsAtOnce(t *testing.T) {
	q := newQueue()
	a, b, c := q.add("a"), q.add("b"), q.add("c")
	a.Shared = true
	q.remove(a, Exit{Held: true})
	require.Empty(t, q.holder)
	q.requireDue(t, b, 0, 0)
	requireParked(t, c)
}

func TestOutageIsRecorded(t *testing.T) {
	for name, c := range map[string]struct {
		err    error
		outage bool
	}{
		"cut":                  {io.EOF, true},
		"closed by the caller": {net.ErrClosed, false},
		"no outage":            {wrongType, false},
	} {
		t.Run(name, func(t *testing.T) {
			q := newQueue()
			w := q.add("a")
			q.fail(w, c.err)
			_, outage := q.lastReply(w)
			if c.outage {
				require.ErrorIs(t, outage, c.err)
			} else {
				require.NoError(t, outage)
			}
		})
	}
}

// An outage is logged once, and a single dropped connection not at all.
func TestOutageWarnings(t *testing.T) {
	q := newQueue()
	w := q.add("a")
	q.attempt(w, answer{HolderKnown: true, Value: "other"})
	after := func(err error) error {
		q.fail(w, err)
		return q.newOutage(w, q.now)
	}
	require.NoError(t, after(io.EOF))
	require.NoError(t, after(nil))
	require.NoError(t, after(io.EOF), "a reply ended the run of failures")
	require.ErrorIs(t, after(loading), loading)
	require.NoError(t, after(loading), "already logged")
	require.NoError(t, after(nil))
	require.ErrorIs(t, after(loading), loading, "a server error is logged at once")
	require.NoError(t, after(nil))
	require.NoError(t, after(io.EOF))
	require.ErrorIs(t, after(io.EOF), io.EOF, "two failures in a row")
}

func TestFailureKeepsKnownHolder(t *testing.T) {
	q := newQueue()
	w := q.add("a")
	q.attempt(w, answer{HolderKnown: true, Value: "other"})
	q.fail(w, io.EOF)
	require.Equal(t, "other", q.other.Value)
	q.remove(w, Exit{Held: true})
	require.Zero(t, q.other)
}

func TestHandoffsPauseWithoutInbox(t *testing.T) {
	q := newQueue()
	q.hold("holder", q.now)
	w := q.add("a")
	q.now = q.now.Add(maxTurn)
	next, inbox := q.beginHandoff("holder", q.now)
	require.Same(t, w, next)
	require.Equal(t, protocol.NoInbox, inbox)

	q.hold("holder", q.now)
	q.now = q.now.Add(1)
	next, _ = q.beginHandoff("holder", q.now)
	require.Nil(t, next)
	q.requireDue(t, w, turnPause, turnPause)

	q.remove(w, Exit{Held: true}) // a new turn
	w = q.add("b")
	next, _ = q.beginHandoff("a", q.now)
	require.Same(t, w, next)

	q = newQueue()
	q.inbox = liveInbox()
	q.hold("holder", q.now)
	w = q.add("a")
	next, inbox = q.beginHandoff("holder", q.now.Add(time.Hour))
	require.Same(t, w, next, "the Redis queue ensures fairness")
	require.Equal(t, q.inbox.ID, inbox)
}

// A waiter that gives up starts the turn, so the next handoff is not skipped.
func TestHandoffAfterHeadGivesUp(t *testing.T) {
	q := newQueue()
	a, b := q.add("a"), q.add("b")
	q.beginAttempt(a, nil, q.now)
	q.remove(a, Exit{Err: io.EOF, Own: true})
	next, _ := q.beginHandoff("a", q.now)
	require.Same(t, b, next)
}

func TestHandoffResults(t *testing.T) {
	for name, c := range map[string]struct {
		result protocol.ReleaseReply
		state  state
		most   time.Duration
	}{
		"no reply":                    {protocol.ReleaseReply{Next: protocol.NextGranted}, attempting, 0},
		"ticket unused":               {protocol.ReleaseReply{}, attempting, 0},
		"queued":                      {protocol.ReleaseReply{Next: protocol.NextQueued, Left: time.Hour}, queued, minCheckPause},
		"queued behind a short lease": {protocol.ReleaseReply{Next: protocol.NextQueued, Left: time.Millisecond}, queued, 7 * time.Millisecond},
		"not queued":                  {protocol.ReleaseReply{Next: protocol.NextPassed, Left: time.Hour}, polling, retry.MinBackoff},
	} {
		t.Run(name, func(t *testing.T) {
			q := newQueue()
			q.hold("holder", q.now)
			w := q.add("a")
			q.beginHandoff("holder", q.now)
			var err error
			if name == "no reply" {
				err = io.EOF
			}
			q.endHandoff(w, c.result, err, q.now)
			require.Equal(t, c.state, w.state)
			q.requireDue(t, w, min(c.most, time.Millisecond), c.most)
		})
	}
}

func TestPushOvertakesHandoffReply(t *testing.T) {
	q := newQueue()
	q.inbox = liveInbox()
	q.hold("holder", q.now)
	w := q.add("a")
	q.beginHandoff("holder", q.now)
	q.pushed(w, Grant{Fence: 1, Server: 1}, q.now)
	g, _ := q.next(w, q.now)
	require.NotNil(t, g)
	require.Equal(t, FromPush, g.Source)
	require.Equal(t, q.now, g.Anchor)
}

func TestInboxChangeTriggersRetry(t *testing.T) {
	for name, c := range map[string]struct {
		held, queued, live, other bool
		want                      bool
	}{
		"fails":                          {queued: true, want: true},
		"fails, without a ticket":        {},
		"other inbox":                    {queued: true, other: true},
		"is live":                        {live: true, want: true},
		"is live, local holder":          {held: true, live: true},
		"is live, a holder and a ticket": {held: true, queued: true, live: true, want: true},
	} {
		t.Run(name, func(t *testing.T) {
			q := newQueue()
			q.inbox = liveInbox()
			w := q.add("a")
			q.attempt(w, answer{Queued: c.queued})
			if c.held {
				q.hold("holder", q.now)
			}
			in := q.inbox
			if c.other {
				in = liveInbox()
			}
			q.inboxChanged(in, c.live, q.now)
			require.Equal(t, c.want, w.urgent)
			if !c.want || c.live {
				return
			}
			q.pushed(w, Grant{Fence: 1, Server: 1}, q.now)
			g, due := q.next(w, q.now)
			require.Nil(t, g, "its ticket was dead")
			require.True(t, due)
		})
	}
	q := newQueue()
	q.inbox = liveInbox()
	q.inboxChanged(q.inbox, true, q.now) // must tolerate an empty queue
}
