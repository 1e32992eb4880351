package job

import (
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

const (
	clockID       = unix.CLOCK_BOOTTIME // includes time spent suspended
	adoptsOrphans = true
)

// adoptOrphans makes this process the parent of its orphaned descendants.
func adoptOrphans() { _ = unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0) }

// dieWithParent is the last resort if guard and supervisor are both killed.
func dieWithParent() { _ = unix.Prctl(unix.PR_SET_PDEATHSIG, uintptr(unix.SIGKILL), 0, 0, 0) }

func setProcessName(name string) { _ = os.WriteFile("/proc/self/comm", []byte(name), 0) }

// processes returns at least this process and its descendants. It avoids
// reading the whole table, which on a busy host could outlast the lease.
func processes() ([]process, error) {
	self := strconv.Itoa(os.Getpid())
	if link, _ := os.Readlink("/proc/self"); link != self {
		return nil, errors.New("/proc is missing or belongs to another PID namespace")
	}
	var dirs []string
	if _, err := os.Stat("/proc/thread-self/children"); err == nil {
		dirs = subtree("/proc/" + self)
	} else { // the kernel lacks CONFIG_PROC_CHILDREN
		dirs, _ = filepath.Glob("/proc/[0-9]*")
	}
	var table []process
	for _, dir := range dirs {
		stat, _ := os.ReadFile(dir + "/stat") // it may have exited
		if p, ok := parseStat(string(stat)); ok {
			table = append(table, p)
		}
	}
	return table, nil
}

// subtree returns the /proc directories of a process and its descendants.
func subtree(root string) []string {
	dirs, seen := []string{root}, make(map[string]bool)
	for i := 0; i < len(dirs); i++ {
		threads, _ := os.ReadDir(dirs[i] + "/task")
		for _, thread := range threads {
			children, _ := os.ReadFile(dirs[i] + "/task/" + thread.Name() + "/children")
			for pid := range strings.FieldsSeq(string(children)) {
				if !seen[pid] { // an orphan can appear under two parents
					seen[pid] = true
					dirs = append(dirs, "/proc/"+pid)
				}
			}
		}
	}
	return dirs
}

// parseStat parses "pid (name) state ppid pgrp session ...", as described in
// proc_pid_stat(5). The name may contain spaces and parentheses.
func parseStat(stat string) (p process, ok bool) {
	const state, parent, group, session, threads = 0, 1, 2, 3, 17
	fields := strings.Fields(stat[strings.LastIndexByte(stat, ')')+1:])
	if len(fields) <= threads {
		return p, false
	}
	pid, _, _ := strings.Cut(stat, " ")
	var errs [4]error
	p.pid, errs[0] = strconv.Atoi(pid)
	p.parent, errs[1] = strconv.Atoi(fields[parent])
	p.group, errs[2] = strconv.Atoi(fields[group])
	p.session, errs[3] = strconv.Atoi(fields[session])
	// The state is that of the main thread, which may exit before the others.
	p.zombie = fields[state] == "Z" && fields[threads] == "1"
	return p, p.pid > 0 && errors.Join(errs[:]...) == nil
}
