// The model checker shares no memory between goroutines, and the race detector
// would make it five times slower.

//go:build !race

package waitq

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/transport"
)

// This file checks the handoff protocol exhaustively. It runs a small world
// through every order of events, breadth first, so that counterexamples are as
// short as possible. Each process uses a real [Queue] (see driver). The
// scripts, acquisition, release, cleanup, inboxes and connections are modeled.
//
// # What is modeled
//
// There is one name. Redis has the lock key, the tickets and the subscriptions.
// Each process has a queue and an inbox, and each goroutine acquires once.
// Every request, reply and push is a separate message, and messages overtake
// each other freely, as they do on a connection pool.
//
// Goroutines join, attempt, take grants, release, and can be canceled at any
// time. One budget limits faults: a lost reply or push, a request that times
// out and runs later, a dropped subscription that either side notices first,
// and a killed process. Another limits lapses: a holder outlives its validity,
// a lease expires, or a grant arrives too late.
//
// # What is left out
//
// There is no clock. The model only assumes that a lease expires after its
// holder has stopped trusting it. A pause is either "at once" or "poll", and
// polls that race with other events have a budget. Every failure is a timeout.
// Cleanup retries until it gets a reply, and runs a last time when no request
// of its token is in flight. Re-registration is atomic, which excludes frozen
// processes. The goroutines of a process join in a fixed order.
//
// Also omitted are maxTurn, overload, shared locks, markers, fencing tokens,
// server errors, renewals, Resume and idle subscriptions.
//
// # What is checked
//
//   - exclusion: a goroutine that trusts its lock has its token in the key.
//   - wake-up: without faults or lapses, no waiter needs a poll to find a free
//     lock. With them, polls suffice to serve every waiter.
//   - nothing left: once all is quiet, Redis has no token of a goroutine that
//     has left, unless its process was killed.
//   - order: the lock never skips an earlier live ticket or goes to a dead one.
//   - truth: Release reports "not held" only if the lock had really ended.
//
// TestModelFindsFlaws shows that the checks can fail.

const (
	maxProcs   = 3
	maxWaiters = 4
	maxQueue   = maxWaiters
	maxNet     = 10
)

// token identifies a goroutine, counting from 1. Zero means none.
type token uint8

type phase uint8

const (
	idle      phase = iota
	waiting         // in the local queue
	undecided       // has left but not yet checked for a grant (drainsLate only)
	holding         // has the lock, and trusts it while valid
	releasing       // Release has begun
	done            // had the lock
	left            // gave up
	dead            // its process was killed
)

type due uint8

const (
	never  due = iota
	atOnce     // or after a short pause
	polls      // when the holder's lease or the poll interval ends
)

type grantState uint8

const (
	noGrant grantState = iota
	freshGrant
	lateGrant // its lease has ended by now
)

// regState is the state of a registration.
type regState uint8

const (
	unregistered regState = iota
	unanswered
	registered
)

type waiterState struct {
	phase         phase
	due           due
	awaitingReply bool
	known         bool // listed in Table.tokens
	grants        grantState
	state         state
	urgent        bool

	reg  regState
	regN uint8 // value of given at the registration

	given     uint8 // grants so far; serves as the server's clock
	queued    bool  // a ticket may have been sent
	uncertain bool  // some request has an unknown outcome
	valid     bool  // the lease is trusted
	inTime    bool  // a release was sent while the lease was valid
	lapsed    bool  // the lock ended before Release began

	toCleanUp, toConfirm, toSettle bool // pending cleanup steps
}

type ticketState struct {
	tok   token
	place uint8
}

// subscription is the server's view of an inbox. A stale subscription counts as
// live but delivers nothing.
type subscription uint8

const (
	absent subscription = iota
	stale
	subscribed
)

type procState struct {
	sub    subscription
	live   bool // inbox.live
	holder token
	place  uint8 // Queue.place
	seen   bool  // Queue.contended
}

type kind uint8

const (
	none kind = iota
	acquireRequest
	acquireReply
	releaseRequest
	releaseReply
	push
)

type result uint8

const (
	nothing result = iota // release: free now, or not found
	granted
	inQueue
	refused // not ours, and not in the queue
)

type messageState struct {
	kind    kind
	tok     token // sender of a request, or recipient of a reply or push
	next    token // successor of a handoff
	ticket  bool  // the ticket names an inbox
	cleanup bool
	orphan  bool // the sender no longer waits for the reply
	failed  bool // timed out
	inTime  bool // release: sent while the lease was trusted
	found   bool
	res     result
	late    bool  // carries a grant whose lease has ended
	place   uint8 // requested place, or server time in a reply
	n       uint8 // grants to tok or next at the time of execution
}

type budget struct{ faults, cancels, lapses, polls uint8 }

type world struct {
	key    token
	queue  [maxQueue]ticketState
	net    [maxNet]messageState // sorted; the empty ones first
	procs  [maxProcs]procState
	w      [maxWaiters + 1]waiterState // by token
	budget budget
	broken verdict // by the last step
}

type verdict uint8

const (
	fine verdict = iota
	exclusion
	wakeUp
	nothingLeft
	order
	truth
)

func (v verdict) String() string {
	return [...]string{"fine", "exclusion", "wake-up", "nothing left", "order", "truth"}[v]
}

// flaws are bugs that can be injected. The second group are real ones that the
// model found.
type flaws struct {
	acquireForgets      bool // acquire does not recognize its own token
	releaseUnchecked    bool // release does not compare the token
	releaseKeepsOwn     bool // cleanup does not withdraw the ticket
	releasePrefers      bool // a handoff jumps the queue
	leaveWithoutCleanup bool
	leaveNoPromote      bool // the new head is not woken
	handoffIgnoresExit  bool // a handoff ignores that its waiter left
	neverSettles        bool
	lateTrusted         bool // accept does not check the lease
	deadServed          bool // tickets are not checked for a subscription
	noSentInTime        bool
	noPoll              bool // queued waiters rely on pushes alone

	drainsLate       bool // leaving and taking the grant are not atomic
	stalePush        bool // a push from before the registration counts from the registration
	handoffForgotten bool // a waiter forgets its timed-out handoff
	falselyQueued    bool // release reports a ticket without an inbox as queued
	cleanupHandsOff  bool // cleanup hands off to a head that may already be served
	ticketForgotten  bool // a handoff's ticket is forgotten with its registration
	settlesEarly     bool // settle does not wait for requests that ended in an error
	urgencyForgotten bool // an old reply postpones an urgent retry
}

type model struct {
	of        []int // the process of each token (index 0 unused)
	budget    budget
	noInbox   [maxProcs]bool // subscriptions are refused
	listening bool           // inboxes start out subscribed
	reverse   bool           // ties in the queue favor the later token
	kills     bool
	symmetric bool // processes are interchangeable
	flaws     flaws
	driver    *driver
}

