package simulation

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// vectors cover the server behavior that the scripts rely on. They run in order
// on the same keys: a string or hash, and a sorted set.
var vectors = []struct {
	script    string // an expression, or statements that end with return
	redis     string // the reply
	simulated string // the simulated reply, if it differs
}{
	{`redis.call('GET', KEYS[1])`, "nil", ""},
	{`tostring(redis.call('GET', KEYS[1]))`, "false", ""},
	{`redis.call('PTTL', KEYS[1])`, "-2", ""},
	{`redis.call('PEXPIRE', KEYS[1], 1000)`, "0", ""},
	{`redis.call('SET', KEYS[1], 'a b', 'NX', 'PX', '100000').ok`, "OK", ""},
	{`tostring(redis.call('SET', KEYS[1], 'c', 'NX', 'PX', '100000'))`, "false", ""},
	{`redis.call('GET', KEYS[1])`, "a b", ""},
	{`local left = redis.call('PTTL', KEYS[1]) return left > 90000 and left <= 100000 and 'yes'`, "yes", ""},
	{`redis.call('PEXPIRE', KEYS[1], '200000')`, "1", ""},
	{`redis.call('PTTL', KEYS[1]) > 190000 and 'yes'`, "yes", ""},
	{`redis.call('SET', KEYS[1], 'c').ok`, "OK", ""},
	{`redis.call('PTTL', KEYS[1])`, "-1", ""},
	{`redis.pcall('ZCARD', KEYS[1]).err`, "WRONGTYPE Operation against a key holding the wrong kind of value", ""},
	{`redis.call('ZCARD', KEYS[1])`, "WRONGTYPE", ""},
	{`redis.pcall('SET', KEYS[1], 'x', 'PX', '0').err`, "ERR invalid expire time in 'set' command", "ERR invalid expire time in set"},
	{`redis.call('PEXPIRE', KEYS[1], '0')`, "1", ""},
	{`redis.call('EXISTS', KEYS[1])`, "0", ""},
	{`redis.call('DEL', KEYS[1])`, "0", ""},
	{`redis.error_reply('MINE as it is')`, "MINE as it is", ""},

	{`tostring(redis.call('ZPOPMIN', KEYS[2])[1])`, "nil", ""},
	{`redis.call('ZADD', KEYS[2], 'NX', '1765973937000002', 'second')`, "1", ""},
	{`redis.call('ZADD', KEYS[2], 'NX', '1765973937000001', 'first')`, "1", ""},
	{`redis.call('ZADD', KEYS[2], 'NX', '1', 'second')`, "0", ""},
	{`table.concat(redis.call('ZRANGE', KEYS[2], 0, -1), ' ')`, "first second", ""},
	{`table.concat(redis.call('ZRANGE', KEYS[2], '0', '0'), ' ')`, "first", ""},
	{`redis.call('ZCARD', KEYS[2])`, "2", ""},
	{`table.concat(redis.call('ZPOPMIN', KEYS[2]), ' ')`, "first 1765973937000001", ""},
	{`table.concat(redis.call('ZPOPMIN', KEYS[2], 5), ' ')`, "second 1765973937000002", ""},
	{`redis.call('EXISTS', KEYS[2])`, "0", ""},
	{`redis.call('ZREM', KEYS[2], 'first')`, "0", ""},

	{`redis.call('ZADD', KEYS[2], '1765973937001', 'early', '1765973937002', 'late')`, "2", ""},
	{`redis.call('ZCOUNT', KEYS[2], '(1765973937001', '+inf')`, "1", ""},
	{`redis.call('ZSCORE', KEYS[2], 'early')`, "1765973937001", ""},
	{`tostring(redis.call('ZSCORE', KEYS[2], 'none'))`, "false", ""},
	{`table.concat(redis.call('ZRANGE', KEYS[2], -1, -1, 'WITHSCORES'), ' ')`, "late 1765973937002", ""},
	{`redis.call('HSET', KEYS[1], 'token', '1 m')`, "1", ""},
	{`redis.call('HGET', KEYS[1], 'token')`, "1 m", ""},
	{`redis.call('HDEL', KEYS[1], 'token') .. redis.call('EXISTS', KEYS[1])`, "10", ""},

	{`redis.call('PUBLISH', 'nobody', 'x')`, "0", ""},
	{`local found = redis.call('PUBSUB', 'NUMSUB', 'nobody') return found[1] .. ' ' .. found[2]`, "nobody 0", ""},
	{`#redis.call('PUBSUB', 'CHANNELS', 'nobody*')`, "0", ""},
	{`local time = redis.call('TIME') return type(time[1]) .. ' ' .. #time[1] .. ' ' .. #time`, "string 10 2", ""},

	{`local a, b = string.match('t 1 2 in m n', '^(%S+) %d+ %d+ %S+(.*)$') return a .. '|' .. b`, "t| m n", ""},
	{`string.format('%.0f', 1765973937000001 + 1)`, "1765973937000002", ""},
	{`string.format('%.0f', 2^53)`, "9007199254740992", ""},
	{`tostring(2^53)`, "9.007199254741e+15", "9007199254740992"},
	{`tonumber('12') + 0.9`, "12", ""}, // replies are truncated to integers
	{`table.remove(ARGV) .. #ARGV`, "two1", ""},
}

// TestScriptsRunAsOnRedis compares a simulated server with a real one. They
// also differ in that the keys of a slot move together, without ASK, and that a
// replica is a snapshot.
func TestScriptsRunAsOnRedis(t *testing.T) {
	w := newWorld(plan{Clocks: []clockPlan{{Rate: 1}}}, new(heartbeat))
	net := memnet.New(w.servers[0].serve)
	simulated := redis.NewClient(&redis.Options{Addr: address(0), Dialer: net.Dial})
	defer func() {
		require.NoError(t, simulated.Close())
		net.Close()
		w.servers[0].crash()
	}()
	reference := redisserver.Start(t).Client(t)
	for _, v := range vectors {
		script := v.script
		if !strings.Contains(script, "return ") {
			script = "return " + script
		}
		if v.simulated == "" {
			v.simulated = v.redis
		}
		assert.Equal(t, v.redis, replyTo(t, reference, script), "Redis: %s", script)
		assert.Equal(t, v.simulated, replyTo(t, simulated, script), "simulation: %s", script)
	}
	for _, client := range []*redis.Client{reference, simulated} {
		require.ErrorContains(t, client.EvalSha(t.Context(), strings.Repeat("0", 40), []string{"k"}).Err(), "NOSCRIPT")
	}
}

// replyTo returns the reply to script as text. Servers word runtime errors
// differently, so it returns only their code.
func replyTo(t *testing.T, client *redis.Client, script string) string {
	reply, err := client.Eval(t.Context(), script, []string{"text", "queue"}, "one", "two").Result()
	switch {
	case errors.Is(err, redis.Nil):
		return "nil"
	case err == nil:
		return fmt.Sprint(reply)
	case strings.HasPrefix(err.Error(), "MINE"):
		return err.Error()
	}
	word, _, _ := strings.Cut(err.Error(), " ")
	return word
}
