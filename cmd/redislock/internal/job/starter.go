package job

import (
	"errors"
	"os/signal"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// runStarter waits for a start request and replaces this process with the
// command, which closes the connection. Otherwise it sends the job's last event.
func runStarter(guard *conn) {
	// The parent-death signal survives exec only on the thread that set it.
	runtime.LockOSThread()
	dieWithParent()
	interrupts := catchSignals(terminating)
	guard.ready(nil)

	var r request
	if !guard.receive(&r) {
		return
	}
	signal.Stop(interrupts) // also waits for signals that are being delivered
	if len(interrupts) > 0 {
		guard.send(Event{Kind: Exited, Signal: (<-interrupts).(unix.Signal)})
		return
	}
	errno := unix.EINVAL
	errors.As(execute(r.Start, r.OwnGroup), &errno)
	guard.send(Event{Kind: StartFailed, Errno: errno})
}

// execute returns only if the command cannot be started.
func execute(spec *Spec, ownGroup bool) error {
	if ownGroup {
		if err := unix.Setpgid(0, 0); err != nil {
			return err
		}
	}
	return syscall.Exec(spec.Path, spec.Args, spec.Env)
}