func (m *model) proc(s *world, t token) *procState { return &s.procs[m.of[t]] }

func (m *model) initial() (s world) {
	s.budget = m.budget
	for p := range m.procs() {
		if m.listening && !m.noInbox[p] {
			s.procs[p] = procState{sub: subscribed, live: true}
		}
	}
	return s
}

func (m *model) procs() int          { return slices.Max(m.of) + 1 }
func (m *model) tokens() int         { return len(m.of) - 1 }
func (m *model) name(t token) string { return fmt.Sprintf("%c%d", 'A'+m.of[t], t) }
func (m *model) letter(p int) string { return string(rune('A' + p)) }
func (s *world) trusts(t token) bool { return s.w[t].valid && s.w[t].phase == holding }
func (m *model) alive(s *world, t token) bool {
	return m.proc(s, t).sub != absent || m.flaws.deadServed
}

// acquire models lua/acquire.lua.
func (m *model) acquire(s *world, q messageState) messageState {
	t := q.tok
	if s.key == t && !m.flaws.acquireForgets {
		return m.acquireReply(s, q, granted)
	}
	if s.key == 0 {
		first, own := m.firstInQueue(s, onlyIf(q.ticket, t))
		if first.tok == 0 || own {
			m.handOver(s, t, first.place, false)
			return m.acquireReply(s, q, granted)
		}
		m.handOver(s, first.tok, first.place, true)
	}
	if q.ticket && m.alive(s, t) {
		now := m.now(s)
		if q.place == 0 {
			q.place = now
		}
		m.enqueue(s, t, q.place)
		a := m.acquireReply(s, q, inQueue)
		a.place = now
		return a
	}
	return m.acquireReply(s, q, refused)
}

func onlyIf(ok bool, t token) token {
	if ok {
		return t
	}
	return 0
}

func (m *model) acquireReply(s *world, q messageState, r result) messageState {
	return messageState{kind: acquireReply, tok: q.tok, res: r, n: s.w[q.tok].given}
}

// release models lua/release.lua.
func (m *model) release(s *world, q messageState) messageState {
	a := messageState{kind: releaseReply, tok: q.tok, next: q.next, cleanup: q.cleanup, inTime: q.inTime}
	if s.key != q.tok && !(m.flaws.releaseUnchecked && s.key != 0) {
		if q.cleanup && !m.flaws.releaseKeepsOwn {
			s.withdraw(q.tok)
		}
		return a
	}
	a.found = true
	own, first := false, ticketState{}
	if q.next == 0 || !m.flaws.releasePrefers {
		first, own = m.firstInQueue(s, onlyIf(q.ticket, q.next))
	}
	if first.tok == 0 {
		if q.next == 0 {
			s.key = 0
			return a
		}
		first, own = ticketState{tok: q.next, place: m.now(s)}, true
	}
	m.handOver(s, first.tok, first.place, !own)
	switch {
	case own:
		a.res = granted
	case q.next == 0:
	case q.ticket:
		a.res, a.place = inQueue, m.now(s)
		m.enqueue(s, q.next, a.place)
	case m.flaws.falselyQueued:
		a.res = inQueue
	default:
		a.res = refused
	}
	a.n = s.w[q.next].given
	return a
}

// firstInQueue pops tickets up to and including the first live one.
func (m *model) firstInQueue(s *world, own token) (first ticketState, isOwn bool) {
	for s.queue[0].tok != 0 {
		first = s.queue[0]
		copy(s.queue[:], s.queue[1:])
		s.queue[maxQueue-1] = ticketState{}
		if first.tok == own || m.alive(s, first.tok) {
			return first, first.tok == own
		}
	}
	return ticketState{}, false
}

// handOver grants the lock to t and checks the order property.
func (m *model) handOver(s *world, t token, place uint8, publish bool) {
	if s.key != t {
		s.w[t].given++
	}
	s.key = t
	for _, q := range s.queue {
		if q.tok != 0 && q.place < place && m.alive(s, q.tok) {
			s.broken = order
		}
	}
	if publish && m.proc(s, t).sub == absent {
		s.broken = order
	}
	if publish && m.proc(s, t).sub == subscribed && (s.w[t].phase == waiting || s.w[t].phase == undecided) {
		s.send(messageState{kind: push, tok: t, n: s.w[t].given})
	}
}

func (m *model) enqueue(s *world, t token, place uint8) {
	for i, q := range s.queue {
		switch {
		case q.tok == t:
			return
		case q.tok == 0 || q.place > place || q.place == place && (q.tok > t) != m.reverse:
			copy(s.queue[i+1:], s.queue[i:])
			s.queue[i] = ticketState{t, place}
			s.withdrawAfter(i, t)
			return
		}
	}
	panic("the queue is too small")
}

func (s *world) withdraw(t token) { s.withdrawAfter(-1, t) }

func (s *world) withdrawAfter(i int, t token) {
	for j := i + 1; j < maxQueue; j++ {
		if s.queue[j].tok == t {
			copy(s.queue[j:], s.queue[j+1:])
			s.queue[maxQueue-1] = ticketState{}
			return
		}
	}
}

// now returns a server time later than any in s.
func (m *model) now(s *world) (now uint8) {
	s.places(func(p *uint8) { now = max(now, *p) })
	return now + 1
}

func (s *world) places(visit func(*uint8)) {
	for i := range s.queue {
		visit(&s.queue[i].place)
	}
	for i := range s.procs {
		visit(&s.procs[i].place)
	}
	for i := range s.net {
		visit(&s.net[i].place)
	}
}

func (m *model) head(s *world, p int) token {
	for t := 1; t <= m.tokens(); t++ {
		if m.of[t] == p && s.w[t].phase == waiting {
			return token(t)
		}
	}
	return 0
}

func (m *model) join(s *world, t token) {
	d := m.drive(s, m.of[t])
	s.w[t].phase = waiting
	d.queue.join(d.waiter(t), d.now)
	d.done(s)
}

// leave removes t from its queue and ends its acquisition.
func (m *model) leave(s *world, t token, lock bool) {
	w := &s.w[t]
	d := m.drive(s, m.of[t])
	before := w.grants
	if m.flaws.drainsLate {
		d.waiters[t].grant = nil
	}
	late := d.queue.leave(d.waiter(t), Exit{Held: lock, Own: true}, d.now)
	if next := d.queue.head; next != nil && m.flaws.leaveNoPromote {
		next.due = time.Time{}
	}
	w.phase = left
	switch {
	case lock || late != nil:
		w.phase = holding
	case m.flaws.drainsLate:
		w.phase = undecided
	}
	d.done(s)
	w.known, w.due, w.awaitingReply, w.state, w.urgent = false, never, false, parked, false
	w.grants = before // for finish
	if w.phase != undecided {
		m.finish(s, t)
	}
}

