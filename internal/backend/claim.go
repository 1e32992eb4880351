package backend

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock/internal/cleanup"
	"github.com/redislock/redislock/internal/lease"
	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// singleClaim is the claim on one Redis.
type singleClaim struct {
	s *Single
	protocol.Spec

	mu sync.Mutex
	cleanup.State
	held     bool             // granted and not yet released
	freed    bool             // released
	ticketed bool             // a ticket was sent
	inbox    string           // named by the last ticket; empty if none can be queued
	earlier  []string         // named by earlier tickets, which may be queued too
	kept     protocol.MinHold // of the release
	leased   time.Duration    // the TTL at release; Spec.TTL is part of the ticket and cannot change
	// ended is the context for cleanup. It is set once the claim is released or
	// undone, after which anything that it gets is given back.
	ended context.Context
}

func (c *singleClaim) Acquire(ctx context.Context, a AcquireAttempt) (r protocol.AcquireReply, err error) {
	if a.Ticket != "" {
		c.Offer(a.Inbox)
	}
	args := protocol.AcquireArgs{
		Token: c.Token, Value: c.Value(), TTL: c.TTL, Limit: c.Limit,
		Registration: a.Registration,
	}
	request := args.Request(c.s.cfg, c.s.replyTimeout(c.TTL), &c.Keys)
	request.Unbatched = a.Unbatched
	var call *transport.Call
	defer func() {
		if call == nil { // a client hook panicked
			c.MayGet(interrupted(request))
		} else if transport.MaybeExecuted(err) {
			c.MayGet(call)
		}
	}()
	var reply string
	call, reply, err = c.s.conn.SendUnless(ctx, request, a.Wake, a.Enough)
	if errors.Is(err, transport.ErrAbandoned) {
		c.MayGet(call)
		return protocol.AcquireReply{Overtaken: true}, nil
	}
	if err == nil {
		r, err = protocol.ParseAcquire(reply)
	}
	r.Sent = call.Sent
	switch {
	case errors.Is(err, transport.ErrNotReplicated):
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
	args := protocol.ReleaseArgs{Token: c.Token, Ticket: c.ticketText()}
	_, _, err := c.s.conn.Send(bounded, args.Request(c.s.cfg, cleanup.AttemptTimeout, &c.Keys))
	if err == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.MayExist = true
}

// ticketText returns the ticket that may be queued, or "".
func (c *singleClaim) ticketText() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inbox == "" {
		return ""
	}
	return c.TicketFor(c.inbox).Text(c.s.cfg.Prefix, &c.Keys, c.Token)
}

func (c *singleClaim) MayGet(call *transport.Call) {
	var inFlight []*transport.Call
	c.mu.Lock()
	c.Track(call)
	if c.ended != nil {
		inFlight = c.cleanUpOrDefer()
	}
	c.mu.Unlock()
	c.cleanUpAfter(inFlight)
}

func (c *singleClaim) Offer(inbox string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ticketed = true
	if inbox == protocol.NoInbox {
		return
	}
	if c.inbox != "" && c.inbox != inbox && !slices.Contains(c.earlier, c.inbox) {
		c.earlier = append(c.earlier, c.inbox)
	}
	c.inbox = inbox
}

func (c *singleClaim) Granted(fence, server int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = true
	if len(c.Calls) > 0 {
		c.Grant = cleanup.Grant{Fence: fence, Server: server, Arrival: time.Now()}
		c.Update()
	}
	if c.Settled() { // no ticket can be queued any longer
		c.ticketed, c.inbox = false, ""
	}
}

func (c *singleClaim) Adopt() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held = true
}

func (c *singleClaim) Extend(ctx context.Context, a ExtendAttempt) (r protocol.ExtendReply, err error) {
	limit := c.s.replyTimeout(a.TTL)
	if a.Limit > 0 {
		limit = min(limit, a.Limit)
	}
	args := protocol.ExtendArgs{Token: c.Token, TTL: a.TTL, Grow: a.Grow, Adopt: a.Adopt, From: a.From}
	request := args.Request(c.s.cfg, limit, &c.Keys)
	request.Unbatched = a.Unbatched
	call, reply, err := c.s.conn.Send(ctx, request)
	if err == nil {
		r, err = protocol.ParseExtend(reply)
	}
	if a.From != "" && transport.MaybeExecuted(err) {
		c.MayGet(call)
	}
	if a.Adopt && r.Held {
		c.Metadata, c.Keys.Shared = r.Metadata, r.Shared // no Lock reads them yet
	}
	r.Sent = call.Sent
	return r, err
}

// cleanUpOrDefer calls cleanUp, unless the lock was released with calls still in
// flight. It then returns those calls for cleanUpAfter, since their replies
// usually show that no cleanup is needed. c.mu must be held.
func (c *singleClaim) cleanUpOrDefer() (inFlight []*transport.Call) {
	if c.freed && c.InFlight() {
		return slices.Clone(c.Calls)
	}
	c.cleanUp()
	return nil
}

// cleanUpAfter calls cleanUp when all calls are done, if there are any.
func (c *singleClaim) cleanUpAfter(calls []*transport.Call) {
	if len(calls) == 0 {
		return
	}
	c.s.pending.Begin(c.Token.Text)
	whenAllDone(calls, func() {
		defer c.s.pending.End(c.Token.Text)
		c.mu.Lock()
		defer c.mu.Unlock()
		c.cleanUp()
	})
}

// Abandon does nothing, because this claim sends no requests on its own.
func (c *singleClaim) Abandon() {}

func (c *singleClaim) Undo(ctx context.Context) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended, c.Ending = ctx, true
	c.MayExist = c.MayExist || c.held || c.ticketed
	c.held = false
	c.cleanUp()
}

func (c *singleClaim) UndoLate(ctx context.Context) { c.released(ctx, false) }

// cleanUp gives the cleaner one task per ticket. c.mu must be held.
func (c *singleClaim) cleanUp() {
	c.Update()
	for _, inbox := range c.earlier {
		c.addTask(inbox, cleanup.State{MayExist: true, Lost: c.Lost, Calls: slices.Clone(c.Calls)})
	}
	c.earlier = nil
	if c.Clean() {
		return
	}
	c.addTask(c.inbox, c.State)
	c.State = cleanup.State{Grant: c.Grant, Ending: true}
}

func (c *singleClaim) addTask(inbox string, state cleanup.State) {
	task := &cleanup.Task{Ctx: c.ended, Keys: c.Keys, Token: c.Token, TTL: max(c.TTL, c.leased), Kept: c.kept, State: state}
	if inbox != "" {
		task.Ticket = c.TicketFor(inbox)
	}
	c.s.cleaner.Add(task)
}

// whenAllDone calls f as soon as all calls are done.
func whenAllDone(calls []*transport.Call, f func()) {
	var left atomic.Int32
	left.Store(int32(len(calls)))
	for _, c := range calls {
		c.WhenDone(func() {
			if left.Add(-1) == 0 {
				f()
			}
		})
	}
}

// interrupted returns a finished call for a request that a panic cut short.
// Either it has been executed or it never will be.
func interrupted(r transport.Request) *transport.Call {
	c := transport.NewCall(context.Background(), r)
	c.Err = transport.ErrInterrupted
	return c
}
