package backend

import (
	"context"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

func (c *singleClaim) Release(ctx context.Context, a ReleaseAttempt) (protocol.ReleaseReply, error) {
	request := c.beginRelease(a)
	var call *transport.Call
	defer func() {
		if call == nil && a.Next.To != nil { // a client hook panicked
			a.Next.To.MayGet(interrupted(request))
		}
	}()
	call, reply, err := c.s.conn.Send(ctx, request)
	return c.endRelease(ctx, a.Next.To, call, reply, err)
}

func (c *singleClaim) StartRelease(ctx context.Context, a ReleaseAttempt, done func(protocol.ReleaseReply, error)) {
	call := c.s.conn.Start(ctx, c.beginRelease(a))
	call.WhenDone(func() {
		reply, err := c.s.conn.Result(ctx, call)
		done(c.endRelease(ctx, a.Next.To, call, reply, err))
	})
}

// beginRelease records an attempt to release and returns its request.
func (c *singleClaim) beginRelease(a ReleaseAttempt) transport.Request {
	c.mu.Lock()
	c.kept, c.leased = a.Kept, a.TTL
	// The release frees whatever earlier requests have left, except a ticket.
	c.Update()
	c.MayExist = c.MayExist && c.inbox != ""
	c.Ending = true
	c.mu.Unlock()

	args := protocol.ReleaseArgs{Token: c.Token, Next: a.Next.Ticket, Kept: a.Kept}
	if a.Next.To != nil {
		a.Next.To.Offer(a.Next.Inbox)
		args.TTL = a.Next.TTL
		args.Enqueue = a.Next.Inbox != protocol.NoInbox
	}
	request := args.Request(c.s.cfg, c.s.replyTimeout(a.TTL), &c.Keys)
	request.Unbatched, request.WriteHook = a.Unbatched, a.WriteHook
	return request
}

// endRelease records the outcome of call. successor may be nil.
func (c *singleClaim) endRelease(ctx context.Context, successor Claim, call *transport.Call, reply string, err error) (r protocol.ReleaseReply, _ error) {
	if err == nil {
		r, err = protocol.ParseRelease(reply)
	}
	r.Sent = call.Sent
	switch {
	case err == nil:
		c.released(ctx, r.Found)
	case successor != nil && transport.MaybeExecuted(err):
		successor.MayGet(call)
	}
	return r, err
}

// released cleans up after acquire requests that the grant overtook. If one
// runs after the release, it takes the lock or joins the queue with a token
// that has no owner. A lock that ends without a release gets no such cleanup,
// because another process may have resumed its token.
//
// If found is false, the lock may have been lost, and a late request may have
// queued a ticket before the release.
func (c *singleClaim) released(ctx context.Context, found bool) {
	c.mu.Lock()
	c.held, c.freed, c.ended = false, true, ctx
	c.Ending = true // another claim may have sent the release
	c.MayExist = c.MayExist || !found && c.inbox != ""
	inFlight := c.cleanUpOrDefer()
	c.mu.Unlock()
	c.cleanUpAfter(inFlight)
}