// finish schedules the cleanup that t needs after leaving.
func (m *model) finish(s *world, t token) {
	w, p := &s.w[t], m.proc(s, t)
	if w.phase == undecided {
		w.phase = left
		if w.grants == freshGrant {
			w.phase, p.holder = holding, t
		}
	}
	w.uncertain = w.uncertain || m.inFlight(s, t)
	if w.phase == holding {
		w.valid = true
		w.toSettle = w.uncertain && !m.flaws.neverSettles
	} else if !m.flaws.leaveWithoutCleanup {
		w.toCleanUp = w.toCleanUp || w.queued || w.uncertain || w.reg != unregistered || w.grants != noGrant
		w.toConfirm = w.uncertain
	}
	w.queued, w.uncertain, w.grants, w.reg, w.regN = false, false, noGrant, unregistered, 0
}

// inFlight reports whether a request that can give t the lock may still run
// unobserved.
func (m *model) inFlight(s *world, t token) bool {
	for _, q := range s.net {
		if q.failed && m.flaws.settlesEarly {
			continue
		}
		if q.kind == acquireRequest && q.tok == t || q.kind == releaseRequest && q.next == t && q.failed && !m.flaws.handoffForgotten {
			return true
		}
	}
	return false
}

// lost records that t no longer trusts its lock.
func (m *model) lost(s *world, t token) {
	d := m.drive(s, m.of[t])
	d.queue.lost(tokens[t], d.now)
	d.done(s)
}

// beginHandoff returns the successor for t's release.
func (m *model) beginHandoff(s *world, t token) (next token, ticket bool) {
	d := m.drive(s, m.of[t])
	w, inbox := d.queue.beginHandoff(tokens[t], d.now)
	d.done(s)
	if w == nil {
		return 0, false
	}
	next, ticket = d.tokenOf(w), inbox != protocol.NoInbox
	s.w[next].queued = s.w[next].queued || ticket && !m.flaws.ticketForgotten
	return next, ticket
}

// endHandoff delivers the result of a handoff to t.
func (m *model) endHandoff(s *world, t token, r messageState, failed bool) {
	if t == 0 || s.w[t].phase == dead {
		return
	}
	w := &s.w[t]
	if w.phase != waiting {
		m.endHandoffAfterExit(s, t, failed || r.res != nothing)
		return
	}
	d := m.drive(s, m.of[t])
	if m.flaws.urgencyForgotten {
		d.waiters[t].urgent = false
	}
	next := [...]protocol.Next{nothing: protocol.NextNobody, granted: protocol.NextGranted, inQueue: protocol.NextQueued, refused: protocol.NextPassed}
	var err error
	if failed {
		err = errModelReply
	}
	d.queue.endHandoff(d.waiter(t), protocol.ReleaseReply{
		Next: next[r.res], Sent: d.at(r.late), Fence: 1, Server: serverTime(r.n), Left: -1,
	}, err, d.now)
	d.placed = r.place
	d.done(s)
	w.uncertain = w.uncertain || failed && !m.flaws.handoffForgotten
}

// endHandoffAfterExit handles a handoff whose waiter has left.
func (m *model) endHandoffAfterExit(s *world, t token, mayExist bool) {
	w := &s.w[t]
	switch {
	case !mayExist || m.flaws.handoffIgnoresExit:
	case w.phase == left || w.phase == undecided:
		w.toCleanUp = true
		w.toConfirm = w.toConfirm || m.inFlight(s, t)
	case !m.flaws.cleanupHandsOff:
		w.toSettle = true
	}
}

func (m *model) pushed(s *world, q messageState) {
	if w := &s.w[q.tok]; !w.known || w.phase != waiting {
		return
	}
	d := m.drive(s, m.of[q.tok])
	w := d.waiter(q.tok)
	if !w.registered.none() {
		// A late grant implies an old registration, unless the ticket was
		// registered again after the grant.
		newer := w.registered.server != 0 && q.n <= s.w[q.tok].regN
		w.registered.sent = d.at(q.late && !newer)
		if m.flaws.stalePush && newer {
			w.registered.server = 0
		}
	}
	d.queue.pushed(w, Grant{Fence: serverTime(q.n), Server: serverTime(q.n)}, d.now)
	d.done(s)
}

func (m *model) wakeHeads(s *world, p int, live bool) {
	d := m.drive(s, p)
	d.queue.inboxChanged(&d.inbox, live, d.now)
	d.done(s)
}

// endAttempt delivers the reply to an attempt, or its failure.
func (m *model) endAttempt(s *world, r messageState, err error) {
	w := &s.w[r.tok]
	w.awaitingReply = false
	d := m.drive(s, m.of[r.tok])
	if m.flaws.urgencyForgotten {
		d.waiters[r.tok].urgent = false
	}
	a := protocol.AcquireReply{Sent: d.at(false), Server: serverTime(r.n), Left: -1}
	switch {
	case err != nil:
	case r.res == granted && r.late && !m.flaws.lateTrusted: // the key needs cleanup
		w.uncertain = true
		err = errModelLate
	default:
		a.Acquired, a.Queued = r.res == granted, r.res == inQueue
	}
	fatal := d.queue.endAttempt(d.waiter(r.tok), a, err, d.now)
	d.placed = r.place
	d.done(s)
	if a.Acquired || fatal != nil {
		m.leave(s, r.tok, a.Acquired)
	}
}

var (
	errModelLate  = errors.New("the lease is over")
	errModelReply = transport.NoReply(time.Second)
)

// driver holds the real Queue of one process, rebuilt from the world for each
// event.
type driver struct {
	m       *model
	p       int
	now     time.Time
	queue   Queue
	waiters [maxWaiters + 1]Waiter
	inbox   Inbox
	placed  uint8 // place reported by the current reply
}

// tokens maps each token to its Waiter.Token.
var tokens = [maxWaiters + 1]string{"", "1", "2", "3", "4"}

const modelTTL = time.Hour

// serverTime returns the server's clock at a token's nth grant.
func serverTime(n uint8) int64 { return 1000 + int64(n) }

// at returns the start of a lease that is valid or, if late, expired.
func (d *driver) at(late bool) time.Time {
	if late {
		return d.now.Add(-2 * modelTTL)
	}
	return d.now.Add(-time.Second)
}

func (d *driver) waiter(t token) *Waiter { return &d.waiters[t] }

func (d *driver) tokenOf(w *Waiter) token {
	return token(slices.Index(tokens[:], w.Token))
}

var modelNow = time.Unix(1_800_000_000, 0)

