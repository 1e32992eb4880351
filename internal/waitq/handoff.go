package waitq

import (
	"time"

	"github.com/redislock/redislock/internal/protocol"
)

// Without an inbox, other processes can only find the lock by polling, and
// endless local handoffs would starve them. After maxTurn, the lock is
// therefore left free for turnPause.
const (
	maxTurn   = 250 * time.Millisecond
	turnPause = 100 * time.Millisecond
)

// beginHandoff returns the waiter whose ticket the release of token should
// carry, if any, and the inbox to name in that ticket.
func (q *Queue) beginHandoff(token string, now time.Time) (w *Waiter, inbox string) {
	if q.holder == token {
		// A head that Redis has not heard of can be replaced at no cost.
		if old := q.head; old != nil && old.state == relying && old.ticketed.IsZero() {
			q.replaceHead(now)
		}
		q.holder, q.other = "", Holder{}
	}
	if w = q.head; w == nil || w.canceled() {
		return nil, ""
	}
	inbox = q.inbox.LiveID()
	if inbox == protocol.NoInbox && now.Sub(q.turn) > maxTurn {
		q.turn = time.Time{}
		q.retryIn(w, turnPause, now)
		return nil, ""
	}
	if q.yields(now) {
		inbox = protocol.NoInbox
	}
	q.checked = now
	w.expectGrant(inbox, now)
	return w, inbox
}

// endHandoff delivers the result of a handoff to w.
func (q *Queue) endHandoff(w *Waiter, r protocol.ReleaseReply, err error, now time.Time) {
	q.other = Holder{}
	if err != nil || r.Next == protocol.NextNobody {
		w.prompt = FromHandoff
		q.retryNow(w, now)
		return
	}
	q.roundTrip = now.Sub(r.Sent)
	if r.Next == protocol.NextGranted {
		w.give(Grant{Fence: r.Fence, Server: r.Server, Anchor: r.Sent, Source: FromHandoff, Holders: r.Holders})
		return
	}
	q.other = Holder{At: now, Remaining: r.Left, Fence: r.Fence, Value: r.Value}
	if r.Next == protocol.NextQueued {
		q.enqueued(w, registration{sent: r.Sent, server: r.Server}, r.Server, r.Left, now)
	} else {
		q.unqueued(w, r.Left, now)
	}
}

// pushed delivers a message from the inbox to w. Anything but a plausible grant
// or an announced lease triggers an attempt.
func (q *Queue) pushed(w *Waiter, g Grant, now time.Time) {
	if left, ok := g.AnnouncedLease(); ok && w.state == queued {
		q.standBy(w, time.Duration(min(left, q.poll.Milliseconds()))*time.Millisecond, now)
		return
	}
	if g.Fence == 0 || w.registered.none() || !plausible(g, w.registered, now) {
		w.prompt = FromPush
		q.retryNow(w, now)
		return
	}
	g.Source, g.Anchor = FromPush, anchorOf(g, w.registered, now)
	w.give(g)
}

// standbyGrace, plus two round trips, is how long other waiters give the first
// one to take a lock whose announced lease has ended.
const standbyGrace = 15 * time.Millisecond

// standBy reschedules w after Redis has announced the holder's remaining lease.
// Normally the next announcement arrives before the attempt is due.
func (q *Queue) standBy(w *Waiter, remaining time.Duration, now time.Time) {
	nextPoll := jittered(q.poll) - now.Sub(w.registered.sent)
	q.retryIn(w, min(remaining+standbyGrace+2*q.roundTrip, q.leasePause(w, -1, now), nextPoll), now)
}

// inboxChanged makes the head retry if in has come up, so that it can queue a
// ticket, or has gone down, which invalidates a queued ticket.
func (q *Queue) inboxChanged(in *Inbox, live bool, now time.Time) {
	w := q.head
	if q.inbox != in || w == nil {
		return
	}
	if w.registered.none() && (q.holder != "" || !live) {
		return // it waits for a handoff, or is polling already
	}
	if !live {
		w.registered = registration{}
	}
	q.retryNow(w, now)
}
