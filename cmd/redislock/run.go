package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/job"
)

// A runner is the state of the run subcommand.
type runner struct {
	*options
	names      []string
	tick       time.Time // zero without -once
	startBy    time.Time // the end of -wait; zero unless a run with -once may wait
	command    *exec.Cmd
	locker     *redislock.Locker
	supervisor *job.Supervisor
	notices    notices

	renewed        chan struct{} // signaled after each renewal
	renewalFailing atomic.Bool   // the last renewal failed
	outageReported bool          // outlastOutage has printed its notice
	aborted        bool          // the job was ended for lack of a lock, with a notice
	ctrlC          bool          // the whole process group received SIGINT
}

func run(o *options, args arguments) error {
	line, err := o.commandLine(args)
	if err != nil {
		return err
	}
	r := &runner{options: o, names: args.positional, renewed: make(chan struct{}, 1)}
	if o.once.given {
		r.tick = tickAt(time.Now(), o.once.value)
		if o.wait.given && !o.try {
			r.startBy = time.Now().Add(o.wait.value)
		}
	}
	if r.command, err = lookPath(line); err != nil {
		return err
	}
	r.metadata = cmp.Or(r.metadata, defaultMetadata(r.command))
	// A notice written to a closed pipe must not end this process.
	signal.Notify(make(chan os.Signal, 1), unix.SIGPIPE)
	warnOfCommandAmongNames(args)
	if r.supervisor, err = job.NewSupervisor(); err != nil {
		return withStatus(statusNotExecutable, err)
	}
	defer r.supervisor.Close()
	defer r.notices.flush()
	return r.run()
}

// commandLine validates the arguments of run and returns the command.
func (o *options) commandLine(args arguments) ([]string, error) {
	names := args.positional
	switch {
	case len(names) == 0:
		return nil, usageErrorf("run: a name is missing, as in: redislock run deploy -- ./deploy.sh")
	case !args.dashes && len(names) > 1:
		// This includes -c: "run job grep -c word" must not execute "word".
		return nil, missingDashes(args)
	case o.try && o.wait.given && args.has("try"):
		return nil, usageErrorf("run: -try and -wait exclude each other")
	case o.shared && o.minHold.value > 0:
		return nil, usageErrorf("run: -min-hold needs an exclusive lock, not -shared or -limit")
	case o.once.given && o.shared:
		return nil, usageErrorf("run: -once needs an exclusive lock, not -shared or -limit")
	case o.once.given && len(names) > 1:
		return nil, usageErrorf("run: -once takes one name")
	case o.shellLine != "" && args.dashes:
		return nil, usageErrorf("run: -c and a command after -- exclude each other")
	case o.shellLine != "":
		return []string{cmp.Or(os.Getenv("SHELL"), "/bin/sh"), "-c", o.shellLine}, nil
	case len(args.command) == 0:
		return nil, usageErrorf("run: the command is missing, as in: redislock run %s -- ./deploy.sh", redact(names[0]))
	}
	return args.command, o.checkFlockNames(args)
}

func missingDashes(args arguments) error {
	return usageErrorf("run: there is no -- before the command, as in: redislock run %s -- %s",
		redact(args.positional[0]), cmp.Or(redact(strings.Join(args.positional[1:], " ")), "./deploy.sh"))
}

// lookPath resolves a command as a shell does.
func lookPath(line []string) (*exec.Cmd, error) {
	path, err := exec.LookPath(line[0])
	switch {
	case err == nil, errors.Is(err, exec.ErrDot): // a dot in PATH is the user's choice
		return &exec.Cmd{Path: path, Args: line}, nil
	case errors.Is(err, exec.ErrNotFound), errors.Is(err, fs.ErrNotExist):
		return nil, withStatus(statusNotFound, fmt.Errorf("%s: command not found", maskPassword(line[0])))
	}
	return nil, withStatus(statusNotExecutable, fmt.Errorf("%s: %w", maskPassword(line[0]), maskPath(errors.Unwrap(err))))
}

// defaultMetadata identifies this holder. It omits the command's arguments,
// which may contain secrets.
func defaultMetadata(command *exec.Cmd) string {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	return fmt.Sprintf("%s/%d %s", host, os.Getpid(), filepath.Base(command.Args[0]))
}