// drive builds the queue of process p.
func (m *model) drive(s *world, p int) *driver {
	d := m.driver // reused because it is large
	d.m, d.p, d.now, d.placed = m, p, modelNow, 0
	clear(d.waiters[:])
	in := s.procs[p]
	d.inbox.ID = "inbox"
	d.inbox.live.Store(in.live)
	d.queue = Queue{poll: time.Minute, holder: tokens[in.holder], contended: in.seen, turn: d.now, place: int64(in.place)}
	for t := token(1); int(t) <= m.tokens(); t++ {
		if m.of[t] == p {
			d.waiters[t] = Waiter{Token: tokens[t], TTL: modelTTL, queue: &d.queue}
			if s.w[t].phase == waiting {
				d.loadWaiter(s, t)
			}
		}
	}
	if d.queue.needsInbox() {
		d.queue.inbox = &d.inbox
	}
	return d
}

// loadWaiter adds t to the queue in the state that s records.
func (d *driver) loadWaiter(s *world, t token) {
	w, ws := &d.waiters[t], &s.w[t]
	w.joined, w.state, w.urgent = d.at(false), ws.state, ws.urgent
	switch ws.due {
	case atOnce:
		w.due = d.now
	case polls:
		w.due = d.now.Add(time.Minute)
	}
	if ws.known {
		w.ticketed = d.at(false)
	}
	switch ws.reg {
	case unanswered:
		w.registered = registration{sent: d.at(false)}
	case registered:
		w.registered = registration{sent: d.at(false), server: serverTime(ws.regN)}
	}
	if ws.grants != noGrant {
		w.grant = &Grant{Fence: 1, Anchor: d.at(ws.grants == lateGrant)}
	}
	d.queue.waiters.add(w)
	d.queue.head = d.queue.waiters.first
}

// done writes the queue's state back to s.
func (d *driver) done(s *world) {
	in := &s.procs[d.p]
	in.holder = token(slices.Index(tokens[:], d.queue.holder))
	in.seen = d.queue.contended && !d.queue.empty()
	switch {
	case d.queue.place == 0:
		in.place = 0
	case in.place == 0:
		in.place = d.placed
	}
	for t := token(1); int(t) <= d.m.tokens(); t++ {
		if d.m.of[t] == d.p && s.w[t].phase == waiting {
			d.storeWaiter(s, t)
		}
	}
}

// storeWaiter writes t's state back to s. A polling waiter's pause counts as
// "at once".
func (d *driver) storeWaiter(s *world, t token) {
	w, ws := &d.waiters[t], &s.w[t]
	ws.state, ws.urgent, ws.known = w.state, w.urgent, !w.ticketed.IsZero()
	switch {
	case w.due.IsZero() || ws.awaitingReply && !w.urgent:
		ws.due = never
	case w.due.After(d.now) && w.state != polling:
		ws.due = polls
	default:
		ws.due = atOnce
	}
	before := ws.reg
	switch {
	case w.registered.none():
		ws.reg, ws.regN = unregistered, 0
	case w.registered.server != 0:
		ws.reg, ws.regN = registered, uint8(w.registered.server-serverTime(0))
	default:
		if ws.reg = unanswered; before != unanswered {
			ws.regN = ws.given
		}
	}
	switch {
	case w.grant == nil:
		ws.grants = noGrant
	case w.Trusts(*w.grant, d.now):
		ws.grants = freshGrant
	default:
		ws.grants = lateGrant
	}
}

func (m *model) attempt(s *world, t token) {
	d := m.drive(s, m.of[t])
	a := d.queue.beginAttempt(d.waiter(t), &d.inbox, d.now)
	q := messageState{kind: acquireRequest, tok: t, ticket: a.Inbox != "", place: uint8(cmp.Or(a.Arrival, a.Place))}
	w := &s.w[t]
	w.queued = w.queued || q.ticket
	w.awaitingReply = true
	d.done(s)
	s.send(q)
}

// abandon stops t from waiting for its attempt, which timed out if failed is
// set.
func (s *world) abandon(t token, failed bool) {
	for i := range s.net {
		q := &s.net[i]
		if q.tok != t || q.orphan {
			continue
		}
		switch q.kind {
		case acquireRequest:
			q.orphan, q.failed = true, failed
		case acquireReply:
			*q = messageState{}
		}
	}
	s.w[t].awaitingReply, s.w[t].uncertain = false, true
}

func (m *model) accept(s *world, t token) {
	w := &s.w[t]
	if w.awaitingReply {
		s.abandon(t, false)
	}
	d := m.drive(s, m.of[t])
	g, _ := d.queue.next(d.waiter(t), d.now)
	if d.waiter(t).Trusts(*g, d.now) || m.flaws.lateTrusted {
		d.done(s)
		m.leave(s, t, true)
		return
	}
	w.queued = true
	d.queue.retryNow(d.waiter(t), d.now)
	d.done(s)
}

func (m *model) cancel(s *world, t token) {
	if s.w[t].awaitingReply {
		s.abandon(t, false)
	}
	m.leave(s, t, false)
}

// releaseOnce sends one release. A cleanup release carries no handoff.
func (m *model) releaseOnce(s *world, t token, cleanup bool) {
	q := messageState{kind: releaseRequest, tok: t, cleanup: cleanup, inTime: s.w[t].valid && !cleanup}
	if !cleanup || m.flaws.cleanupHandsOff {
		q.next, q.ticket = m.beginHandoff(s, t)
	}
	s.send(q)
}

// releaseFailed handles a release that timed out.
func (m *model) releaseFailed(s *world, r messageState) {
	m.endHandoff(s, r.next, r, true)
	w := &s.w[r.tok]
	switch {
	case w.phase == dead:
	case r.cleanup:
		w.toCleanUp = true
	default:
		w.inTime = w.inTime || r.inTime
	}
}

func (m *model) releaseReplied(s *world, r messageState) {
	m.endHandoff(s, r.next, r, false)
	w := &s.w[r.tok]
	if r.cleanup && r.found {
		m.retryHead(s, m.of[r.tok])
	}
	if r.cleanup || w.phase != releasing {
		return
	}
	if !r.found && (!w.inTime || m.flaws.noSentInTime) && !w.lapsed {
		s.broken = truth
	}
	w.phase, w.valid, w.inTime, w.lapsed = done, false, false, false
}

func (m *model) retryHead(s *world, p int) {
	d := m.drive(s, p)
	if w := d.queue.head; w != nil {
		d.queue.retryNow(w, d.now)
	}
	d.done(s)
}

// settle schedules the final cleanup once all of t's requests have ended.
func (m *model) settle(s *world, t token) {
	w := &s.w[t]
	if !w.toConfirm && !w.toSettle || m.inFlight(s, t) {
		return
	}
	if w.toConfirm {
		w.toConfirm, w.toCleanUp = false, true
	}
	if w.toSettle && w.phase != releasing {
		w.toSettle = false
		w.toCleanUp = w.toCleanUp || w.phase != holding || !w.valid
	}
}

func (s *world) send(q messageState) {
	for i := range s.net {
		if s.net[i].kind == none {
			s.net[i] = q
			return
		}
	}
	panic("the net is too small")
}

