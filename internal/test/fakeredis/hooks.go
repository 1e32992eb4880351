package fakeredis

import (
	"context"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/test/clienthook"
)

// NopHook is a hook that passes everything on. Embed it to override only some
// of its methods.
type NopHook struct{}

func (NopHook) DialHook(next redis.DialHook) redis.DialHook { return next }

func (NopHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook { return next }

func (NopHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return next
}

// TripRecorder records the size of each round trip.
type TripRecorder struct {
	mu       sync.Mutex
	sizes    []int
	ByDigest int            // number of EVALSHA commands
	Sources  map[string]int // number of EVAL commands, by source
	Panic    atomic.Bool    // panic instead of sending
}

func (h *TripRecorder) record(cmds ...redis.Cmder) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.Panic.Load() {
		panic("hook")
	}
	if cmds[0].Name() == "hello" {
		return // ignore handshakes
	}
	h.sizes = append(h.sizes, len(cmds))
	for _, cmd := range cmds {
		switch cmd.Name() {
		case "eval":
			h.Sources[cmd.Args()[1].(string)]++
		case "evalsha":
			h.ByDigest++
		}
	}
}

// Sizes returns the number of commands in each round trip so far.
func (h *TripRecorder) Sizes() []int {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.sizes
}

// RecordTrips adds a TripRecorder to r.Client.
func (r *Redis) RecordTrips() *TripRecorder {
	h := &TripRecorder{Sources: map[string]int{}}
	r.Client.AddHook(clienthook.Before(h.record))
	return h
}

// FaultHook is a hook that calls a function, usually one that panics, on
// selected requests.
type FaultHook struct {
	NopHook
	mu    sync.Mutex
	op    string // the script to match, or "*" for any
	times int
	fault func()
	after bool // run the request first
	Batch bool // match only batched requests
}

// ConnectWithFaultHook returns a new client and its FaultHook.
func (r *Redis) ConnectWithFaultHook() (*redis.Client, *FaultHook) {
	h := &FaultHook{}
	client := r.Connect()
	client.AddHook(h)
	return client, h
}

// Next makes the hook call fault on the given number of requests for op, either
// before or after they run.
func (h *FaultHook) Next(op string, times int, fault func(), after bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.op, h.times, h.fault, h.after = op, times, fault, after
}

func (h *FaultHook) nextFault(after bool, cmds ...redis.Cmder) func() {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, cmd := range cmds {
		args := cmd.Args()
		if h.Batch && len(cmds) == 1 || !strings.HasPrefix(cmd.Name(), "eval") || h.times == 0 || h.after != after {
			continue
		}
		if s := scriptFor(fmt.Sprint(args[1])); h.op == "*" || s != nil && s.Name == h.op {
			h.times--
			return h.fault
		}
	}
	return func() {}
}

func (h *FaultHook) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		h.nextFault(false, cmd)()
		err := next(ctx, cmd)
		h.nextFault(true, cmd)()
		return err
	}
}

func (h *FaultHook) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		h.nextFault(false, cmds...)()
		err := next(ctx, cmds)
		h.nextFault(true, cmds...)()
		return err
	}
}

// HookFaults lists the ways a hook can abort, with the expected error and log
// text.
var HookFaults = map[string]struct {
	Do   func()
	Text string
}{
	"panic":            {func() { panic("oh no") }, "a hook or mock of the client panicked: oh no"},
	"panic with error": {func() { panic(redis.ErrClosed) }, "a hook or mock of the client panicked: redis: client is closed"},
	"Goexit":           {runtime.Goexit, "a hook or mock of the client called runtime.Goexit"},
}

// HookFaultMessage is what the library logs when a hook aborts.
const HookFaultMessage = "redislock: a call of the client did not return"