// run acquires the locks, runs the job and releases them.
func (r *runner) run() (err error) {
	interrupted, stopSignals := r.interruptible()
	defer stopSignals()
	r.locker, err = r.servers.connect(interrupted, r.ttl.value, r.outlastOutage,
		redislock.WithObserver(r.observe), redislock.WithLogger(slog.New(noticeHandler{r})))
	if err == nil {
		err = r.checkNesting(interrupted)
	}
	if err != nil {
		return cmp.Or(context.Cause(interrupted), err)
	}

	ctx, stopWatching := r.watchCredentials(interrupted)
	announce := time.AfterFunc(time.Second, r.announceWait)
	stopWaiting := func() {
		announce.Stop()
		stopWatching()
		stopSignals()
	}
	hold := r.holdAll
	if r.once.given {
		hold = r.holdForTick
	}
	var result error
	err = hold(ctx, func(held context.Context, locks []*redislock.Lock) bool {
		stopWaiting()
		if ctx.Err() == nil {
			result = r.supervise(held, locks)
		}
		var exit *exitError
		return errors.As(result, &exit) && exit.status == statusOK && !r.aborted
	})
	stopWaiting()
	if errors.Is(err, errAbandoned) {
		return withStatus(statusOK, err)
	}
	r.servers.drain(r.locker)

	switch {
	case interrupted.Err() != nil:
		return context.Cause(interrupted)
	case ctx.Err() != nil:
		return r.servers.explain(context.Cause(ctx))
	case errors.Is(err, redislock.ErrNotRun):
		return r.acquireError(err)
	case r.aborted:
		return withStatus(statusLost, nil)
	case isLoss(err):
		return withStatus(statusLost,
			fmt.Errorf("the lock ended before the command, which may have run together with another: %w", err))
	case err != nil:
		r.notices.addf("the release failed, so the name may stay taken for %s: %v", formatDuration(max(r.ttl.value, r.minHold.value)), err)
	}
	return result
}

// work runs the job under locks, which has one lock for each of the runner's names.
type work func(held context.Context, locks []*redislock.Lock) (succeeded bool)

// holdAll calls work while it holds all names. It returns only errors of the locks.
func (r *runner) holdAll(ctx context.Context, work work) error {
	return r.locker.WithLocks(ctx, r.names, r.ttl.value, func(held context.Context, set *redislock.Locks) error {
		var locks []*redislock.Lock
		for _, name := range r.names {
			locks = append(locks, set.Lock(name))
		}
		work(held, locks)
		return nil
	}, r.acquireOptions()...)
}

func isLoss(err error) bool {
	return errors.Is(err, redislock.ErrLost) || errors.Is(err, redislock.ErrNotHeld)
}

func (r *runner) acquireOptions() []redislock.AcquireOption {
	opts := []redislock.AcquireOption{redislock.WithMetadata(r.metadata), redislock.WithMinHold(r.minHold.value)}
	switch {
	case r.try:
		opts = append(opts, redislock.WithWait(0))
	case !r.startBy.IsZero():
		opts = append(opts, redislock.WithWait(max(time.Until(r.startBy), 0)))
	case r.wait.given:
		opts = append(opts, redislock.WithWait(r.wait.value))
	}
	switch {
	case r.limit > 0:
		opts = append(opts, redislock.WithLimit(r.limit))
	case r.shared:
		opts = append(opts, redislock.WithShared())
	}
	return opts
}

// interruptible returns a context that a terminating signal cancels, until stop
// is called. The cause is the error to exit with.
func (r *runner) interruptible() (_ context.Context, stop func()) {
	ctx, cancel := context.WithCancelCause(context.Background())
	stopped := make(chan struct{})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			select {
			case s := <-r.supervisor.Signals():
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

func (r *runner) acquireError(err error) error {
	if statusOf(err) != statusTaken {
		return r.servers.explain(err)
	}
	if holder := r.describeBlocker(); holder != "" {
		err = errors.New(holder)
	}
	return r.takenError(err)
}

// takenError returns the result of a run that found a name taken. With -E 0
// that is routine, and a message would make cron send mail.
func (r *runner) takenError(reason error) error {
	if r.takenStatus == statusOK {
		reason = nil
	}
	return withStatus(r.takenStatus, reason)
}

// announceWait tells a user at a terminal what run is waiting for.
func (r *runner) announceWait() {
	if !isTerminal(os.Stderr) {
		return
	}
	if holder := r.describeBlocker(); holder != "" {
		r.notices.addf("waiting: %s", holder)
	}
}

// describeBlocker describes the first name that keeps run waiting, or returns
// "".
func (r *runner) describeBlocker() string {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	var behindOthers string
	for _, name := range r.names {
		info, err := r.locker.Inspect(ctx, name)
		hasRoom := r.shared && info.Shared && !info.Revoked && (r.limit == 0 || info.Holders < r.limit)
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