// arrive executes a request or delivers a reply or push.
func (m *model) arrive(s *world, i int) {
	q := s.net[i]
	s.net[i] = messageState{}
	switch q.kind {
	case acquireRequest, releaseRequest:
		run := m.acquire
		if q.kind == releaseRequest {
			run = m.release
		}
		if a := run(s, q); !q.orphan {
			s.send(a)
		}
	case acquireReply:
		m.endAttempt(s, q, nil)
	case releaseReply:
		m.releaseReplied(s, q)
	case push:
		m.pushed(s, q)
	}
}

// lose drops a reply or push, or times a request out.
func (m *model) lose(s *world, i int) {
	q := s.net[i]
	switch q.kind {
	case acquireRequest:
		s.abandon(q.tok, true)
		m.endAttempt(s, messageState{tok: q.tok}, errModelReply)
	case releaseRequest:
		s.net[i].orphan, s.net[i].failed = true, true
		m.releaseFailed(s, q)
	case acquireReply:
		s.net[i] = messageState{}
		s.w[q.tok].uncertain = true
		m.endAttempt(s, messageState{tok: q.tok}, errModelReply)
	case releaseReply:
		s.net[i] = messageState{}
		m.releaseFailed(s, q)
	case push:
		s.net[i] = messageState{}
	}
}

// overdue marks every pending grant to t as late.
func (s *world) overdue(t token) {
	for i := range s.net {
		q := &s.net[i]
		q.late = q.late || q.grants() == t
	}
	if s.w[t].grants != noGrant {
		s.w[t].grants = lateGrant
	}
}

// grants returns the token to which q grants the lock, if any.
func (q messageState) grants() token {
	switch {
	case q.kind == push, q.kind == acquireReply && q.res == granted:
		return q.tok
	case q.kind == releaseReply && q.res == granted:
		return q.next
	}
	return 0
}

func (m *model) kill(s *world, p int) {
	for t := 1; t <= m.tokens(); t++ {
		if m.of[t] == p {
			s.w[t] = waiterState{phase: dead}
		}
	}
	for i := range s.net {
		q := &s.net[i]
		switch {
		case q.kind == none || m.of[q.tok] != p:
		case q.kind == acquireRequest || q.kind == releaseRequest:
			q.orphan = true
		default:
			*q = messageState{}
		}
	}
	s.procs[p] = procState{}
}

type op uint8

const (
	opArrive op = iota
	opCleanUp
	opNotice
	opSubscribe
	opConfirmed
	opForget
	opTake
	opFinish
	opAttempt
	opRelease
	opPoll
	opJoin
	opCancel
	opLapse
	opExpire
	opOverdue
	opLose
	opCut
	opSilence
	opKill
)

type event struct {
	op op
	i  uint8
}

// events returns every event that can happen next.
func (m *model) events(s *world, out []event) []event {
	out = out[:0]
	busy := m.busy(s)
	for i, q := range s.net {
		if q.kind == none || i > 0 && q == s.net[i-1] {
			continue
		}
		out = append(out, event{opArrive, uint8(i)})
		if s.budget.faults > 0 && !q.orphan {
			out = append(out, event{opLose, uint8(i)})
		}
	}
	for t := token(1); int(t) <= m.tokens(); t++ {
		out = m.waiterEvents(s, t, busy, out)
	}
	for p := range m.procs() {
		out = m.inboxEvents(s, p, out)
	}
	if s.key != 0 && !s.w[s.key].valid && (s.budget.lapses > 0 || s.w[s.key].phase == dead) {
		out = append(out, event{opExpire, 0})
	}
	return out
}

func (m *model) waiterEvents(s *world, t token, busy bool, out []event) []event {
	w := &s.w[t]
	add := func(ok bool, o op) {
		if ok {
			out = append(out, event{o, uint8(t)})
		}
	}
	add(w.toCleanUp, opCleanUp)
	switch w.phase {
	case idle:
		add(m.mayJoin(s, t), opJoin)
	case waiting:
		add(w.grants != noGrant, opTake)
		add(!w.awaitingReply && w.due == atOnce, opAttempt)
		add(!w.awaitingReply && w.due == polls && (!busy || s.budget.polls > 0) && !(m.flaws.noPoll && w.reg == registered), opPoll)
		add(s.budget.cancels > 0, opCancel)
	case undecided:
		add(true, opFinish)
	case holding:
		add(true, opRelease)
		add(w.valid && s.budget.lapses > 0, opLapse)
	case releasing:
		add(!s.releaseInFlight(t), opRelease)
		add(w.valid && s.budget.lapses > 0, opLapse)
	}
	add(s.budget.lapses > 0 && s.granting(t), opOverdue)
	return out
}

// mayJoin prunes symmetric states by fixing the order in which goroutines, and
// interchangeable processes, join.
func (m *model) mayJoin(s *world, t token) bool {
	before := t - 1
	if m.of[before] != m.of[t] && m.symmetric {
		before = token(1 + slices.Index(m.of[1:], m.of[before]))
	}
	return t == 1 || !m.symmetric && m.of[before] != m.of[t] || s.w[before].phase != idle
}

func (s *world) releaseInFlight(t token) bool {
	return slices.ContainsFunc(s.net[:], func(q messageState) bool {
		return q.tok == t && (q.kind == releaseRequest || q.kind == releaseReply) && !q.cleanup && !q.orphan
	})
}

// granting reports whether a valid grant is on its way to t.
func (s *world) granting(t token) bool {
	return s.w[t].grants == freshGrant || slices.ContainsFunc(s.net[:], func(q messageState) bool {
		return q.grants() == t && !q.late
	})
}

func (m *model) inboxEvents(s *world, p int, out []event) []event {
	in := s.procs[p]
	add := func(ok bool, o op) {
		if ok {
			out = append(out, event{o, uint8(p)})
		}
	}
	waits := m.head(s, p) != 0 && in.seen
	add(in.live && in.sub != subscribed, opNotice)
	add(!in.live && in.sub == absent && waits && !m.noInbox[p], opSubscribe)
	add(!in.live && in.sub == stale, opForget)
	add(!in.live && in.sub == subscribed, opConfirmed)
	if s.budget.faults > 0 {
		add(in.live && in.sub == subscribed, opCut)
		add(in.live && in.sub == subscribed, opSilence)
		add(m.kills && m.lives(s, p), opKill)
	}
	return out
}

func (m *model) lives(s *world, p int) bool {
	for t := 1; t <= m.tokens(); t++ {
		if m.of[t] == p && s.w[t].phase != idle && s.w[t].phase != dead {
			return true
		}
	}
	return false
}

