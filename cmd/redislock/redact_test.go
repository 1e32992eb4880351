package main

import (
	"strings"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/require"
)

func TestMisplacedURLDoesNotRevealPassword(t *testing.T) {
	t.Parallel()
	for name, url := range map[string]string{
		"plain":     "redis://user:secret@ADDR/1",
		"no user":   "VALKEYS://secret@ADDR",
		"parameter": "redis://ADDR?password=secret",
		"unescaped": `redis://:secret" secret /secret@secret\@ADDR`,
		"truncated": "rediss://:" + strings.Repeat("secret", 30) + "@ADDR",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server, failing := miniredis.RunT(t), miniredis.RunT(t)
			failing.SetError("ERR injected")
			expand := strings.NewReplacer("URL", strings.Replace(url, "ADDR", server.Addr(), 1), "FAILING", failing.Addr())
			for _, c := range []struct {
				status     int
				line, want string
			}{
				{1, "show URL", "nobody has"},
				{1, "revoke URL", "nobody has"},
				{1, "break -yes URL", "nobody has"},
				{64, "show {URL}:fence", "invalid lock name"},
				{64, "run URL -- redislock run URL -- true", "enclosing"},
				{75, "run -metadata URL URL -- env -u " + heldVariable + " redislock run -try URL -- true", "is held by"},
				{74, "run -metadata URL URL -- redislock revoke URL", "is revoked"},
				{74, "run -metadata URL URL -- redislock break -yes URL", "is taken away"},
				{69, "-redis FAILING show URL", "injected"},
				{69, "-redis FAILING ls URL", "injected"},
				{69, "-redis FAILING run URL -- true", "injected"},
				{69, "-redis FAILING -prefix URL check", "injected"},
				{64, "-cacert URL ls", "no such file"},
				{64, "-cert URL ls", "no such file"},
				{64, "-cert /dev/null -key URL ls", "no such file"},
				{127, "run a -- URL", "command not found"},
				{126, "run a -- /dev/null/URL", "not a directory"},
				{64, "completion URL", "only for bash"},
				{64, "URL", "no subcommand"},
				{64, "run URL", "the command is missing"},
				{64, "run -ttl URL a -- true", "a number and a unit"},
			} {
				args := strings.Fields(c.line)
				for i := range args {
					args[i] = expand.Replace(args[i])
				}
				t.Run(c.line, func(t *testing.T) {
					p := invoke(t, server.Addr(), args...)
					printed := p.stdout.String() + p.stderr.String()
					require.Equal(t, c.status, p.wait(), printed)
					require.Contains(t, printed, c.want)
					require.NotContains(t, printed, "secret")
				})
			}
		})
	}
}

func TestMaskQuoted(t *testing.T) {
	for message, want := range map[string]string{
		`"redis://u:pw@h/1" is held by a@b`:    `"redis://xxxxx@h/1" is held by a@b`,
		`"postgres://u:pw@h/a@b"`:              `"postgres://xxxxx@h/a@b"`,
		`"h:1,Password=pw": failed`:            `"h:1,Password=xxxxx": failed`,
		`"redis://h?password=p@w"`:             `"redis://xxxxx"`,
		`"redis://:p,password=w@h"`:            `"redis://xxxxx"`,
		`"lock:redis://:p@w"...: failed`:       `"lock:redis://xxxxx"...: failed`,
		`no access to the 'redis://:pw@h' key`: `no access to the 'redis://xxxxx@h' key`,
	} {
		require.Equal(t, want, maskQuoted(message))
	}
	for _, message := range []string{
		`nobody has "user:alice@example.com"`,
		`nobody has "https://example.com/@alice"`,
		`"redis://h:1" is held by "a@b"`,
		`"a long name"...: failed`,
		"as in unix://:password@/run/redis.sock",
	} {
		require.Equal(t, message, maskQuoted(message))
	}
}
