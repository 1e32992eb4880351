// Package clienthook builds go-redis hooks from functions that see a round trip,
// whether it is a single command or a pipeline.
package clienthook

import (
	"context"

	"github.com/redis/go-redis/v9"
)

// Around is a hook that runs in place of each round trip. It can call send to
// pass the commands on.
type Around func(ctx context.Context, cmds []redis.Cmder, send func() error) error

// DialHook leaves dialing alone.
func (Around) DialHook(next redis.DialHook) redis.DialHook { return next }

// ProcessHook calls f for each single command.
func (f Around) ProcessHook(next redis.ProcessHook) redis.ProcessHook {
	return func(ctx context.Context, cmd redis.Cmder) error {
		return f(ctx, []redis.Cmder{cmd}, func() error { return next(ctx, cmd) })
	}
}

// ProcessPipelineHook calls f for each pipeline.
func (f Around) ProcessPipelineHook(next redis.ProcessPipelineHook) redis.ProcessPipelineHook {
	return func(ctx context.Context, cmds []redis.Cmder) error {
		return f(ctx, cmds, func() error { return next(ctx, cmds) })
	}
}

// Before returns a hook that calls f before each round trip.
func Before(f func(cmds ...redis.Cmder)) Around {
	return func(_ context.Context, cmds []redis.Cmder, send func() error) error {
		f(cmds...)
		return send()
	}
}

// Scripts returns a hook that lets f modify the keys and arguments of each
// script call in place.
func Scripts(f func(keys, args []any)) Around {
	return Before(func(cmds ...redis.Cmder) {
		for _, cmd := range cmds {
			if args := cmd.Args(); args[0] == "eval" || args[0] == "evalsha" {
				end := 3 + args[2].(int)
				f(args[3:end], args[end:])
			}
		}
	})
}

// PrefixKeys returns a hook that prefixes the keys of scripts in place, as some
// applications do.
func PrefixKeys(prefix string) Around {
	return Scripts(func(keys, _ []any) {
		for i, key := range keys {
			keys[i] = prefix + key.(string)
		}
	})
}
