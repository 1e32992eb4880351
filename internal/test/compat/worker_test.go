package compat_test

import (
	"fmt"
	"io"
	"net/rpc"
	"net/rpc/jsonrpc"
	"os/exec"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

const (
	lockName = "job"
	timeout  = 30 * time.Second // reached only when a test fails
	tick     = 2 * time.Millisecond
)

// A worker controls one process of the worker command.
type worker struct {
	t       *testing.T
	version version
	client  *rpc.Client
}

// startWorker starts a process that runs until the test ends. Several servers
// form a quorum.
func startWorker(t *testing.T, v version, servers ...*redisserver.Server) *worker {
	t.Helper()
	cmd := exec.Command(workerBinary(t, v), lockName)
	for _, s := range servers {
		cmd.Args = append(cmd.Args, s.Addr())
	}
	cmd.Stderr = t.Output()
	stdin, err := cmd.StdinPipe()
	require.NoError(t, err)
	stdout, err := cmd.StdoutPipe()
	require.NoError(t, err)
	redisserver.StartProgram(t, cmd)
	return &worker{t: t, version: v, client: jsonrpc.NewClient(struct {
		io.Reader
		io.WriteCloser
	}{stdout, stdin})}
}

// send calls a method of the worker and returns a function that waits for it.
func (w *worker) send(method string, arg, reply any) (wait func() error) {
	call := w.client.Go("Worker."+method, arg, reply, nil)
	return func() error {
		select {
		case <-call.Done:
			if call.Error != nil {
				return fmt.Errorf("%s: %s: %w", w.version, method, call.Error)
			}
			return nil
		case <-time.After(timeout):
			return fmt.Errorf("%s: %s: no reply within %v", w.version, method, timeout)
		}
	}
}

func (w *worker) call(method string, arg, reply any) error {
	return w.send(method, arg, reply)()
}

// acquire waits for the lock and returns its fencing token.
func (w *worker) acquire(metadata string) (fence int64) {
	w.t.Helper()
	require.NoError(w.t, w.call("Acquire", metadata, &fence))
	return fence
}

// enqueue calls an acquiring method and returns once the worker is in the
// queue. The returned function waits for the fencing token.
//
// The metadata must differ from that of the other waiters. Counting them would
// not do: a quorum's count drops when a node answers that has yet to get a ticket.
func (w *worker) enqueue(method, metadata string) (granted func() int64) {
	w.t.Helper()
	var fence int64
	wait := w.send(method, metadata, &fence)
	w.await(func(c *assert.CollectT, info redislock.Info) { assert.Contains(c, info.Queue, metadata) })
	return func() int64 {
		w.t.Helper()
		require.NoError(w.t, wait())
		return fence
	}
}

func (w *worker) release(fence int64) {
	w.t.Helper()
	require.NoError(w.t, w.call("Release", fence, nil))
}

func (w *worker) inspect() (info redislock.Info) {
	w.t.Helper()
	require.NoError(w.t, w.call("Inspect", nil, &info))
	return info
}

// await inspects the lock until check accepts its state, and returns that state.
func (w *worker) await(check func(*assert.CollectT, redislock.Info)) (last redislock.Info) {
	w.t.Helper()
	require.EventuallyWithT(w.t, func(c *assert.CollectT) {
		var info redislock.Info
		require.NoError(c, w.call("Inspect", nil, &info))
		last = info
		check(c, info)
	}, timeout, tick)
	return last
}

// via reports how the worker was granted an acquisition.
func (w *worker) via(fence int64) (via string) {
	w.t.Helper()
	require.EventuallyWithT(w.t, func(c *assert.CollectT) {
		require.NoError(c, w.call("Via", fence, &via))
		require.NotEmpty(c, via)
	}, timeout, tick)
	return via
}
