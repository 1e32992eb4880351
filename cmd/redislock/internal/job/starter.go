package job

import (
	"bufio"
	"errors"
	"os"
	"os/signal"
	"runtime"
	"slices"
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
	err := syscall.Exec(spec.Path, spec.Args, spec.Env)
	if errors.Is(err, unix.ENOEXEC) && isText(spec.Path) { // a script without #!, as in execvp(3)
		_ = syscall.Exec("/bin/sh", slices.Concat([]string{"sh", "--", spec.Path}, spec.Args[1:]), spec.Env)
	}
	return err
}

// isText reports whether the first line of a file has no NUL. That is how
// shells avoid interpreting a program for another machine.
func isText(path string) bool {
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer f.Close()
	line, _ := bufio.NewReader(f).ReadSlice('\n')
	return !slices.Contains(line, 0)
}
