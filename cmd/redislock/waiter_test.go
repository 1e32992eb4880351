package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

// streamOf returns what systemd would put into JOURNAL_STREAM for a new file.
func streamOf(t *testing.T, dir, name string) string {
	t.Helper()
	var stat unix.Stat_t
	require.NoError(t, unix.Stat(writeScript(t, dir, name, ""), &stat))
	return fmt.Sprintf("%d:%d", stat.Dev, stat.Ino)
}

func TestWaitIsAnnouncedInLogsButNotUnderCron(t *testing.T) {
	t.Parallel()
	const notice = `redislock: waiting: "a" is held by the nightly job`
	url := startMiniredis(t)
	holder := startHolder(t, url, "-metadata", "the nightly job", "a")
	dir := t.TempDir()
	wait := func(name, variables string) *process {
		return startShell(t, url, dir, variables+" exec redislock run -metadata "+name+" a -- true >>"+name+".out 2>>"+name)
	}
	silent := map[string]*process{
		"cron":      wait("cron", ""),
		"empty":     wait("empty", "CI= JOURNAL_STREAM="),
		"inherited": wait("inherited", "JOURNAL_STREAM="+streamOf(t, dir, "daemon")),
		"stdout":    wait("stdout", "JOURNAL_STREAM="+streamOf(t, dir, "stdout.out")),
	}
	require.Eventually(t, func() bool {
		return strings.Contains(invoke(t, url, "show", "a").stdout.String(), fmt.Sprint(len(silent), ". "))
	}, waitTimeout, pollInterval)

	// These start one after the other, so the first has time to repeat itself.
	ci := wait("ci", "CI=true")
	require.Contains(t, waitForFile(t, dir, "ci"), notice)
	journal := wait("journal", "JOURNAL_STREAM="+streamOf(t, dir, "journal"))
	require.Contains(t, waitForFile(t, dir, "journal"), notice)

	holder.wait()
	lines := func(name string, p *process) int {
		require.Zero(t, p.wait(), name)
		text, err := os.ReadFile(filepath.Join(dir, name))
		require.NoError(t, err)
		return strings.Count(string(text), "\n")
	}
	require.Equal(t, 1, lines("ci", ci))
	require.Equal(t, 1, lines("journal", journal))
	for name, p := range silent {
		require.Zero(t, lines(name, p), name)
	}
}

func TestFreeNameIsNotAnnounced(t *testing.T) {
	t.Parallel()
	p := startCommand(t, startMiniredis(t), exec.Command("env", "CI=true", "redislock", "run", "a", "--", "sleep", "1.5"))
	require.Zero(t, p.wait())
	require.Empty(t, p.stderr.String())
}
