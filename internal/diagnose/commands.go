package diagnose

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/transport"
)

// Commands are spelled as in ACL rules.
const (
	requiredCommands = "set get del exists pexpire pttl time eval"
	pushCommands     = "subscribe publish pubsub|numsub zadd zpopmin"
)

// features lists the remaining commands, and what happens without them.
var features = []struct{ commands, effect string }{
	{"zrem", "a waiter that gave up can still be granted the lock"},
	{"zrange", "waiters are served late after a minimum hold and on a quorum"},
	{"zcard", "Inspect, List, Revoke and Break fail"},
	{"scan", "List fails"},
	{"pubsub|channels", "holders notice Revoke and Break late"},
	{"command", "go-redis cannot load its routing table for commands"},
	{"asking", "locks fail while their slot is migrating"},
	{"hset hget hdel zscore zcount zadd zrange zrem", "shared locks (WithShared, WithLimit) do not work"},
}

// A probe is the result of trying every command.
type probe struct {
	subscribers int
	refused     map[string]error // by command
}

// A replyError is an error reply that a script caught. It is a redis.Error.
type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

// parseProbe parses the reply of check.lua.
func parseProbe(reply string) (probe, error) {
	lines := strings.Split(reply, "\n")
	n, err := strconv.Atoi(lines[0])
	if err != nil {
		return probe{}, transport.Unexpected(reply)
	}
	p := probe{subscribers: n, refused: make(map[string]error)}
	for _, line := range lines[1:] {
		command, text, _ := strings.Cut(line, " ")
		p.refused[command] = replyError(text)
	}
	return p, nil
}

// missing returns an error if any of the space-separated commands was refused.
func (p probe) missing(commands string) error {
	var names []string
	var first error
	for command := range strings.FieldsSeq(commands) {
		if err := p.refused[command]; err != nil {
			if names = append(names, command); first == nil {
				first = err
			}
		}
	}
	if first == nil || transport.IsTransient(first) || transport.HasState(first, "OOM", "MISCONF") {
		return first // no permission would help
	}
	return fmt.Errorf("the server refuses %s (%w); allow +%s",
		strings.ToUpper(strings.Join(names, ", ")), first, strings.Join(names, " +"))
}

func (c *check) probeRequest(args ...any) transport.Request {
	return c.d.Config.Scripts["check"].Request(replyTimeout, c.keys.All(), args...)
}

// checkCommands tries every command that a Locker uses, and a push.
func (c *check) checkCommands(ctx context.Context) error {
	ctx, unsubscribe := context.WithCancel(ctx)
	defer unsubscribe()
	prefix := c.d.Config.Prefix
	channel := prefix + "inbox:" + rand.Text()
	inbox, subscribeErr := c.subscribe(ctx, channel)

	p, err := send(ctx, c, c.probeRequest(channel), parseProbe)
	if transport.HasState(err, "NOPERM") {
		return fmt.Errorf("%w; allow +eval +evalsha ~%s* ~{%[2]s*", err, prefix)
	}
	if err != nil {
		return err
	}
	p.refused["subscribe"] = subscribeErr
	if err := c.tryUnscripted(ctx, p); err != nil {
		return err
	}
	if err := p.missing(requiredCommands); err != nil {
		return err
	}
	for _, f := range features {
		if err := p.missing(f.commands); err != nil {
			c.report(codePermission, "%s: %v", f.effect, err)
		}
	}

	const polling = "waiters poll and are not served in order"
	if err := p.missing(pushCommands); err != nil {
		c.report(codePolling, "%s: %v and the channels &%s*", polling, err, prefix)
	} else if (p.subscribers == 0 || !c.receives(ctx, inbox)) && ctx.Err() == nil {
		c.report(codePolling, "%s: scripts do not reach this client's subscriptions; bypass any proxy, or use a cluster client", polling)
	}
	return nil
}

// tryUnscripted tries the commands that are sent outside scripts, and records
// refusals in p.
func (c *check) tryUnscripted(ctx context.Context, p probe) (failure error) {
	try := func(on transport.Processor, command string, args ...any) {
		if _, err := c.do(ctx, on, append([]any{command}, args...)...); isRefusal(err) {
			p.refused[command] = err
		} else if err != nil {
			failure = err
		}
	}
	// Cached scripts would hide the lack of EVAL until the server restarts.
	keys := c.keys.All()
	try(c.Client, "eval", append([]any{c.d.Config.Scripts["check"].Source, len(keys)}, keys...)...)
	try(c.direct, "scan", 0, "count", 1, "type", "string")
	if c.d.Cluster != nil {
		// ASKING applies to the connection's next command, so it must not be
		// last. Under Sentinel, a cluster client finds it disabled.
		_, err := transport.Read(ctx, c.Conn, replyTimeout, func(ctx context.Context) (any, error) {
			pipe := c.direct.Pipeline()
			asking := pipe.Do(ctx, "asking")
			pipe.Ping(ctx)
			_, _ = pipe.Exec(ctx)
			return nil, asking.Err()
		})
		if transport.HasState(err, "NOPERM") {
			p.refused["asking"] = err
		}
		try(c.direct, "command", "info", "eval")
	}
	return failure
}

// subscribe returns a confirmed subscription that is closed when ctx ends.
func (c *check) subscribe(ctx context.Context, channel string) (*redis.PubSub, error) {
	return transport.Read(ctx, c.Conn, replyTimeout, func(attempt context.Context) (*redis.PubSub, error) {
		inbox := c.direct.Subscribe(attempt, channel)
		if inbox == nil {
			return nil, replyError("the client has no subscriptions")
		}
		context.AfterFunc(ctx, func() { _ = inbox.Close() })
		_, err := inbox.ReceiveTimeout(attempt, replyTimeout)
		return inbox, err
	})
}

// receives reports whether a message arrives in time.
func (c *check) receives(ctx context.Context, inbox *redis.PubSub) bool {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	_, err := transport.Read(ctx, c.Conn, replyTimeout, inbox.ReceiveMessage)
	return err == nil
}
