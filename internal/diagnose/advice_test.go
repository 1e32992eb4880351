package diagnose

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
)

func advise(prefix, key string, err error) error {
	return (&Deployment{Config: &protocol.Config{Prefix: prefix}}).Advise(err, key)
}

// The replies are those of Redis 6.2.6, 7.0.15 and 7.2.11. Redis 7.4 and 8.8 and
// Valkey 9.1 word them like 7.2.
func TestAdviceForEveryWording(t *testing.T) {
	const noTime = "The user executing the script can't run this command or subcommand"
	const shared = "+hset +hget +hdel +zscore +zcount +zadd +zrange +zrem"
	for _, tt := range []struct{ reply, want string }{
		{"NOPERM this user has no permissions to access one of the keys used as arguments", "~app:* ~{app:*"},
		{"NOPERM No permissions to access a key", "~app:* ~{app:*"},
		{"ERR Error running script (call to f_10): @user_script:1: @user_script: 1: " + noTime + " (command TIME)", "+time"},
		{"ERR " + noTime + " script: 10, on @user_script:1. (command GET or SET)", "+get +set"},
		{"ERR ACL failure in script: User u has no permissions to run the 'time' command script: 10, on @user_script:1.", "+time"},
		{"ERR ACL failure in script: User u has no permissions to run the 'set' command (command SET)", "+set"},
		{"NOPERM this user has no permissions to run the 'evalsha' command or its subcommand", "+eval +evalsha"},
		{"NOPERM this user has no permissions to run the 'cluster' command or its subcommand", "+cluster|slots"},
		{"NOPERM User u has no permissions to run the 'cluster|slots' command", "+cluster|slots"},
		{"NOPERM User u has no permissions to run the 'cluster|shards' command", "+cluster|slots"},
		{"NOPERM User u has no permissions to run the 'client|setname' command", "+client|setname"},
		// A shared lock needs commands that its acquisition does not run.
		{"ERR " + noTime + " (command HSET, HDEL, ZADD, ZSCORE or ZRANGE)", shared},
		{"ERR ACL failure in script: User u has no permissions to run the 'zscore' command (command HSET, HDEL, ZADD, ZSCORE or ZRANGE)", shared},
		{"ERR ACL failure in script: User u has no permissions to run the 'zadd' command (command HSET, HDEL, ZADD, ZSCORE or ZRANGE)", shared},
		{"ERR ACL failure in script: User u has no permissions to run the 'zcount' command script: 10, on @user_script:1.", shared},
		{"ERR ACL failure in script: User u has no permissions to run the 'zadd' command (command ZADD)", "+zadd"},
		// The servers of a quorum.
		{"a: " + noTime + " (command TIME); b: " + noTime + " (command TIME); c: NOPERM No permissions to access a key", "+time ~app:* ~{app:*"},
	} {
		err := advise("app:", "app:a", replyError(tt.reply))
		assert.EqualError(t, err, tt.reply+"; add to the user's ACL: "+tt.want)
		assert.ErrorIs(t, err, replyError(tt.reply))
	}
}

func TestAdviceForHiddenRefusalOfClusterSlots(t *testing.T) {
	reply := replyError("ERR Unknown subcommand or wrong number of arguments for 'shards'. Try CLUSTER HELP.")
	assert.ErrorContains(t, advise("app:", "app:a", reply), "+cluster|slots")
}

func TestOtherErrorsGetNoAdvice(t *testing.T) {
	for _, err := range []error{
		nil,
		replyError("OOM command not allowed when used memory > 'maxmemory'. (command SET)"),
		replyError("ERR Unknown Redis command called from script (command TIME)"),
		errors.New("a hook has no permissions to access a key"),
	} {
		assert.Equal(t, err, advise("app:", "app:a", err))
	}
}

func TestKeyRules(t *testing.T) {
	for _, tt := range []struct{ prefix, key, want string }{
		{"a:b:", "a:b:c", "~a:b:* ~{a:b:*"},
		{"{tag}:", "{tag}:c", "~{tag}:*"},
		{`[a] *\`, "", `~\[a]?\*\\* ~{\[a]?\*\\*`},
		{"", "app:order:1", "~app:* ~{app:*"},
		{"", "job", "~job* ~{job*"},
		{"", strings.Repeat("x", 1000), fmt.Sprintf("~%s* ~{%[1]s*", strings.Repeat("x", maxPattern))},
	} {
		assert.Equal(t, tt.want, strings.Join(keyRules(tt.prefix, tt.key), " "))
	}
}

func FuzzAdvise(f *testing.F) {
	f.Add("NOPERM No permissions to access a key", "a b*", "")
	f.Add("can't run this command (command GET or SET)", "", "a:b")
	f.Fuzz(func(t *testing.T, reply, prefix, name string) {
		err := advise(prefix, prefix+name, replyError(reply))
		require.ErrorIs(t, err, replyError(reply))
		require.True(t, strings.HasPrefix(err.Error(), reply))
		for _, rule := range keyRules(prefix, prefix+name) {
			require.False(t, strings.ContainsAny(rule, " \t\r\n\x00"), "%q", rule)
		}
	})
}