// apply returns the state after e.
func (m *model) apply(s world, e event) world {
	t, p := token(e.i), int(e.i)
	switch e.op {
	case opArrive:
		m.arrive(&s, p)
	case opCleanUp:
		s.w[t].toCleanUp = false
		m.releaseOnce(&s, t, true)
	case opTake:
		m.accept(&s, t)
	case opFinish:
		m.finish(&s, t)
	case opPoll:
		if m.busy(&s) {
			s.budget.polls--
		}
		m.attempt(&s, t)
	case opAttempt:
		m.attempt(&s, t)
	case opRelease:
		s.w[t].phase = releasing
		m.releaseOnce(&s, t, false)
	case opJoin:
		m.join(&s, t)
	case opCancel:
		s.budget.cancels--
		m.cancel(&s, t)
	default:
		m.applyEnvironment(&s, e)
	}
	for t := token(1); int(t) <= m.tokens(); t++ {
		m.settle(&s, t)
	}
	s.normalize(m)
	if s.broken == fine {
		s.broken = m.check(&s)
	}
	return s
}

// applyEnvironment applies lapses, faults and inbox events.
func (m *model) applyEnvironment(s *world, e event) {
	t, p := token(e.i), int(e.i)
	in := &s.procs[min(p, maxProcs-1)]
	switch e.op {
	case opLapse:
		s.budget.lapses--
		s.w[t].valid = false
		if s.w[t].phase == holding {
			s.w[t].lapsed = true
			m.lost(s, t)
		}
	case opExpire:
		m.expire(s)
	case opOverdue:
		s.budget.lapses--
		s.overdue(t)
	case opLose:
		s.budget.faults--
		m.lose(s, p)
	case opCut:
		s.budget.faults--
		in.sub = absent
	case opSilence:
		s.budget.faults--
		in.sub = stale
	case opKill:
		s.budget.faults--
		m.kill(s, p)
	case opNotice:
		in.live = false
		for i, q := range s.net {
			if q.kind == push && m.of[q.tok] == p {
				s.net[i] = messageState{}
			}
		}
		m.wakeHeads(s, p, false)
	case opForget:
		in.sub = absent
	case opSubscribe:
		in.sub = subscribed
	case opConfirmed:
		in.live = true
		m.wakeHeads(s, p, true)
	}
}

func (m *model) expire(s *world) {
	t := s.key
	s.key = 0
	if s.w[t].phase != dead {
		s.budget.lapses--
		s.w[t].lapsed = true
		s.overdue(t)
	}
}

// normalize gives equivalent states the same representation.
func (s *world) normalize(m *model) {
	var used [256]bool
	s.places(func(p *uint8) { used[*p] = true })
	var rank [256]uint8
	n := uint8(0)
	for p := 1; p < 64; p++ {
		if used[p] {
			n++
			rank[p] = n
		}
	}
	s.places(func(p *uint8) { *p = rank[*p] })
	for t := 1; t <= m.tokens(); t++ {
		s.forgetCounts(token(t))
		if w := &s.w[t]; w.phase == left || w.phase == done {
			w.lapsed = false
		}
	}
	for i := 1; i < maxNet; i++ {
		for j := i; j > 0 && s.net[j].pack() < s.net[j-1].pack(); j-- {
			s.net[j], s.net[j-1] = s.net[j-1], s.net[j]
		}
	}
}

// forgetCounts resets t's grant counters unless a push in flight needs them.
func (s *world) forgetCounts(t token) {
	for _, q := range s.net {
		if q.kind == push && q.tok == t {
			return
		}
	}
	s.w[t].given, s.w[t].regN = 0, 0
	for i := range s.net {
		q := &s.net[i]
		if q.kind == acquireReply && q.tok == t || q.kind == releaseReply && q.next == t {
			q.n = 0
		}
	}
}

// packed is a compact encoding of a world.
type packed [maxNet + maxWaiters + 3]uint32

func (s *world) pack() (p packed) {
	for i, q := range s.net {
		p[i] = q.pack()
	}
	for i, w := range s.w[1:] {
		p[maxNet+i] = w.pack()
	}
	rest := p[maxNet+maxWaiters:]
	for i, q := range s.queue {
		rest[0] |= (uint32(q.tok)<<4 | uint32(q.place)) << (8 * i)
	}
	for i, in := range s.procs {
		rest[1] |= (uint32(in.sub)<<8 | bits(in.live)<<7 | uint32(in.holder)<<4 | uint32(in.place)) << (10 * i)
	}
	b := s.budget
	rest[2] = bits(s.procs[0].seen, s.procs[1].seen, s.procs[2].seen)<<11 | uint32(s.key)<<8 | uint32(b.faults)<<6 | uint32(b.cancels)<<4 | uint32(b.lapses)<<2 | uint32(b.polls)
	return p
}

func (q messageState) pack() uint32 {
	return uint32(q.kind)<<21 | uint32(q.tok)<<18 | uint32(q.next)<<15 | uint32(q.res)<<13 | uint32(q.place)<<9 | uint32(q.n)<<7 |
		bits(q.ticket, q.cleanup, q.orphan, q.failed, q.inTime, q.found, q.late)
}

func (w waiterState) pack() uint32 {
	return uint32(w.state)<<24 | uint32(w.phase)<<21 | uint32(w.due)<<19 | uint32(w.grants)<<17 | uint32(w.reg)<<15 | uint32(w.regN)<<13 | uint32(w.given)<<11 |
		bits(w.urgent, w.awaitingReply, w.known, w.queued, w.uncertain, w.valid, w.inTime, w.lapsed, w.toCleanUp, w.toConfirm, w.toSettle)
}

func bits(flags ...bool) (n uint32) {
	for _, f := range flags {
		n <<= 1
		if f {
			n |= 1
		}
	}
	return n
}

// busy reports whether anything other than a poll is pending.
func (m *model) busy(s *world) bool {
	if s.net[maxNet-1].kind != none {
		return true
	}
	for t := 1; t <= m.tokens(); t++ {
		w := &s.w[t]
		if w.toCleanUp || w.toConfirm || w.toSettle || w.phase == releasing || w.phase == undecided ||
			w.phase == waiting && (w.grants != noGrant || w.awaitingReply || w.due == atOnce) {
			return true
		}
	}
	for p := range m.procs() {
		if in := s.procs[p]; m.head(s, p) != 0 && in.seen && !m.noInbox[p] && !(in.live && in.sub == subscribed) {
			return true
		}
	}
	return false
}

func (m *model) check(s *world) verdict {
	for t := token(1); int(t) <= m.tokens(); t++ {
		if s.trusts(t) && s.key != t {
			return exclusion
		}
	}
	if m.busy(s) {
		return fine
	}
	if m.leftBehind(s) {
		return nothingLeft
	}
	faultless := s.budget.faults == m.budget.faults && s.budget.lapses == m.budget.lapses
	if faultless && m.waits(s) && (s.key == 0 || s.w[s.key].phase != holding) {
		return wakeUp
	}
	return fine
}

