// Package leader elects one leader among the replicas of a service.
//
// The leader is the holder of a [redislock] lock, and candidates take over in
// order of arrival: at once if the leader steps down, and at the end of its
// lease if it crashes.
//
// A paused leader cannot know that its term has ended. Pass the term number
// with each write, and have the store reject numbers below the greatest it has
// seen.
package leader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/access"
	"github.com/redislock/redislock/internal/own"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/standby"
)

// ErrNotLeader is returned by [Election.IsLeader] outside a term.
var ErrNotLeader = errors.New("leader: not the leader")

// shortTerm is the length below which a term counts as a failed campaign.
// Otherwise candidates whose lead returns at once would pass the lock around
// hundreds of times a second.
const shortTerm = time.Second

// An Election campaigns on behalf of one candidate. Create it with [New]. It
// is safe for concurrent use.
type Election struct {
	locker  *redislock.Locker
	name    string
	ttl     time.Duration
	opts    []redislock.AcquireOption
	current atomic.Pointer[term] // nil unless lead is running
}

type term struct {
	ctx  context.Context
	lock *redislock.Lock
}

// New returns a candidate for the named lock. ttl is the leader's lease, and so
// the time for which a crash can leave the service without a leader. opts are
// those of [redislock.Locker.WithLock]; use [redislock.WithMetadata] to name
// the candidate.
//
// New sends nothing and leaves validation to Run. It panics if locker is nil.
func New(locker *redislock.Locker, name string, ttl time.Duration, opts ...redislock.AcquireOption) *Election {
	if locker == nil {
		panic("leader: New(nil): a Locker is needed")
	}
	opts = append(slices.Clip(opts), access.ForTerm.(redislock.AcquireOption), access.NoOutageWait.(redislock.AcquireOption))
	return &Election{locker: locker, name: strings.Clone(name), ttl: ttl, opts: opts}
}

// Run campaigns until ctx ends, and then returns ctx.Err(). It calls lead each
// time that the candidate is elected, and steps down when lead returns or
// panics. lead must return soon after its context ends, which happens when ctx
// ends or the lock is lost. term is the lock's fence, which grows from one term
// to the next; see [redislock.Lock.Fence].
//
// Run campaigns again after an outage, a lost term, or a lead that returned
// nil. The pause before that grows while campaigns fail or terms are very
// short. The Locker's logger gets one warning for each series of failed
// campaigns.
//
// Run stops at an error that waiting cannot fix, such as an invalid argument, a
// shared lock, a missing permission or a closed client. Rejected credentials
// stop it only if they have never worked during this Run. Run also returns an
// error that lead returned during a valid term, joined with ctx.Err() if ctx
// has ended. An error that only wraps ctx.Err() or the cause of ctx comes back
// as ctx.Err().
//
// Run panics if lead is nil. It passes a panic of lead on, and the next
// candidate takes over, so a panic that repeats ends all candidates in turn.
func (e *Election) Run(ctx context.Context, lead func(ctx context.Context, term int64) error) error {
	if lead == nil {
		panic("leader: Run(nil): a function is needed")
	}
	host := standby.NewHost(e.locker, e.name, e.ttl, e.opts)
	if host.Shared {
		return fmt.Errorf("leader: %w: a shared lock would elect several leaders", errors.ErrUnsupported)
	}
	defer host.Log.Wait(ctx)
	var backoff retry.Backoff
	for ctx.Err() == nil {
		led, err := e.campaign(ctx, host, lead)
		if err != nil {
			return withContextError(ctx, err)
		}
		if led >= shortTerm {
			backoff = retry.Backoff{}
		}
		retry.Sleep(ctx, backoff.Next())
	}
	return ctx.Err()
}

// campaign waits for one term, serves it and returns its length. It returns
// only errors that end Run.
func (e *Election) campaign(ctx context.Context, host *standby.Host, lead func(context.Context, int64) error) (led time.Duration, _ error) {
	failed := func(err error) error { return host.Failed(err, "redislock: a campaign fails; trying again") }
	if err := host.CheckCredentials(ctx); err != nil && ctx.Err() == nil {
		_ = failed(err) // WithLock decides, and tells the observer
	}
	elected := false
	var leadErr error // kept apart, since it may describe another lock
	err := e.locker.WithLock(ctx, e.name, e.ttl, func(ctx context.Context, lock *redislock.Lock) error {
		t, began := &term{ctx, lock}, time.Now()
		e.current.Store(t)
		defer e.current.CompareAndSwap(t, nil)
		leadErr = lead(ctx, lock.Fence())
		elected, led = true, time.Since(began)
		return nil
	}, e.opts...)
	switch {
	case elected, own.Is(err, redislock.ErrNotAcquired):
		host.Served()
	case ctx.Err() == nil:
		return 0, failed(err)
	}
	if own.Is(err, redislock.ErrLost) || own.Is(err, redislock.ErrNotHeld) {
		return led, nil
	}
	return led, leadErr
}

// withContextError makes err match ctx.Err() if ctx has ended.
func withContextError(ctx context.Context, err error) error {
	switch {
	case ctx.Err() == nil:
		return err
	case standby.OnlyCancellation(ctx, err):
		return ctx.Err()
	case own.Is(err, ctx.Err()):
		return err
	}
	return fmt.Errorf("%w; %w", err, ctx.Err())
}

// IsLeader returns nil during a term of this candidate, and [ErrNotLeader]
// otherwise. It checks the lease on the local clocks and sends nothing. It
// implements the Elector interface of gocron.
func (e *Election) IsLeader(context.Context) error {
	if t := e.current.Load(); t == nil || t.ctx.Err() != nil || t.lock.Err() != nil {
		return ErrNotLeader
	}
	return nil
}

// Leader asks Redis for the current leader, like [redislock.Locker.Inspect].
// Metadata names the leader and Fence is its term. On a quorum, Fence may be
// slightly greater than the term. Token is empty if there is no leader.
func (e *Election) Leader(ctx context.Context) (redislock.Info, error) {
	return e.locker.Inspect(ctx, e.name)
}
