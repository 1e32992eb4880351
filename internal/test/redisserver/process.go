package redisserver

import (
	"os"
	"os/exec"
	"sync/atomic"
	"syscall"
	"time"
)

// stopGrace is how long a process has to exit after a signal.
const stopGrace = 3 * time.Second

// A process is a child process. Its methods are safe for concurrent use and do
// nothing after it exits.
type process struct {
	cmd    *exec.Cmd
	exited chan struct{} // closed once the process is gone and reaped
	paused atomic.Bool
}

// spawn starts a child with stdout and stderr redirected to log.
func spawn(bin, dir string, log *os.File, args ...string) (*process, error) {
	cmd := exec.Command(bin, args...)
	cmd.Dir, cmd.Stdout, cmd.Stderr = dir, log, log
	return start(cmd)
}

// start starts cmd. On Linux the child cannot outlive this process.
func start(cmd *exec.Cmd) (*process, error) {
	killWithParent(cmd)
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &process{cmd: cmd, exited: make(chan struct{})}
	go func() {
		_ = cmd.Wait() // the log explains the exit
		close(p.exited)
	}()
	return p, nil
}

func (p *process) pid() int { return p.cmd.Process.Pid }

func (p *process) signal(sig os.Signal) { _ = p.cmd.Process.Signal(sig) }

// pause sends SIGSTOP and waits for the process to stop.
func (p *process) pause() {
	p.paused.Store(true)
	p.signal(sigStop)
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	for !stopped(p.pid()) {
		select {
		case <-tick.C:
		case <-p.exited:
			return
		}
	}
}

func (p *process) resume() {
	p.signal(sigCont)
	p.paused.Store(false)
}

// running reports whether the process is alive and not paused.
func (p *process) running() bool {
	select {
	case <-p.exited:
		return false
	default:
		return !p.paused.Load()
	}
}

// stop sends SIGTERM, then SIGKILL after stopGrace.
func (p *process) stop() {
	if !p.exitsOn(syscall.SIGTERM) {
		p.kill()
	}
}

// stopOrAbort is like stop, but tries SIGABRT before SIGKILL. A server that hangs
// then logs its stack.
func (p *process) stopOrAbort() {
	if !p.exitsOn(syscall.SIGTERM) && !p.exitsOn(syscall.SIGABRT) {
		p.kill()
	}
}

// exitsOn sends sig, and reports whether the process exits within stopGrace.
func (p *process) exitsOn(sig os.Signal) bool {
	p.signal(sig)
	p.resume() // a paused process sees the signal only once it runs again
	select {
	case <-p.exited:
		return true
	case <-time.After(stopGrace):
		return false
	}
}

// kill sends SIGKILL and waits for the process to exit.
func (p *process) kill() {
	p.signal(os.Kill)
	<-p.exited
}
