package main

import (
	"cmp"
	"context"
	"fmt"
	"os"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/job"
)

func acquire(o *options, args arguments) error {
	switch {
	case !o.fixedTTL.given || o.file == "":
		return usageErrorf("acquire needs -ttl and -file, as in: redislock acquire -ttl 1h -file staging.lock staging")
	case o.try && o.wait.given:
		return usageErrorf("acquire: -try and -wait exclude each other")
	}
	ctx, stopSignals := interruptible(job.Interrupts())
	defer stopSignals()
	surviveClosedPipe()
	if err := checkNewFile(o.file); err != nil {
		return err
	}
	o.metadata = cmp.Or(o.metadata, defaultMetadata("acquire"))

	// Until the file exists, nobody else could release the lock. So the wait is
	// that of a run with a short lease.
	o.ttl.value = min(o.fixedTTL.value, defaultTTL)
	w := &waiter{options: o, names: args.all()}
	defer w.notices.flush()
	if err := w.connect(ctx); err != nil {
		return err
	}
	lock, err := w.awaitLock(ctx)
	if err != nil {
		return err
	}
	return w.handOver(ctx, lock)
}

// awaitLock acquires the only name, unless a signal ends interrupted.
func (w *waiter) awaitLock(interrupted context.Context) (*redislock.Lock, error) {
	ctx, stopWatching := w.watchCredentials(interrupted)
	stopAnnouncing := w.announceWait()
	lock, err := w.locker.Acquire(ctx, w.names[0], w.ttl.value, w.acquireOptions()...)
	stopAnnouncing()
	stopWatching()
	if err == nil {
		return lock, nil
	}
	w.servers.drain(w.locker)
	switch {
	case interrupted.Err() != nil:
		return nil, context.Cause(interrupted)
	case ctx.Err() != nil:
		return nil, w.servers.explain(context.Cause(ctx))
	}
	return nil, w.acquireError(err)
}

// handOver creates the file, and then leaves the lock with its full lease. After
// a failure it leaves neither.
func (w *waiter) handOver(ctx context.Context, lock *redislock.Lock) error {
	if err := createFile(w.file, formatLockFile(lock.Token(), lock.Fence())); err != nil {
		w.giveBack(lock)
		return fileError("create", w.file, err)
	}
	err := lock.Extend(ctx, w.fixedTTL.value)
	if err == nil {
		err = w.spread(ctx, w.locker, lock)
	}
	if err == nil && ctx.Err() == nil {
		lock.Detach()
		return nil
	}
	w.giveBack(lock)
	_ = os.Remove(w.file)
	switch {
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case isLoss(err): // no work has begun, so this is not statusLost
		return withStatus(statusTaken, fmt.Errorf("the lock ended before acquire was done: %w", w.servers.withLockName(err)))
	}
	return w.servers.explain(err)
}

// giveBack releases a lock that acquire cannot hand over.
func (w *waiter) giveBack(lock *redislock.Lock) {
	if err := lock.Release(context.Background()); err != nil && !isLoss(err) {
		w.warnOfFailedRelease(err, w.fixedTTL.value)
	}
	w.servers.drain(w.locker)
}
