//go:build !linux

package job

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"

	"golang.org/x/sys/unix"
)

const adoptsOrphans = false

// These have no portable equivalent.

func adoptOrphans()         {}
func dieWithParent()        {}
func setProcessName(string) {}

// processes reads the process table with ps(1), the only interface to it that
// macOS and the BSDs have in common.
func processes() ([]process, error) {
	out, err := exec.Command("/bin/ps", "-A", "-o", "pid=", "-o", "ppid=", "-o", "pgid=", "-o", "stat=").Output()
	if err != nil && len(out) == 0 { // the supervisor may have reaped ps first
		return nil, err
	}
	var table []process
	for line := range strings.Lines(string(out)) {
		var p process
		var state string
		if _, err := fmt.Sscan(line, &p.pid, &p.parent, &p.group, &state); err != nil || p.pid <= 0 {
			continue
		}
		p.zombie = state[0] == 'Z'
		// OpenBSD reveals only the caller's own session, and the guard has left
		// that of the job.
		if p.session, err = unix.Getsid(p.pid); errors.Is(err, unix.EPERM) {
			p.session = initialSession
		}
		table = append(table, p)
	}
	return table, nil
}

var initialSession, _ = unix.Getsid(0)
