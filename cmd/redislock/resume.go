package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/redislock/redislock"
)

func extend(o *options, args arguments) error {
	if !o.fixedTTL.given || o.file == "" {
		return usageErrorf("extend needs -ttl and -file, as in: redislock extend -ttl 1h -file staging.lock staging")
	}
	token, err := readLockFile(o.file)
	if err != nil {
		return err
	}
	ctx, name := context.Background(), args.all()[0]
	locker, err := o.servers.connect(ctx, o.fixedTTL.value, noRetry)
	if err != nil {
		return err
	}
	lock, err := locker.Resume(ctx, name, token, o.fixedTTL.value)
	if err == nil {
		err = o.spread(ctx, locker, lock)
	}
	if err != nil {
		return o.resumeError(locker, err)
	}
	lock.Detach()
	return nil
}

// spread gives every server of a quorum the lease of -ttl, which a majority has
// already. No renewal will follow to mend what the first request has missed: a
// vote that came after it, or a reader that must rejoin others.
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
	// A release needs no replicas, but under -replicas its Resume would.
	ctx := context.Background()
	locker, err := o.servers.connect(ctx, defaultTTL, noRetry, redislock.WithStrictReplicas(0, defaultTTL))
	if err != nil {
		return err
	}
	if err := releaseToken(ctx, locker, args.all()[0], token); err != nil {
		return o.resumeError(locker, err)
	}
	o.servers.drain(locker)
	if err := os.Remove(o.file); err != nil && !errors.Is(err, fs.ErrNotExist) {
		warnf("the lock is released, but %v", fileError("delete", o.file, err))
	}
	return nil
}

// releaseToken frees the lock that token holds. That takes a Resume, whose lease
// stays if the release fails. A lease just above the present one neither cuts
// the holder short nor blocks the name for much longer.
func releaseToken(ctx context.Context, locker *redislock.Locker, name, token string) error {
	info, err := locker.Inspect(ctx, name)
	if err != nil {
		return err
	}
	lock, err := locker.Resume(ctx, name, token, info.TTL+defaultTTL)
	if err != nil {
		return err
	}
	return lock.Release(ctx)
}

// resumeError returns the result of an extend or release that has failed.
func (o *options) resumeError(locker *redislock.Locker, err error) error {
	if !isLoss(err) {
		// No drain: if that freed the lock, a retry would report a loss.
		return o.servers.explain(err)
	}
	o.servers.drain(locker) // a revoked lock is freed in the background
	return withStatus(statusLost, fmt.Errorf("the token in %q does not hold the name, so the work may have overlapped another holder's: %w",
		o.file, o.servers.withLockName(err)))
}
