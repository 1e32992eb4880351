// Redislock runs a command under distributed locks in Redis, and lists, revokes
// and breaks locks. Run "redislock help" for details.
package main

import (
	"errors"
	"os"
	"os/signal"
	"time"

	"github.com/redis/go-redis/v9/logging"
	"golang.org/x/sys/unix"

	"github.com/redislock/redislock/cmd/redislock/internal/job"
)

func main() {
	job.RunHelper()
	logging.Disable() // go-redis logs what our errors already say
	err := execute(os.Args[1:])
	var exit *exitError
	if !errors.As(err, &exit) {
		exit = withStatus(statusOf(err), err)
	}
	if exit.err != nil {
		warnf("%v", exit.err)
	}
	if exit.ctrlC {
		raiseInterrupt()
	}
	os.Exit(exit.status)
}

// raiseInterrupt ends the process with SIGINT if its parent shares the
// terminal. A shell reports status 130 either way, but it abandons a loop or
// script after Ctrl-C only if the child died of the signal.
func raiseInterrupt() {
	ours, _ := unix.Getsid(0)
	if parent, err := unix.Getsid(os.Getppid()); err != nil || parent != ours || os.Getpid() == 1 {
		return
	}
	signal.Reset(unix.SIGINT)
	_ = unix.Kill(os.Getpid(), unix.SIGINT)
	time.Sleep(time.Second) // delivery is asynchronous
}
