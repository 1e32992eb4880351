package job

import (
	"bufio"
	"fmt"
	"os"
	"strconv"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

const (
	// bystanderWait is how long a signal is held back, since a sender may reach
	// the supervisor first and the other processes a moment later.
	bystanderWait = 100 * time.Millisecond
	// bystanderMemory is how long the bystander's copy of a signal can be
	// matched with the supervisor's. An older one was a different signal.
	bystanderMemory = time.Second
)

// A bystander is an idle process that reports the signals it receives.
//
// When systemd stops a unit it signals every process, so forwarding the signal
// would deliver it twice. Nobody has a reason to single out the bystander: if
// it got the signal too, so did the job.
//
// That holds only if ways to pick out the supervisor miss the bystander. So it
// is the guard's child and leads its own process group. It is a shell, because
// pidof and start-stop-daemon select every copy of an executable.
type bystander struct {
	pid      int
	conn     *os.File                       // its input and output; it exits when this is closed
	received map[unix.Signal]chan time.Time // when the latest unmatched copy arrived
}

// startBystander returns nil if there is no shell, as in a minimal container.
// Every signal is then forwarded. No other goroutine may start a process
// meanwhile.
func startBystander() *bystander {
	b := &bystander{received: make(map[unix.Signal]chan time.Time)}
	script := ""
	for _, s := range Forwarded {
		b.received[s.(unix.Signal)] = make(chan time.Time, 1)
		script += fmt.Sprintf("trap 'echo %[1]d; more=1' %[1]d; ", s)
	}
	// A signal makes read fail, as the end of the input does.
	script += `echo; while read line || [ "$more" ]; do more=; done`

	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return nil
	}
	unix.CloseOnExec(fds[0])
	b.conn = os.NewFile(uintptr(fds[0]), "bystander")
	theirs := uintptr(fds[1])
	b.pid, err = syscall.ForkExec("/bin/sh", []string{"sh", "-c", script, "lock-bystander"},
		&syscall.ProcAttr{Files: []uintptr{theirs, theirs, theirs}, Sys: &syscall.SysProcAttr{Setpgid: true}})
	_ = unix.Close(fds[1])
	if err != nil {
		_ = b.conn.Close()
		return nil
	}
	reports := bufio.NewScanner(b.conn)
	reports.Scan() // the traps are set
	go b.record(reports)
	return b
}

func (b *bystander) record(reports *bufio.Scanner) {
	for reports.Scan() {
		number, _ := strconv.Atoi(reports.Text())
		if latest, ok := b.received[unix.Signal(number)]; ok {
			select {
			case <-latest:
			default:
			}
			latest <- time.Now()
		}
	}
}

// alsoGot reports whether the bystander has a copy of a signal that the
// supervisor has just received.
func (b *bystander) alsoGot(s unix.Signal) bool {
	// If the signal arrives just before the shell blocks in read, its trap runs
	// only when read returns. So a silent bystander gets a line to read.
	wake := time.AfterFunc(bystanderWait/2, func() { _, _ = b.conn.WriteString("\n") })
	defer wake.Stop()
	timeout := time.After(bystanderWait)
	for {
		select {
		case at := <-b.received[s]:
			if time.Since(at) < bystanderMemory {
				return true
			}
		case <-timeout:
			return false
		}
	}
}

// stop kills and reaps the bystander, unless it has been reaped already.
func (b *bystander) stop() {
	if pid, err := unix.Wait4(b.pid, nil, unix.WNOHANG, nil); pid == 0 && err == nil {
		_ = unix.Kill(b.pid, unix.SIGKILL)
		_, _ = unix.Wait4(b.pid, nil, 0, nil)
	}
}
