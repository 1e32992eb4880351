package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/cmd/redislock/internal/job"
)

// A runner is the state of the run subcommand.
type runner struct {
	*waiter
	tick       time.Time // zero without -once
	command    *exec.Cmd
	supervisor *job.Supervisor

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
	r := &runner{waiter: &waiter{options: o, names: args.positional}, renewed: make(chan struct{}, 1)}
	if o.once.given {
		r.tick = tickAt(time.Now(), o.once.value)
		if o.wait.given && !o.try {
			r.startBy = time.Now().Add(o.wait.value)
		}
	}
	if r.command, err = lookPath(line); err != nil {
		return err
	}
	r.metadata = cmp.Or(r.metadata, defaultMetadata(filepath.Base(line[0])))
	surviveClosedPipe()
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

// run acquires the locks, runs the job and releases them.
func (r *runner) run() error {
	interrupted, stopSignals := interruptible(r.supervisor.Signals())
	defer stopSignals()
	if err := r.connect(interrupted, redislock.WithObserver(r.observe)); err != nil {
		return err
	}

	ctx, stopWatching := r.watchCredentials(interrupted)
	stopAnnouncing := func() {}
	if wantsProgress() {
		stopAnnouncing = r.announceWait()
	}
	stopWaiting := func() {
		stopAnnouncing()
		stopWatching()
		stopSignals()
	}
	hold := r.holdAll
	if r.once.given {
		hold = r.holdForTick
	}
	var result error
	err := hold(ctx, func(held context.Context, locks []*redislock.Lock) bool {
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
		r.warnOfFailedRelease(err, max(r.ttl.value, r.minHold.value))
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
