package backend

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// singleClaim is the claim on one Redis.
type singleClaim struct {
	s *Single
	protocol.Spec

	mu sync.Mutex
	// State tracks only the requests that were unanswered.
	cleanup.State
	present bool     // the token may have a lock or ticket that it knows of
	inbox   string   // named by the last ticket; empty if none can be queued
	earlier []string // named by earlier tickets, which may be queued too

	releasing bool             // a release has been attempted
	kept      protocol.MinHold // of the release
	leased    time.Duration    // the TTL at release; Spec.TTL is part of the ticket and cannot change

	// ended is the context for cleanup. It is set once the claim is released or
	// undone, after which anything that it gets is given back.
	ended context.Context
}

func (c *singleClaim) Acquire(ctx context.Context, a AcquireAttempt) (r protocol.AcquireReply, err error) {
	if a.Ticket != "" {
		c.ticketSent(a.Inbox)
	}
	args := protocol.AcquireArgs{
		Token: c.Token, Value: c.Value(), TTL: c.TTL, Limit: c.Limit,
		Registration: a.Registration,
	}
	request := args.Request(c.s.cfg, c.s.replyTimeout(c.TTL), &c.Keys)
	request.Unbatched = a.Unbatched
	send := transport.Conn.Send
	if a.Waiting {
		send = transport.Conn.SendTimed
	}
	call, reply, err := send(c.s.conn, ctx, request)
	if err == nil {
		r, err = protocol.ParseAcquire(reply)
	}
	r.Sent = call.Sent
	c.mu.Lock()
	// After an error, the call's own outcome says whether it has left a ticket.
	c.present = c.present || r.Acquired || err == nil && a.Ticket != ""
	c.mu.Unlock()
	switch {
	case failure.MaybeExecuted(err):
		c.trackUnanswered(call)
	case own.Is(err, failure.ErrNotReplicated):
		c.releaseUnreplicated(ctx)
	case r.Acquired && lease.From(r.Sent, c.TTL).Remaining(time.Now()) <= 0:
		err = ErrLate // the key may remain and needs cleanup
	}
	return r, err
}

// releaseUnreplicated frees a lock that too few replicas acknowledged, before
// the caller sees the error.
func (c *singleClaim) releaseUnreplicated(ctx context.Context) {
	bounded, cancel := context.WithTimeout(ctx, cleanup.AttemptTimeout)
	defer cancel()
	c.mu.Lock()
	args := protocol.ReleaseArgs{Token: c.Token, Ticket: c.ticketText()}
	c.mu.Unlock()
	if _, _, err := c.s.conn.Send(bounded, args.Request(c.s.cfg, cleanup.AttemptTimeout, &c.Keys)); err != nil {
		c.Adopt()
	}
}

// ticketText returns the ticket that may be queued, or "". c.mu must be held.
func (c *singleClaim) ticketText() string {
	return c.ticketFor(c.inbox).Text(c.s.cfg.Prefix, &c.Keys, c.Token)
}

func (c *singleClaim) ticketFor(inbox string) *protocol.Ticket {
	if inbox == "" {
		return nil
	}
	return c.TicketFor(inbox)
}

// trackUnanswered records a call that may yet give the claim a lock or ticket.
func (c *singleClaim) trackUnanswered(call *transport.Call) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !c.releasing { // a release covers only what had ended before it
		c.Update()
	}
	c.Calls = append(c.Calls, call)
	if c.ended != nil {
		c.cleanUp(cleanup.LateRequest)
	}
}

// ticketSent records that a request is about to carry the claim's ticket, whose
// grant would be pushed to inbox.
func (c *singleClaim) ticketSent(inbox string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if inbox == protocol.NoInbox {
		return
	}
	if c.inbox != "" && c.inbox != inbox && !slices.Contains(c.earlier, c.inbox) {
		c.earlier = append(c.earlier, c.inbox)
	}
	c.inbox = inbox
}

func (c *singleClaim) Adopt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.present = true
}

