package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// Each line gives the same status under flock. The name "a" has a shared
// holder, and the command exits with 7.
func TestFlockFlags(t *testing.T) {
	t.Parallel()
	for _, tool := range []string{"flock", "redislock run"} {
		t.Run(tool, func(t *testing.T) {
			t.Parallel()
			if tool == "flock" {
				requirePrograms(t, "flock")
			}
			url, dir := startMiniredis(t), t.TempDir()
			holder := startShell(t, url, dir, tool+" -s a -c 'echo ready; read line'")
			holder.waitFor(&holder.stdout, "ready")
			for flags, want := range map[string]int{
				"-x free -c":                            7,
				"-e free --command":                     7,
				"-sn a -c":                              7,
				"-e --shared -n a -c":                   7,
				"-n -E 9 a -c":                          9,
				"-xn -E0 a -c":                          0,
				"-senE 9 a -c":                          9,
				"-s --exclusive --nb -E 9 a -c":         9,
				"--nonblock -E 0 a -c":                  0,
				"--nonblocking -E 9 a -c":               9,
				"-n --conflict-exit-code 9 a -c":        9,
				"-n --conflict-exit-code=0 a --command": 0,
				"-w 0 -E 0 a -c":                        0,
				"-s -x -w0 -E 9 a -c":                   9,
				"--timeout .0 -E 9 a -c":                9,
				"--timeout=0 -E 9 a -c":                 9,
				"--wait 0 -E 9 a -c":                    9,
				"-n -w 600 -E 9 a -c":                   9,
				"--wait 600 --nonblock -E 9 a -c":       9,
				"-nw600 -E 9 a -c":                      9,
			} {
				p := startShell(t, url, dir, "exec "+tool+" "+flags+" 'true && exit 7'")
				require.Equal(t, want, p.wait(), "%s: %s", flags, &p.stderr)
				if want == 0 {
					require.Empty(t, p.stdout.String()+p.stderr.String(), flags)
				}
			}
		})
	}
}

func TestCommandAmongNames(t *testing.T) {
	t.Parallel()
	url := startMiniredis(t)
	const warning, refusal = `warning: "env" is taken as the name of a lock`, `takes one name, as in flock; if "env"`
	for line, want := range map[string]string{
		"-n job env exec pod":          warning,
		"-xw5 job env":                 warning,
		"-E 0 job env":                 warning,
		"--shared job env":             warning,
		"--wait=5 job env":             warning,
		"-n job no-such-program env":   "",
		"-n env":                       "",
		"-try job env":                 "",
		"-shared -wait 5 job env":      "",
		"-metadata -n job env":         "",
		"-en job env":                  refusal,
		"-n -w 5 job env":              refusal,
		"--exclusive job env":          refusal,
		"--nb job env":                 refusal,
		"--nonblock job env":           refusal,
		"--nonblocking job env":        refusal,
		"--timeout=5 job env":          refusal,
		"--conflict-exit-code 0 a env": refusal,
	} {
		p := invoke(t, url, strings.Fields("run "+line+" -- echo ran")...)
		require.Contains(t, p.stderr.String(), want, line)
		require.Equal(t, want == "", p.stderr.String() == "", "%s: %s", line, &p.stderr)
		if want == refusal {
			require.Equal(t, statusUsage, p.wait(), line)
			require.Empty(t, p.stdout.String(), line)
		} else {
			require.Zero(t, p.wait(), line)
			require.Equal(t, "ran\n", p.stdout.String(), line)
		}
	}
}
