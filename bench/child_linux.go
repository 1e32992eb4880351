package main

import (
	"os/exec"
	"syscall"
)

// killWithParent makes the kernel kill cmd if this process dies. The signal is
// tied to the forking thread, which lives as long as the process because no
// goroutine here locks its thread.
func killWithParent(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
}
