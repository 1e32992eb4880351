// Package leader elects one leader among the replicas of a service.
//
// The leader is the holder of a [redislock] lock, and candidates take over in
// order of arrival: at once if the leader steps down, and at the end of its
// lease if it crashes.
//
// A paused leader cannot know that its term has ended. Pass the term number with
// each write, and have the store reject numbers below the greatest it has seen.
package leader

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
)

// ErrNotLeader is returned by [Election.IsLeader] outside a term.
var ErrNotLeader = errors.New("leader: not the leader")

// The pause between campaigns doubles while they fail.
const (
	minPause = 10 * time.Millisecond
	maxPause = 500 * time.Millisecond
)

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
	return &Election{locker: locker, name: name, ttl: ttl, opts: slices.Clone(opts)}
}

// Run campaigns until ctx ends, and then returns ctx.Err(). It calls lead each
// time that the candidate is elected, and steps down when lead returns or
// panics. lead must return soon after its context ends, which happens when ctx
// ends or the lock is lost. term is the lock's fence, which is greater than that
// of every earlier term.
//
// Run campaigns again after an outage, a lost term, or a lead that returned nil.
// Failed campaigns are reported to the Locker's observer. Run stops at an error
// that waiting cannot fix, such as an invalid argument, a shared lock, a missing
// permission or a closed client. It also returns an error that lead returned
// during a valid term, joined with ctx.Err() if ctx has ended.
//
// Run panics if lead is nil.
func (e *Election) Run(ctx context.Context, lead func(ctx context.Context, term int64) error) error {
	if lead == nil {
		panic("leader: Run(nil): a function is needed")
	}
	if e.shared(ctx) {
		return fmt.Errorf("leader: %w: a shared lock would elect several leaders", errors.ErrUnsupported)
	}
	for pause := minPause; ctx.Err() == nil; pause = min(2*pause, maxPause) {
		elected, err := e.campaign(ctx, lead)
		if err != nil {
			return withContextError(ctx, err)
		}
		if elected {
			pause = minPause
		}
		select {
		case <-time.After(pause/2 + rand.N(pause/2)):
		case <-ctx.Done():
		}
	}
	return ctx.Err()
}

// shared reports whether the options, or the Locker's defaults, ask for a shared
// lock. Options are opaque, so it probes with Once, which rejects a shared lock
// first and the zero tick next. Either way, nothing is sent to Redis.
func (e *Election) shared(ctx context.Context) bool {
	nop := func(context.Context, *redislock.Lock) error { return nil }
	_, err := e.locker.Once(ctx, e.name, time.Time{}, e.ttl, nop, e.opts...)
	return errors.Is(err, errors.ErrUnsupported)
}

// campaign waits for one term and serves it. It returns only errors that end
// Run.
func (e *Election) campaign(ctx context.Context, lead func(context.Context, int64) error) (elected bool, _ error) {
	var leadErr error // kept apart, since it may describe another lock
	err := e.locker.WithLock(ctx, e.name, e.ttl, func(ctx context.Context, lock *redislock.Lock) error {
		t := &term{ctx, lock}
		e.current.Store(t)
		defer e.current.CompareAndSwap(t, nil)
		elected, leadErr = true, lead(ctx, lock.Fence())
		return nil
	}, e.opts...)
	switch {
	case !elected && isPermanent(err):
		return false, err
	case errors.Is(err, redislock.ErrLost), errors.Is(err, redislock.ErrNotHeld):
		return elected, nil
	}
	return elected, leadErr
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
// Metadata names the leader and Fence is its term, or on a quorum possibly a
// little more. Token is empty if there is no leader.
func (e *Election) Leader(ctx context.Context) (redislock.Info, error) {
	return e.locker.Inspect(ctx, e.name)
}
