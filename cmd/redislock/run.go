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
	command    *exec.Cmd
	locker     *redislock.Locker
	supervisor *job.Supervisor
	notices    notices

	renewed        chan struct{} // signaled after each renewal
	renewalFailing atomic.Bool   // the last renewal failed
	aborted        bool          // the job was ended for lack of a lock, with a notice
	ctrlC          bool          // the whole process group received SIGINT
}

func run(o *options, args arguments) error {
	line, err := o.commandLine(args)
	if err != nil {
		return err
	}
	r := &runner{options: o, names: args.positional, renewed: make(chan struct{}, 1)}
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
	r.locker, err = r.servers.connect(interrupted, r.ttl.value,
		redislock.WithObserver(r.observe), redislock.WithLogger(slog.New(outageHandler{r})))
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
	var result error
	err = r.locker.WithLocks(ctx, r.names, r.ttl.value, func(held context.Context, locks *redislock.Locks) error {
		stopWaiting()
		if ctx.Err() == nil {
			result = r.supervise(held, locks)
		}
		return nil
	}, r.acquireOptions()...)
	stopWaiting()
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
	case errors.Is(err, redislock.ErrLost), errors.Is(err, redislock.ErrNotHeld):
		return withStatus(statusLost,
			fmt.Errorf("the lock ended before the command, which may have run together with another: %w", err))
	case err != nil:
		r.notices.addf("the release failed, so the name may stay taken for %s: %v", formatDuration(max(r.ttl.value, r.minHold.value)), err)
	}
	return result
}

func (r *runner) acquireOptions() []redislock.AcquireOption {
	opts := []redislock.AcquireOption{redislock.WithMetadata(r.metadata), redislock.WithMinHold(r.minHold.value)}
	switch {
	case r.try:
		opts = append(opts, redislock.WithWait(0))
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

// supervise runs the job and returns its result once it is over.
func (r *runner) supervise(held context.Context, locks *redislock.Locks) error {
	events := r.supervisor.Start(job.Spec{
		Path: r.command.Path, Args: r.command.Args, Env: r.environment(locks), TTL: r.ttl.value, Grace: r.grace.value,
	}, r.leaseEnd(locks))
	lost := held.Done()
	for {
		select {
		case <-r.renewed:
			if end := r.leaseEnd(locks); locks.Err() == nil {
				r.supervisor.Renew(end)
			}
		case s := <-r.supervisor.Signals():
			r.supervisor.Forward(s)
			r.ctrlC = r.ctrlC || s == job.Signal{Number: unix.SIGINT, ToGroup: true}
		case <-lost:
			lost = nil
			r.supervisor.Terminate()
			r.abortf("%v; the command is told to end", r.servers.withLockName(context.Cause(held)))
		case e := <-events:
			switch e.Kind {
			case job.Expiring:
				r.abortf("the lease was not renewed in time; the command is told to end")
			case job.Killed:
				r.notices.addf("the command has not ended within %s and is killed", formatDuration(e.Grace))
			case job.GuardDied:
				r.abortf("the guard process died, so the command was killed")
				return nil
			case job.StartFailed:
				return startError(r.command.Path, e.Errno)
			case job.Exited:
				return r.exitStatus(e)
			}
		}
	}
}

// abortf records that the job is being ended, and reports the first reason.
func (r *runner) abortf(format string, args ...any) {
	if !r.aborted {
		r.aborted = true
		r.notices.addf(format, args...)
	}
}

func (r *runner) exitStatus(e job.Event) error {
	if e.Signal == 0 {
		return withStatus(e.Status, nil)
	}
	if e.Signal == unix.SIGINT && !r.ctrlC {
		// Ctrl-C can end the command before our own copy of it is classified.
		select {
		case s := <-r.supervisor.Signals():
			r.ctrlC = s.ToGroup
		case <-time.After(250 * time.Millisecond):
		}
	}
	return signalExit(e.Signal, r.ctrlC)
}

func startError(path string, errno unix.Errno) error {
	err := fmt.Errorf("%s: %w", maskPassword(path), errno)
	switch _, statErr := os.Stat(path); {
	case errno == unix.ENOEXEC:
		err = fmt.Errorf("%w: it is neither a script nor a program for this machine", err)
	case errno == unix.ENOENT && statErr == nil:
		err = fmt.Errorf("%s: its interpreter was not found: check the #! line, and that it has no DOS line ending", maskPassword(path))
	}
	return withStatus(statusNotExecutable, err)
}

// leaseEnd returns the earliest end of the leases.
func (r *runner) leaseEnd(locks *redislock.Locks) (end time.Time) {
	for i, name := range r.names {
		if until := locks.Lock(name).Until(); i == 0 || until.Before(end) {
			end = until
		}
	}
	return end
}

func (r *runner) environment(locks *redislock.Locks) []string {
	var fences, tokens []string
	for _, name := range r.names {
		lock := locks.Lock(name)
		fences = append(fences, fmt.Sprint(lock.Fence()))
		tokens = append(tokens, lock.Token())
	}
	r.command.Env = append(os.Environ(),
		"LOCK_NAME="+strings.Join(r.names, "\n"),
		"LOCK_FENCE="+strings.Join(fences, "\n"),
		"LOCK_TOKEN="+strings.Join(tokens, "\n"),
		heldVariable+"="+r.heldVariableValue(locks),
	)
	return r.command.Environ() // drops the values of an outer run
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

// observe passes renewals on to supervise and warns once for each outage.
func (r *runner) observe(_ context.Context, e redislock.Event) {
	switch e.Kind {
	case redislock.EventRenewalFailed:
		if r.renewalFailing.CompareAndSwap(false, true) {
			r.notices.addf("the lock %q cannot be renewed, and is lost in %s unless a renewal succeeds: %v",
				e.Name, formatDuration(e.Left), e.Err)
		}
	case redislock.EventRenewed:
		r.renewalFailing.Store(false)
		select {
		case r.renewed <- struct{}{}:
		default:
		}
	}
}
