package transport

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/failure"
	"github.com/redislock/redislock/internal/own"
)

// NoRetryCmd is a command that go-redis does not retry, except after a cluster
// redirect or a failure to get a connection.
//
// A redis.Script would be retried silently after a lost reply, so a release
// that succeeded could report that it found nothing.
//
// A NoRetryCmd owns its arguments and must not be reused, because client hooks may
// modify them in place, for example to prefix keys. It is passed by pointer
// because mocks set the reply by reflection.
type NoRetryCmd struct {
	redis.Cmd // embedded by value to save an allocation

	sensor   writeSensor
	writes   *writeRecorder // nil unless recordWrites was called
	progress *progress      // nil if the command has no Call
	tag      string         // see Request.Tag
	copyArgs bool           // Args returns a copy, so hooks cannot modify them
	argsRead atomic.Bool    // go-redis cannot write the command without calling Args

	reply string // reply and err are set by storeResult
	err   error
}

// NewNoRetryCmd returns a command with the given name and arguments.
func NewNoRetryCmd(ctx context.Context, args ...any) *NoRetryCmd {
	return &NoRetryCmd{Cmd: *redis.NewCmd(ctx, args...)}
}

// init makes cmd the command for r, using args as storage.
func (cmd *NoRetryCmd) init(ctx context.Context, r *Request, args []any, withSource bool) {
	r.encode(args, withSource)
	if r.WriteHook != nil || r.Tag != "" {
		cmd.sensor.install(r, &args[len(args)-1])
	}
	cmd.Cmd = *redis.NewCmd(ctx, args...)
	cmd.progress, cmd.tag = r.progress, r.Tag
	cmd.progress.stage.CompareAndSwap(stageQueued, stageSubmitted)
	cmd.progress.watch.enter(stageSubmitted)
}

// Args returns the arguments and marks the command as possibly written. Hooks
// and cluster routing call it too, so a marked command may still be unwritten.
// A writeSensor is exact, but breaks mocks that compare arguments.
func (cmd *NoRetryCmd) Args() []any {
	cmd.argsRead.Store(true)
	if p := cmd.progress; p != nil {
		p.stage.Store(stageWritten)
		if !cmd.sensor.installed() {
			p.watch.enter(stageWritten)
		}
	}
	if cmd.copyArgs {
		return slices.Clone(cmd.Cmd.Args())
	}
	return cmd.Cmd.Args()
}

// NoRetry stops go-redis from retrying the command, or a pipeline with it.
func (*NoRetryCmd) NoRetry() bool { return true }

// recordWrites installs a writeRecorder, which optionally keeps the arguments.
func (cmd *NoRetryCmd) recordWrites(keepArgs bool) {
	args := cmd.Cmd.Args()
	cmd.writes = &writeRecorder{cmd: &cmd.Cmd, text: args[1].(string)}
	if keepArgs {
		cmd.writes.args = args
	}
	args[1] = cmd.writes
}

// keepReply clears the error of a command whose reply was read. go-redis fails
// a whole pipeline when the connection breaks partway. An empty string does not
// count, since a truncated reply leaves one.
func (cmd *NoRetryCmd) keepReply() {
	text, ok := cmd.Val().(string)
	if ok && text != "" || cmd.Val() == int64(1) {
		cmd.SetErr(nil)
	}
}

// ReplyDone stands for plain success, which a script reports with its bare tag
// or the integer 1.
const ReplyDone = "done"

// storeResult sets cmd.reply and cmd.err.
func (cmd *NoRetryCmd) storeResult(tripErr error) {
	cmd.SetErr(failure.ExplainDial(cmd.Err()))
	cmd.reply, cmd.err = cmd.result(failure.ExplainDial(tripErr))
}

// result returns the reply of a script. tripErr is the error of the whole round
// trip, which applies if a hook stopped the command without setting its error.
func (cmd *NoRetryCmd) result(tripErr error) (string, error) {
	if cmd.Err() == nil && cmd.Val() == nil && tripErr != nil {
		return "", cmd.markUnsent(tripErr)
	}
	replied := cmd.Err() == nil || own.Is(cmd.Err(), redis.Nil)
	if text, _ := cmd.Val().(string); replied && cmd.tag != "" {
		if body, ok := strings.CutPrefix(text, cmd.tag); ok {
			return cmp.Or(strings.TrimPrefix(body, " "), ReplyDone), nil
		}
		if !cmd.sensor.neverWritten(cmd.Cmd.Args()) { // a mock need not know of tags
			return "", failure.ErrWrongReply
		}
	}
	if cmd.Err() == nil && cmd.Val() == int64(1) {
		return ReplyDone, nil
	}
	text, err := cmd.Text()
	if _, ok := cmd.Val().(string); err == nil && !ok {
		err = Unexpected(text) // go-redis 9.24 converts numbers to text
	}
	switch {
	case err == nil:
		return text, nil
	case own.Is(err, redis.Nil): // a redis.Error, but not a refusal
		return "", Unexpected("nil")
	}
	return "", cmd.markUnsent(err)
}

// markUnsent wraps err if the command was never written. A connection that
// breaks during setup gives the same error as one that breaks later.
func (cmd *NoRetryCmd) markUnsent(err error) error {
	unsent := cmd.sensor.neverWritten(cmd.Cmd.Args()) || !cmd.argsRead.Load() && failure.IsHangUp(err)
	if !unsent || !failure.MaybeExecuted(err) {
		return err
	}
	return failure.NotSent(err)
}
