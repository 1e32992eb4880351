package job

import (
	"encoding/gob"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"golang.org/x/sys/unix"
)

// Helpers are copies of this program that are selected by argv[0]. The names
// avoid "redislock" so that killing the supervisor by name spares them.
const (
	guardName   = "lock-guard"
	starterName = "lock-starter"
	witnessName = "lock-witness"
)

// RunHelper runs a helper and exits if this process was started as one.
// Otherwise it returns. Call it first in main.
func RunHelper() {
	if len(os.Args) != 2 {
		return
	}
	run := map[string]func(*conn){guardName: runGuard, starterName: runStarter, witnessName: runWitness}[os.Args[0]]
	fd, err := strconv.Atoi(os.Args[1])
	if run == nil || err != nil {
		return
	}
	setProcessName(os.Args[0])
	run(newConn(fd))
	os.Exit(0)
}

// A conn carries messages between a helper and its parent.
type conn struct {
	file *os.File
	enc  *gob.Encoder
	dec  *gob.Decoder
}

func newConn(fd int) *conn {
	unix.CloseOnExec(fd)
	_ = unix.SetNonblock(fd, true) // lets Close interrupt a read
	file := os.NewFile(uintptr(fd), "helper")
	return &conn{file, gob.NewEncoder(file), gob.NewDecoder(file)}
}

// send ignores errors: they mean that the peer is gone, which receive reports.
func (c *conn) send(message any) { _ = c.enc.Encode(message) }

// receive reads the next message and reports whether there was one.
func (c *conn) receive(message any) bool { return c.dec.Decode(message) == nil }

// ready sends a helper's first message: the result of its setup.
func (c *conn) ready(err error) {
	text := ""
	if err != nil {
		text = err.Error()
	}
	c.send(text)
}

// awaitReady returns the error that the helper passed to ready.
func (c *conn) awaitReady() error {
	var text string
	if err := c.dec.Decode(&text); err != nil || text == "" {
		return err
	}
	return errors.New(text)
}

// A helper is a parent's handle on a helper process.
type helper struct {
	*conn
	pid    int
	exited chan struct{}
}

// startHelper starts a helper and waits until it is ready. No other goroutine
// may start a process meanwhile.
func startHelper(name string) (*helper, error) {
	path, err := executable()
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}
	fds, err := unix.Socketpair(unix.AF_UNIX, unix.SOCK_STREAM, 0)
	if err != nil {
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}
	h := &helper{conn: newConn(fds[0]), exited: make(chan struct{})}
	// The socket is inherited under its present number. Moving it to 3 could
	// replace a descriptor that the caller opened for the command.
	h.pid, err = syscall.ForkExec(path, []string{name, strconv.Itoa(fds[1])},
		&syscall.ProcAttr{Env: os.Environ(), Files: []uintptr{0, 1, 2}})
	_ = unix.Close(fds[1])
	if err == nil {
		err = h.awaitReady()
	}
	if err != nil {
		_ = h.file.Close()
		return nil, fmt.Errorf("starting %s: %w", name, err)
	}
	return h, nil
}

// executable returns the path of this program.
func executable() (string, error) {
	if path, err := exec.LookPath("/proc/self/exe"); err == nil {
		return path, nil // valid even if an upgrade has replaced the file
	}
	if path, err := os.Executable(); err == nil {
		return path, nil
	}
	return exec.LookPath(os.Args[0])
}
