package job

import (
	"os"
	"os/signal"
	"slices"
	"time"

	"golang.org/x/sys/unix"
)

// terminating lists the signals that ask a process to exit.
var terminating = []os.Signal{unix.SIGINT, unix.SIGTERM, unix.SIGHUP, unix.SIGQUIT}

// Forwarded lists the signals that the supervisor passes on to the job.
var Forwarded = slices.Concat(terminating, []os.Signal{unix.SIGUSR1, unix.SIGUSR2, unix.SIGWINCH})

// A Signal is a signal that the supervisor received.
type Signal struct {
	Number unix.Signal
	// ToGroup reports that the signal was sent to the whole process group
	// that the supervisor shares with the command, as Ctrl-C is.
	ToGroup bool
}

// Terminates reports whether s asks a process to exit.
func (s Signal) Terminates() bool {
	return slices.Contains(terminating, os.Signal(s.Number))
}

// catchSignals catches the given signals. SIGHUP and SIGINT stay ignored if they
// were at startup, as under nohup, so that the command inherits that. For the
// others, and for SIGPIPE, the Go runtime has replaced the disposition before
// any of this program runs.
func catchSignals(signals []os.Signal) chan os.Signal {
	c := make(chan os.Signal, 16)
	for _, s := range signals {
		if !signal.Ignored(s) {
			signal.Notify(c, s)
		}
	}
	return c
}

// Interrupts catches the signals that ask a process to exit, and delivers the
// first. It is for a process without a Supervisor. Lacking a witness, it assumes
// that a signal went to the whole group if that is in the foreground.
func Interrupts() <-chan Signal {
	caught, first := catchSignals(terminating), make(chan Signal, 1)
	go func() {
		number := (<-caught).(unix.Signal)
		first <- Signal{Number: number, ToGroup: openTerminal().foreground() == unix.Getpgrp()}
	}()
	return first
}

// witnessWait is how long the witness waits for its copy of a signal.
const witnessWait = 50 * time.Millisecond

// runWitness reports, for each signal that the supervisor received, whether the
// witness received it too. If so, it went to the process group and forwarding
// would deliver it twice; many programs skip their cleanup on a second Ctrl-C.
// A handler cannot tell on its own whether a signal was sent to its group.
func runWitness(supervisor *conn) {
	received := make(map[os.Signal]chan os.Signal)
	for _, s := range Forwarded {
		received[s] = make(chan os.Signal, 1)
		signal.Notify(received[s], s)
	}
	supervisor.ready(nil)
	for s := unix.Signal(0); supervisor.receive(&s); {
		select {
		case <-received[s]:
			supervisor.send(true)
		case <-time.After(witnessWait):
			supervisor.send(false)
		}
	}
}