func (c *singleClaim) Extend(ctx context.Context, a ExtendAttempt) (protocol.ExtendReply, error) {
	call, r, err := c.sendExtend(ctx, a, protocol.ExtendArgs{Token: c.Token, TTL: a.TTL, Grow: a.Grow, Adopt: a.Adopt, From: a.From})
	if a.From != "" && failure.MaybeExecuted(err) {
		c.trackUnanswered(call)
	}
	if a.Adopt && r.Held {
		c.Metadata, c.Keys.Shared = r.Metadata, r.Shared // no Lock reads them yet
	}
	if r.Sent = call.Sent; a.Grow || !r.Held {
		return r, err
	}
	if err := a.Confirm(r.Sent); err != nil || !r.Longer {
		return r, err
	}
	c.s.Coalesce(a.Burst)
	window := CutWindow(r.Sent, a.TTL)
	call, cut, err := c.sendExtend(ctx, a, protocol.ExtendArgs{Token: c.Token, TTL: a.TTL, CutBy: r.Server + window.Microseconds()})
	a.Cuts.Track(c.Token.Text, call, window)
	if cut.Longer {
		return r, failure.ErrCutTooLate
	}
	r.Held, r.Revoked = cut.Held, cut.Revoked
	return r, err
}

// sendExtend sends one request of an attempt to extend.
func (c *singleClaim) sendExtend(ctx context.Context, a ExtendAttempt, args protocol.ExtendArgs) (_ *transport.Call, r protocol.ExtendReply, _ error) {
	limit := c.s.replyTimeout(a.TTL)
	if a.Limit > 0 {
		limit = min(limit, a.Limit)
	}
	request := args.Request(c.s.cfg, limit, &c.Keys)
	request.Unbatched = a.Unbatched
	call, reply, err := c.s.conn.Send(ctx, request)
	if err == nil {
		r, err = protocol.ParseExtend(reply)
	}
	return call, r, err
}

// Abandon does nothing, because this claim sends no requests on its own.
func (c *singleClaim) Abandon() {}

// SawOtherHolder is always false. One server's evidence is in its last reply.
func (c *singleClaim) SawOtherHolder() bool { return false }

func (c *singleClaim) Undo(ctx context.Context, why cleanup.Reason) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended, c.MayExist = ctx, c.MayExist || c.present
	c.cleanUp(why)
}

func (c *singleClaim) UndoLate(ctx context.Context, kept protocol.MinHold) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.kept, c.releasing = kept, true
	c.released(ctx)
}

// released ends a claim whose lock is gone.
//
// Suppose that an attempt times out, the next one gets the lock, and the holder
// releases it. If the first runs only now, it takes the lock again with no owner.
// A lock that ends without a release gets no such cleanup, because another
// process may have resumed its token. c.mu must be held.
func (c *singleClaim) released(ctx context.Context) {
	c.ended, c.present = ctx, false
	c.cleanUp(cleanup.LateRequest)
}

// cleanUp gives the cleaner one task per ticket. It does so at every call, since
// a late handoff can queue an earlier ticket again. c.mu must be held.
func (c *singleClaim) cleanUp(why cleanup.Reason) {
	state := c.Take()
	for _, inbox := range c.earlier {
		c.addTask(why, inbox, cleanup.State{MayExist: true, Unanswered: state.Unanswered, Calls: slices.Clone(state.Calls)})
	}
	if !state.Clean() {
		c.addTask(why, c.inbox, state)
	}
}

func (c *singleClaim) addTask(why cleanup.Reason, inbox string, state cleanup.State) {
	task := &cleanup.Task{
		Ctx: c.ended, Reason: why, Keys: c.Keys, Token: c.Token,
		TTL: max(c.TTL, c.leased), Ticket: c.ticketFor(inbox), Kept: c.kept, State: state,
	}
	if c.releasing && !state.MayExist && len(state.Calls) > 0 { // a release has just been sent
		task.Due = time.Now().Add(cleanup.AttemptTimeout)
	}
	c.s.cleaner.Add(task)
}
