package transport

import (
	"slices"
	"strconv"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/failure"
)

// go-redis does not report whether or when it wrote a command. The types
// in this file find out by standing in for an argument: go-redis has to call
// MarshalBinary to write one. Hooks that log the command call String instead.

// A writeSensor is an argument that notes when it is written.
type writeSensor struct {
	hook    WriteHook // may be nil
	watch   *watch
	text    []byte   // nil if the sensor is not installed
	buf     [20]byte // backs a short text
	written atomic.Bool
}

// install replaces *arg with the sensor, if it is an int64 or a string.
func (s *writeSensor) install(r *Request, arg *any) {
	switch value := (*arg).(type) {
	case int64:
		s.text = strconv.AppendInt(s.buf[:0], value, 10)
	case string:
		s.text = append(s.buf[:0], value...)
	default:
		return
	}
	s.hook, s.watch = r.WriteHook, r.progress.watch
	*arg = s
}

func (s *writeSensor) installed() bool { return s.text != nil }

func (s *writeSensor) MarshalBinary() ([]byte, error) {
	s.written.Store(true)
	s.watch.enter(stageWritten)
	if s.hook != nil {
		s.hook.OnWrite()
	}
	return s.text, nil
}

func (s *writeSensor) String() string { return string(s.text) }

// neverWritten reports whether the command with these arguments was certainly
// not written. That is unknown if a client hook has replaced the sensor.
func (s *writeSensor) neverWritten(args []any) bool {
	return s.installed() && args[len(args)-1] == any(s) && !s.written.Load()
}

// A writeRecorder is an argument that resets its command at each write.
//
// A cluster client resends a command that was redirected or found no connection.
// If the pipeline then breaks, go-redis fails only the commands that have no error
// yet. The earlier error would wrongly suggest that nothing was executed.
type writeRecorder struct {
	cmd  *redis.Cmd
	text string
	args []any // the command's arguments, if they are to be recorded
	last []any // a copy of args from the last write
}

func (w *writeRecorder) MarshalBinary() ([]byte, error) {
	// A hook may call this after the round trip, and must not hide a lost reply.
	if !failure.MaybeExecuted(w.cmd.Err()) {
		w.cmd.SetErr(nil)
	}
	w.last = slices.Clone(w.args)
	return []byte(w.text), nil
}

func (w *writeRecorder) String() string { return w.text }
