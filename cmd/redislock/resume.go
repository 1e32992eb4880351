package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"

	"github.com/redislock/redislock"
)

// A step is the state of extend or release. It catches no terminating signal,
// since it has nothing to undo.
type step struct{ waiter }

func newStep(o *options) *step {
	surviveClosedPipe()
	return &step{waiter{options: o, startBy: time.Now().Add(o.wait.value), outageNotice: "the request failed"}}
}

// retry is like outlastOutage, but a lost lock is final.
func (s *step) retry(ctx context.Context, request func() error) error {
	defer s.notices.flush()
	var last error
	err := s.outlastOutage(ctx, func() error {
		if last = request(); isLoss(last) {
			return nil
		}
		return last
	})
	return cmp.Or(err, last)
}

func extend(o *options, args arguments) error {
	if !o.fixedTTL.given || o.file == "" {
		return usageErrorf("extend needs -ttl and -file, as in: redislock extend -ttl 1h -file staging.lock staging")
	}
	token, err := readLockFile(o.file)
	if err != nil {
		return err
	}
	s := newStep(o)
	ctx, name := context.Background(), args.all()[0]
	locker, err := o.servers.connect(ctx, o.fixedTTL.value, s.retry)
	if err != nil {
		return err
	}
	lock, err := s.resume(ctx, locker, name, token, func(time.Duration) time.Duration { return o.fixedTTL.value })
	if err == nil {
		err = s.retry(ctx, func() error { return o.spread(ctx, locker, lock) })
	}
	if err != nil {
		return o.resumeError(locker, err)
	}
	lock.Detach()
	return nil
}

// resume adopts the lock that token holds. ttl returns the new lease, given what
// is left of the name's.
//
// It inspects the name first. On a quorum, even a Resume that fails would prolong
// the token on a server that has kept it. Inspect shows no token for a shared or
// revoked name, so there only Resume can tell.
func (s *step) resume(ctx context.Context, locker *redislock.Locker, name, token string, ttl func(left time.Duration) time.Duration) (*redislock.Lock, error) {
	var info redislock.Info
	err := s.retry(ctx, func() (err error) {
		info, err = locker.Inspect(ctx, name)
		return err
	})
	if err != nil {
		return nil, err
	}
	if info.Token != token && !info.Shared && !info.Revoked {
		return nil, fmt.Errorf("%q: %w", name, redislock.ErrNotHeld)
	}
	// Inspecting again would let each failed attempt add to the lease.
	var lock *redislock.Lock
	err = s.retry(ctx, func() (err error) {
		lock, err = locker.Resume(ctx, name, token, ttl(info.TTL))
		return err
	})
	return lock, err
}

// spread extends the lock again, so that every server of a quorum has the full
// lease. The first request can miss a server whose vote came late, or that has
// lost a reader, and no renewal will follow.
//
// It must precede Detach, which stops the lock from taking more servers.
func (o *options) spread(ctx context.Context, locker *redislock.Locker, lock *redislock.Lock) error {
	if !o.servers.isQuorum() {
		return nil
	}
	// A frozen server must not use up a short lease.
	patience, cancel := context.WithTimeout(ctx, o.fixedTTL.value/10)
	defer cancel()
	o.servers.drainUntil(patience, locker)
	defer o.servers.drainUntil(patience, locker)
	return lock.Extend(ctx, o.fixedTTL.value)
}

func release(o *options, args arguments) error {
	if o.file == "" {
		return usageErrorf("release needs -file, as in: redislock release -file staging.lock staging")
	}
	token, err := readLockFile(o.file)
	if errors.Is(err, fs.ErrNotExist) {
		return withStatus(statusOK, fmt.Errorf("there is nothing to release, since %q does not exist", o.file))
	}
	if err != nil {
		return err
	}
	s := newStep(o)
	// A release needs no replicas, but under -replicas its Resume would.
	ctx, name := context.Background(), args.all()[0]
	locker, err := o.servers.connect(ctx, defaultTTL, s.retry, redislock.WithStrictReplicas(0, defaultTTL))
	if err != nil {
		return withReleaseAdvice(err)
	}
	// This lease stays if the release fails, so it must not cut the holder short. For a
	// reader, left is the longest lease of any holder, since its own is unknown.
	lock, err := s.resume(ctx, locker, name, token, func(left time.Duration) time.Duration { return left + defaultTTL })
	if err == nil {
		// Only this handle knows that an unanswered attempt may have freed the lock.
		err = s.retry(ctx, func() error { return lock.Release(ctx) })
	}
	if err != nil {
		return withReleaseAdvice(o.resumeError(locker, err))
	}
	o.servers.drain(locker)
	if err := os.Remove(o.file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		warnf("the lock is released, but %v", fileError("delete", o.file, err))
	}
	return nil
}

// withReleaseAdvice adds how to free the name if err has statusNoRedis.
func withReleaseAdvice(err error) error {
	var exit *exitError
	if !errors.As(err, &exit) || exit.status != statusNoRedis {
		return err
	}
	return withStatus(statusNoRedis, fmt.Errorf("%w\nthe name may stay taken until its lease ends: "+
		"repeat this release, or use redislock break if redislock show still lists this holder", err))
}

// resumeError returns the result of an extend or release that has failed.
func (o *options) resumeError(locker *redislock.Locker, err error) error {
	if !isLoss(err) {
		// No drain: if that freed the lock, a retry would report a loss.
		return o.servers.explain(err)
	}
	o.servers.drain(locker) // a revoked lock is freed in the background
	return withStatus(statusLost, fmt.Errorf(
		"cannot use the token in %q: %w; the work may have overlapped another holder's, unless acquire used a different name, -prefix or Redis",
		o.file, o.servers.withLockName(err)))
}
