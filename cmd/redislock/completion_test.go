package main

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/stretchr/testify/require"
)

// Completion gives Redis one second, so these tests do not share the machine
// with the others.

func TestCompletion(t *testing.T) {
	url := startMiniredis(t)
	startHolder(t, url, "order:42")
	for line, want := range map[string]string{
		"redislock s":                      "show",
		"redislock -cl":                    "-cluster",
		"redislock -cluster re":            "release revoke",
		"redislock acq":                    "acquire",
		"redislock acquire -":              "-cacert -cert -cluster -file -key -limit -metadata -node-timeout -prefix -redis -replicas -sentinel -shared -try -ttl -wait",
		"redislock extend -t":              "-ttl",
		"redislock extend -w":              "-wait",
		"redislock release -w":             "-wait",
		"redislock release -file ":         "",
		"redislock release -file f ord":    "order:42",
		"redislock run -m":                 "-max-hold -metadata -min-hold",
		"redislock run --non":              "--nonblock --nonblocking",
		"redislock run --timeout ":         "",
		"redislock run -metadata ":         "",
		"redislock run a -- ./":            "",
		"redislock help ver":               "version",
		"redislock completion ":            "bash fish zsh",
		"redislock show ord":               "order:42",
		"redislock -prefix other: show or": "",
		"redislock frob ":                  "",
	} {
		p := invoke(t, url, completeWords, line)
		require.Equal(t, strings.Fields(want), strings.Fields(p.stdout.String()), line)
	}
}

// Each case types a line, Tab and Enter into a real shell. The lock is shown
// only if the shell passed its name on as one literal word.
func TestCompletionQuotesNames(t *testing.T) {
	cases := []struct{ typed, name string }{
		{"order:4", "order:42"},
		{"order:1", "order:1;touch marker"},
		{"sub", "sub$(touch marker)`touch marker`(touch marker)"},
		{"quo", `quo'te" \ !! * {a,b} >marker & # 锁`},
		{`two\ w`, "two words|touch marker"},
		{"'single", "single;touch marker"},
		{`"double`, "double;touch marker"},
		{"user@e", "user@example=1"},
	}
	for _, shell := range []struct{ line, setup string }{
		{"bash --norc -i", "source <(redislock completion bash)"},
		{"zsh -f -i", "autoload compinit; compinit -uD; source <(redislock completion zsh)"},
		{"fish --no-config -i", "set fish_autosuggestion_enabled 0; redislock completion fish | source"},
	} {
		line := strings.Fields(shell.line)
		t.Run(line[0], func(t *testing.T) {
			t.Parallel()
			requirePrograms(t, line[0])
			server, dir := miniredis.RunT(t), t.TempDir()
			s := startOnTerminal(t, "redis://"+server.Addr(), line...)
			s.send("cd " + dir + "; " + shell.setup + "; echo set''up\n")
			s.waitFor("setup")
			for _, c := range cases {
				require.NoError(t, server.Set("lock:"+c.name, "token"))
				s.send("redislock show " + c.typed + "\t\n")
				s.waitFor("name     " + c.name + "\r\n")
			}
			require.NoFileExists(t, filepath.Join(dir, "marker"))
		})
	}
}

func TestCompletionOmitsUnsafeNames(t *testing.T) {
	server := miniredis.RunT(t)
	for _, name := range []string{"a\nb", "\x1b[2J", "-yes", "~root", "safe"} {
		require.NoError(t, server.Set("lock:"+name, "token"))
	}
	require.Equal(t, "safe\n", invoke(t, "redis://"+server.Addr(), completeWords, "redislock break ").stdout.String())
}
