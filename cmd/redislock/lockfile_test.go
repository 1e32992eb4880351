package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"
)

const (
	sampleToken    = "0b9f3c52-7d1e-4a86-9c40-5e2f8a6d17b3"
	sampleLockFile = "LOCK_TOKEN=" + sampleToken + "\nLOCK_FENCE=1800000000000000\n"
)

func TestReadLockFile(t *testing.T) {
	padded := func(size int) string { return sampleLockFile + strings.Repeat("\n", size-len(sampleLockFile)) }
	wide := strings.Join(strings.Split(sampleLockFile, ""), "\x00")
	for name, text := range map[string]string{
		"plain":          sampleLockFile,
		"no last LF":     strings.TrimSpace(sampleLockFile),
		"UTF-16LE":       "\xff\xfe" + wide + "\x00",
		"UTF-16BE":       "\xfe\xff\x00" + wide,
		"more lines":     "\n# staging\nMY_LOCK_TOKEN=x\n" + sampleLockFile + " \nURL=https://a/?b=c d\n",
		"appended twice": sampleLockFile + sampleLockFile,
		"largest":        padded(64 << 10),
	} {
		token, err := readLockFile(writeScript(t, t.TempDir(), "lock", text))
		require.NoError(t, err, name)
		require.Equal(t, sampleToken, token, name)
	}
	for _, c := range []struct{ text, want string }{
		{sampleLockFile[:30], "lacks a valid"},
		{"LOCK_TOKEN=" + sampleToken, "lacks a valid"},
		{"LOCK_TOKEN=$TOKEN\nLOCK_FENCE=1", "lacks a valid"},
		{sampleLockFile + "a line of a log", "line 3 is not"},
		{sampleLockFile + strings.Replace(sampleLockFile, "0b9f", "1111", 1), "line 3 has a second"},
		{padded(64<<10 + 1), "larger than 64 KiB"},
	} {
		_, err := readLockFile(writeScript(t, t.TempDir(), "lock", c.text))
		require.ErrorContains(t, err, c.want)
	}
}

func TestLockFileMustBeRegular(t *testing.T) {
	dir := t.TempDir()
	pipe := filepath.Join(dir, "pipe")
	require.NoError(t, unix.Mkfifo(pipe, 0o600))
	for _, path := range []string{dir, pipe} {
		_, err := readLockFile(path)
		require.ErrorContains(t, err, "not a regular file")
	}
}

func TestCreateFileFollowsNoLink(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, "link")
	require.NoError(t, os.Symlink("target", link))
	require.ErrorContains(t, checkNewFile(link), "exists already")
	require.ErrorIs(t, createFile(link, sampleLockFile), fs.ErrExist)
	require.Equal(t, []string{"link"}, filesIn(t, dir))
}

func filesIn(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}