func (m *model) leftBehind(s *world) bool {
	gone := func(t token) bool { return s.w[t].phase == left || s.w[t].phase == done }
	if s.key != 0 && gone(s.key) {
		return true
	}
	for _, q := range s.queue {
		if q.tok != 0 && (gone(q.tok) || s.w[q.tok].phase == holding) {
			return true
		}
	}
	return false
}

func (m *model) waits(s *world) bool {
	for p := range m.procs() {
		if m.head(s, p) != 0 {
			return true
		}
	}
	return false
}

// runToEnd continues from s without cancellations, faults or arrivals, and
// reports whether every waiter is served.
func (m *model) runToEnd(s world) (world, bool) {
	var events []event
	turn := 0
	for range 400 {
		if !m.waits(&s) && !m.busy(&s) {
			return s, true
		}
		s.budget = budget{polls: 1}
		events = m.events(&s, events)
		e, ok := nextFairEvent(events, &turn)
		if !ok {
			return s, false
		}
		if s = m.apply(s, e); s.broken != fine {
			return s, false
		}
	}
	return s, false
}

// nextFairEvent picks a pending delivery if there is one. Otherwise it rotates
// among attempts, polls, releases and expiries.
func nextFairEvent(events []event, turn *int) (event, bool) {
	for _, e := range slices.Backward(events) {
		if e.op < opAttempt {
			return e, true
		}
	}
	events = slices.DeleteFunc(events, func(e event) bool { return e.op == opJoin })
	if len(events) == 0 {
		return event{}, false
	}
	*turn++
	return events[*turn%len(events)], true
}

type step struct {
	from int32
	e    event
}

type search struct {
	m     *model
	seen  map[packed]struct{}
	steps []step
}

// explore visits all states, or stops at the first that breaks a property and
// returns it as a trace.
func (m *model) explore(limit int) (states int, broken verdict, trace string) {
	m.driver = new(driver)
	first := m.initial()
	x := search{m: m, seen: map[packed]struct{}{first.pack(): {}}, steps: []step{{from: -1}}}
	level, ids := []world{first}, []int32{0}
	var events []event
	for len(level) > 0 && len(x.steps) < limit {
		var nextLevel []world
		var nextIDs []int32
		for i := range level {
			events = m.events(&level[i], events)
			for _, e := range events {
				s := m.apply(level[i], e)
				seen := s.pack()
				if _, ok := x.seen[seen]; ok {
					continue
				}
				x.seen[seen] = struct{}{}
				x.steps = append(x.steps, step{ids[i], e})
				id := int32(len(x.steps) - 1)
				if s.broken != fine {
					return len(x.steps), s.broken, x.trace(id)
				}
				if !m.busy(&s) && m.waits(&s) {
					if end, ok := m.runToEnd(s); !ok {
						v := max(end.broken, wakeUp)
						return len(x.steps), v, x.trace(id) + "   final state without further faults: " + m.describeState(&end)
					}
				}
				nextLevel, nextIDs = append(nextLevel, s), append(nextIDs, id)
			}
		}
		level, ids = nextLevel, nextIDs
	}
	return len(x.steps), fine, ""
}

// trace replays and describes the events that led to a state.
func (x *search) trace(id int32) string {
	var es []event
	for ; x.steps[id].from >= 0; id = x.steps[id].from {
		es = append(es, x.steps[id].e)
	}
	slices.Reverse(es)
	var b strings.Builder
	s := x.m.initial()
	for i, e := range es {
		text := x.m.describe(&s, e)
		s = x.m.apply(s, e)
		fmt.Fprintf(&b, "%2d %-64s %s\n", i+1, text, x.m.describeState(&s))
	}
	return b.String()
}

func (m *model) describe(s *world, e event) string {
	switch e.op {
	case opArrive, opLose:
		q := s.net[e.i]
		verb := map[kind]string{acquireRequest: "executed", releaseRequest: "executed"}[q.kind]
		if verb == "" {
			verb = "arrives"
		}
		if e.op == opLose {
			verb = "LOST"
			if q.kind == acquireRequest || q.kind == releaseRequest {
				verb = "GIVEN UP (may be executed later)"
			}
		}
		return m.describeMessage(q) + ": " + verb
	case opNotice, opSubscribe, opConfirmed, opForget, opCut, opSilence, opKill:
		return m.letter(int(e.i)) + " " + map[op]string{
			opNotice: "notices that its inbox is down", opSubscribe: "subscribes", opConfirmed: "has its inbox live",
			opForget: "'s old subscription is forgotten by the server", opCut: "'s SUBSCRIPTION IS CUT",
			opSilence: "'s SUBSCRIPTION TURNS SILENT", opKill: "IS KILLED",
		}[e.op]
	case opExpire:
		return "the lease of " + m.name(s.key) + " ends on the server"
	}
	return m.name(token(e.i)) + " " + map[op]string{
		opCleanUp: "sends a cleanup release", opTake: "takes its grant", opFinish: "looks for a grant after leaving", opAttempt: "attempts", opPoll: "polls",
		opRelease: "releases", opJoin: "joins", opCancel: "is CANCELED", opLapse: "outlives its validity",
		opOverdue: "'s grant is overdue",
	}[e.op]
}

func (m *model) describeMessage(q messageState) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s of %s", [...]string{"", "attempt", "reply", "release", "release reply", "push"}[q.kind], m.name(q.tok))
	if q.cleanup {
		b.WriteString(" (cleanup)")
	}
	if q.next != 0 {
		fmt.Fprintf(&b, " with next %s", m.name(q.next))
	}
	if q.kind == acquireReply || q.kind == releaseReply {
		fmt.Fprintf(&b, " = %s", [...]string{"nothing", "granted", "queued", "not queued"}[q.res])
	}
	if q.orphan {
		b.WriteString(", abandoned")
	}
	if q.late {
		b.WriteString(", late")
	}
	return b.String()
}

func (m *model) describeState(s *world) string {
	var b strings.Builder
	b.WriteString("| key ")
	if s.key == 0 {
		b.WriteString("-")
	} else {
		b.WriteString(m.name(s.key))
	}
	b.WriteString(" queue")
	for _, q := range s.queue {
		if q.tok != 0 {
			fmt.Fprintf(&b, " %s@%d", m.name(q.tok), q.place)
		}
	}
	for t := token(1); int(t) <= m.tokens(); t++ {
		w := s.w[t]
		fmt.Fprintf(&b, " | %s %s", m.name(t), [...]string{"-", "waits", "leaves", "HOLDS", "releases", "done", "left", "dead"}[w.phase])
		if w.phase == holding && !w.valid {
			b.WriteString("(lapsed)")
		}
		if w.phase == waiting {
			b.WriteString([...]string{"", " due", " poll"}[w.due])
		}
	}
	return b.String()
}

const modelLimit = 16_000_000 // states; stops a runaway search

