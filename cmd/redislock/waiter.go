package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/job"
)

// A waiter is the state of a subcommand that waits for names.
type waiter struct {
	*options
	names   []string
	startBy time.Time // the end of -wait; zero unless outages are outlasted
	locker  *redislock.Locker
	notices notices

	outageNotice   string // how the notice of outlastOutage begins, if there is no job
	outageReported bool   // outlastOutage has printed its notice
}

// connect sets w.locker, and checks that waiting cannot deadlock. If ctx ends,
// it returns the cause.
func (w *waiter) connect(ctx context.Context, opts ...redislock.Option) (err error) {
	opts = append(opts, redislock.WithLogger(slog.New(noticeHandler{w})))
	if w.locker, err = w.servers.connect(ctx, w.ttl.value, w.outlastOutage, opts...); err == nil {
		err = w.checkNesting(ctx)
	}
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// defaultMetadata identifies this holder. It omits the command's arguments,
// which may contain secrets.
func defaultMetadata(command string) string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	return fmt.Sprintf("%s/%d %s", host, os.Getpid(), command)
}

func (w *waiter) acquireOptions() []redislock.AcquireOption {
	opts := []redislock.AcquireOption{redislock.WithMetadata(w.metadata), redislock.WithMinHold(w.minHold.value)}
	switch {
	case w.try:
		opts = append(opts, redislock.WithWait(0))
	case !w.startBy.IsZero():
		opts = append(opts, redislock.WithWait(max(time.Until(w.startBy), 0)))
	case w.wait.given:
		opts = append(opts, redislock.WithWait(w.wait.value))
	}
	switch {
	case w.limit > 0:
		opts = append(opts, redislock.WithLimit(w.limit))
	case w.shared:
		opts = append(opts, redislock.WithShared())
	}
	return opts
}

// interruptible returns a context that a terminating signal cancels, until stop
// is called. The cause is the error to exit with.
func interruptible(signals <-chan job.Signal) (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(context.Background())
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case s := <-signals:
				if s.Terminates() {
					cancel(signalExit(s.Number, s.ToGroup))
				}
			case <-stopped:
				return
			}
		}
	})
	return ctx, sync.OnceFunc(func() {
		close(stopped)
		wg.Wait()
	})
}

func (w *waiter) acquireError(err error) error {
	if statusOf(err) != statusTaken {
		return w.servers.explain(err)
	}
	if holder := w.describeBlocker(); holder != "" {
		err = errors.New(holder)
	}
	return w.takenError(err)
}

// takenError returns the result of a run that found a name taken. With -E 0
// that is routine, and a message would make cron send mail.
func (w *waiter) takenError(reason error) error {
	if w.takenStatus == statusOK {
		reason = nil
	}
	return withStatus(w.takenStatus, reason)
}

// announceWait says once whom w waits for, if the wait lasts a second. The wait
// is over when stop is called.
func (w *waiter) announceWait() (stop func()) {
	if w.try { // Redis may be slow, but nobody is waited for
		return func() {}
	}
	ctx, stop := context.WithCancel(context.Background())
	go func() {
		for { // a look may fail, or fall between two holders
			select {
			case <-ctx.Done():
				return
			case <-time.After(time.Second):
			}
			if holder := w.describeBlocker(); holder != "" && ctx.Err() == nil {
				w.notices.addf("waiting: %s", holder)
				return
			}
		}
	}()
	return stop
}

// describeBlocker describes the first name that keeps w waiting, or returns "".
func (w *waiter) describeBlocker() string {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	var behindOthers string
	for _, name := range w.names {
		info, err := w.locker.Inspect(ctx, name)
		hasRoom := w.shared && info.Shared && !info.Revoked && (w.limit == 0 || info.Holders < w.limit)
		switch {
		case err != nil, !info.Held:
		case !hasRoom:
			return describeLock(info)
		case info.Waiters > 0 && behindOthers == "":
			behindOthers = describeLock(info) + "; waiters that came earlier go first"
		}
	}
	return behindOthers
}

func (w *waiter) warnOfFailedRelease(err error, lease time.Duration) {
	w.notices.addf("the release failed, so the name may stay taken for %s: %v", formatDuration(lease), err)
}
