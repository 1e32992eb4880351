package job

import (
	"errors"
	"os/signal"

	"golang.org/x/sys/unix"
)

// A terminal is a descriptor of the controlling terminal.
type terminal int

const noTerminal terminal = -1

func openTerminal() terminal {
	fd, err := unix.Open("/dev/tty", unix.O_RDWR|unix.O_CLOEXEC, 0)
	if err != nil {
		return noTerminal
	}
	return terminal(fd)
}

func hasTerminal() bool {
	t := openTerminal()
	if t != noTerminal {
		_ = unix.Close(int(t))
	}
	return t != noTerminal
}

// foreground returns the foreground process group, or -1.
func (t terminal) foreground() int {
	group, err := unix.IoctlGetInt(int(t), unix.TIOCGPGRP)
	if err != nil {
		return -1
	}
	return group
}

// reclaim puts our process group in the foreground if the group there no longer
// exists. An interactive shell that is killed leaves the terminal that way, and
// the calling script could not read from it again.
func (t terminal) reclaim() {
	if group := t.foreground(); group > 1 && errors.Is(unix.Kill(-group, 0), unix.ESRCH) {
		signal.Ignore(unix.SIGTTOU) // or the request would stop this process
		_ = unix.IoctlSetPointerInt(int(t), unix.TIOCSPGRP, unix.Getpgrp())
	}
}