// modelCases run by default, except for the long ones, which run in CI.
// deepCases take minutes and run if REDISLOCK_MODEL is "deep".
var modelCases = []modelCase{
	{name: "2x2", m: model{of: []int{0, 0, 0, 1, 1}, symmetric: true, listening: true, budget: budget{polls: 1}}},
	{name: "2x2 cancel", m: model{of: []int{0, 0, 0, 1, 1}, symmetric: true, listening: true, budget: budget{cancels: 1}}},
	{name: "2+1 inboxes come up, cancel, poll", m: model{of: []int{0, 0, 0, 1}, budget: budget{cancels: 1, polls: 1}}},
	{name: "2+1 one without inbox, two cancels", m: model{of: []int{0, 0, 0, 1}, noInbox: [maxProcs]bool{true}, listening: true, budget: budget{cancels: 2}}},
	{long: true, name: "2+1 fault, cancel", m: model{of: []int{0, 0, 0, 1}, listening: true, budget: budget{faults: 1, cancels: 1}}},
	{name: "1+1 fault, two lapses, poll", m: model{of: []int{0, 0, 1}, listening: true, kills: true, budget: budget{faults: 1, lapses: 2, polls: 1}}},
	{name: "1+1 fault, lapse, cancel", m: model{of: []int{0, 0, 1}, listening: true, kills: true, budget: budget{faults: 1, cancels: 1, lapses: 1}}},
	{name: "3x1 fault", m: model{of: []int{0, 0, 1, 2}, symmetric: true, listening: true, kills: true, budget: budget{faults: 1}}},
}

var deepCases = []modelCase{
	{name: "1+1 two faults, lapse, cancel, poll", m: model{of: []int{0, 0, 1}, listening: true, kills: true, budget: budget{faults: 2, cancels: 1, lapses: 1, polls: 1}}},
	{name: "2+1 without inbox, fault, two cancels", m: model{of: []int{0, 0, 0, 1}, noInbox: [maxProcs]bool{true, true}, budget: budget{cancels: 2, faults: 1}}},
	{name: "2+1 one without inbox, fault, two cancels", m: model{of: []int{0, 0, 0, 1}, noInbox: [maxProcs]bool{true}, budget: budget{cancels: 2, faults: 1}}},
	{name: "2+1 reversed, two cancels", m: model{of: []int{0, 0, 0, 1}, reverse: true, listening: true, budget: budget{cancels: 2, polls: 1}}},
	{name: "2+1 lapse, cancel, poll", m: model{of: []int{0, 0, 0, 1}, listening: true, budget: budget{cancels: 1, lapses: 1, polls: 1}}},
	{name: "2+1 two faults", m: model{of: []int{0, 0, 0, 1}, listening: true, kills: true, budget: budget{faults: 2}}},
	{name: "2+1 fault, lapse, cancel", m: model{of: []int{0, 0, 0, 1}, listening: true, budget: budget{faults: 1, cancels: 1, lapses: 1}}},
	{name: "2x2 reversed, two cancels", m: model{of: []int{0, 0, 0, 1, 1}, reverse: true, symmetric: true, listening: true, budget: budget{cancels: 2}}},
	{name: "3x1 fault, cancel, lapse", m: model{of: []int{0, 0, 1, 2}, symmetric: true, listening: true, kills: true, budget: budget{faults: 1, cancels: 1, lapses: 1}}},
}

type modelCase struct {
	long bool
	name string
	m    model
}

func TestModel(t *testing.T) {
	if testing.Short() {
		t.Skip("takes some seconds")
	}
	cases := modelCases
	if os.Getenv("REDISLOCK_MODEL") == "deep" {
		cases = append(cases, deepCases...)
	}
	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			if c.long {
				redisserver.Long(t)
			}
			t.Parallel()
			start := time.Now()
			states, broken, trace := c.m.explore(modelLimit)
			t.Logf("%d states in %s", states, time.Since(start).Round(time.Millisecond))
			require.Equal(t, fine.String(), broken.String(), "\n"+trace)
			require.Less(t, states, modelLimit)
		})
	}
}

// TestModelFindsFlaws checks that each flaw breaks a property in a case that
// otherwise passes.
func TestModelFindsFlaws(t *testing.T) {
	for _, c := range []struct {
		name   string
		flaws  flaws
		in     string
		breaks verdict
	}{
		{"acquire is not idempotent", flaws{acquireForgets: true}, "2x2", nothingLeft},
		{"release does not compare the token", flaws{releaseUnchecked: true}, "2x2", exclusion},
		{"cleanup leaves the ticket in the queue", flaws{releaseKeepsOwn: true}, "2x2", nothingLeft},
		{"release serves its own process first", flaws{releasePrefers: true}, "2x2", order},
		{"no cleanup after giving up", flaws{leaveWithoutCleanup: true}, "2x2 cancel", nothingLeft},
		{"the next waiter is not promoted", flaws{leaveNoPromote: true}, "2x2 cancel", wakeUp},
		{"a handoff ignores that its waiter left", flaws{handoffIgnoresExit: true}, "2x2 cancel", nothingLeft},
		{"nothing is settled", flaws{neverSettles: true}, "2x2", nothingLeft},
		{"late grants are trusted", flaws{lateTrusted: true}, "1+1 fault, two lapses, poll", exclusion},
		{"dead tickets are served", flaws{deadServed: true}, "3x1 fault", order},
		{"a repeated release reports a loss", flaws{noSentInTime: true}, "2+1 fault, cancel", truth},
		{"a queued waiter never polls", flaws{noPoll: true}, "2+1 fault, cancel", wakeUp},

		{"leaving and taking the grant are not atomic", flaws{drainsLate: true}, "2x2 cancel", exclusion},
		{"an old push counts from a newer registration", flaws{stalePush: true}, "1+1 fault, two lapses, poll", exclusion},
		{"a waiter forgets its timed-out handoff", flaws{handoffForgotten: true}, "2+1 fault, cancel", nothingLeft},
		{"release says queued when it is not", flaws{falselyQueued: true}, "2+1 one without inbox, two cancels", wakeUp},
		{"cleanup hands off to the head", flaws{cleanupHandsOff: true}, "2x2", nothingLeft},
		{"a ticket is forgotten with its registration", flaws{ticketForgotten: true}, "2+1 fault, cancel", nothingLeft},
		{"settle does not wait for failed requests", flaws{settlesEarly: true}, "2+1 fault, cancel", nothingLeft},
		{"an old reply postpones an urgent retry", flaws{urgencyForgotten: true}, "2+1 inboxes come up, cancel, poll", wakeUp},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			i := slices.IndexFunc(modelCases, func(mc modelCase) bool { return mc.name == c.in })
			m := modelCases[i].m
			m.flaws = c.flaws
			states, broken, trace := m.explore(modelLimit)
			t.Logf("%s after %d states of %s\n%s", broken, states, c.in, trace)
			require.Equal(t, c.breaks.String(), broken.String())
		})
	}
}
