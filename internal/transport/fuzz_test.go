package transport

import (
	"context"
	"encoding/json"
	"regexp"
	"slices"
	"testing"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

// FuzzErrorReplies checks that an error reply is classified by its state alone, and
// that a transient reply from the server is always a refusal.
func FuzzErrorReplies(f *testing.F) {
	for _, text := range []string{"", "LOADING", " x", "ERR ", "BUSYKEY", "my-proxy.local: READONLY x", "ERR Error running script (call to f_2597): @user_script:1: @user_script: 1: -", "NOPERM this user has no permissions", "upstream failure", "ERR user_script:1: x", "Error compiling script (new function): "} {
		f.Add("WRONGTYPE", text)
		f.Add("A", text)
	}
	word := regexp.MustCompile(`^[A-Z]+$`)
	f.Fuzz(func(t *testing.T, first, text string) {
		reply := serverError(text)
		require.False(t, IsServerReply(reply) && IsTransient(reply) && MaybeExecuted(reply), "a transient state must be a refusal")
		require.True(t, !IsTransient(reply) || IsOutage(reply))
		var states []string
		for _, row := range replies {
			states = append(states, row.states...)
			for _, state := range row.states {
				for _, prefix := range []string{"", "ERR ", "-ERR ", "my-proxy.local: "} {
					reply = serverError(prefix + state + " " + text)
					require.True(t, HasState(reply, state), "%q", reply)
					require.Equal(t, row.class, classOfReply(string(reply)), "%q", reply)
				}
			}
		}
		if word.MatchString(first) && first != "ERR" && first != "ACL" && first != "DB" && !slices.Contains(states, first) {
			require.False(t, HasState(serverError(first+" "+text), states...), "%q", first+" "+text)
		}
	})
}

// A fixedReply is a Processor that always returns the same value.
type fixedReply struct{ value any }

func (r fixedReply) Process(_ context.Context, cmd redis.Cmder) error {
	cmd.(*NoRetryCmd).SetVal(r.value)
	return nil
}

// FuzzReplyTypes checks that a reply of the wrong type is an error. The input
// encodes the reply as JSON.
func FuzzReplyTypes(f *testing.F) {
	for _, text := range []string{`null`, `1`, `2`, `"1 7"`, `["0",["a","b"]]`, `["0",[]]`, `["0","a"]`, `[0,["a"]]`, `["5",["a",null,[],2]]`, `["0"]`, `[]`, `{"a":1}`, `true`, `1.5`} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var value any
		if json.Unmarshal([]byte(text), &value) != nil {
			return
		}
		if n, isNumber := value.(float64); isNumber && n == float64(int64(n)) {
			value = int64(n)
		}
		cmd := NewNoRetryCmd(t.Context())
		cmd.SetVal(value)
		reply, err := cmd.result(nil)
		want, isText := value.(string)
		switch {
		case isText:
			require.NoError(t, err)
			require.Equal(t, want, reply)
		case value == any(int64(1)):
			require.NoError(t, err)
			require.Equal(t, ReplyDone, reply)
		default:
			require.Error(t, err)
			require.Empty(t, reply)
		}

		s, err := scan(t.Context(), fixedReply{value}, "0", "*")
		list, _ := value.([]any)
		if err != nil {
			require.Equal(t, scanPage{}, s)
			return
		}
		require.Len(t, list, 2)
		require.Equal(t, list[0], s.next)
		for _, key := range s.keys {
			require.Contains(t, list[1], key)
		}
	})
}

// FuzzNameCommand checks that naming a command only ever wraps an error.
func FuzzNameCommand(f *testing.F) {
	for _, line := range []string{"0", "1", " 2", "3", "99999999999999999999"} {
		f.Add("ERR Unknown Redis command called from script, on @user_script:" + line)
	}
	s := NewScript("redis.call('GET', KEYS[1])\nreturn 1")
	f.Fuzz(func(t *testing.T, text string) {
		err := s.nameCommand(serverError(text))
		require.ErrorIs(t, err, serverError(text))
		require.Contains(t, []string{text, text + " (command GET)"}, err.Error())
		require.Equal(t, err, s.nameCommand(err))
	})
}
