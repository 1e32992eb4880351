package main

import (
	"io/fs"
	"math/rand/v2"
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
		"double quotes":  `LOCK_TOKEN="` + sampleToken + "\"\nLOCK_FENCE=\"1\"",
		"single quotes":  "LOCK_TOKEN='" + sampleToken + "'\nLOCK_FENCE='1'",
		"quoted again":   sampleLockFile + "LOCK_TOKEN='" + sampleToken + "'",
		"export":         strings.ReplaceAll(sampleLockFile, "LOCK_", "export LOCK_"),
		"comments":       strings.ReplaceAll(sampleLockFile, "\n", " # it's build #7\n"),
		"CR":             strings.ReplaceAll(sampleLockFile, "\n", "\r"),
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
		{"LOCK_FENCE=1", "LOCK_TOKEN is missing"},
		{"LOCK_TOKEN='' # unset\nLOCK_FENCE=1", "LOCK_TOKEN is missing"},
		{"export" + sampleLockFile, "LOCK_TOKEN is missing"},
		{"LOCK_TOKEN=" + sampleToken, "LOCK_FENCE is missing"},
		{"LOCK_TOKEN='" + sampleToken + "\"\nLOCK_FENCE=1", "LOCK_TOKEN is malformed"},
		{"LOCK_TOKEN='" + sampleToken + " # a'\nLOCK_FENCE=1", "LOCK_TOKEN is malformed"},
		{"LOCK_TOKEN=" + sampleToken + "#a\nLOCK_FENCE=1", "LOCK_TOKEN is malformed"},
		{"LOCK_TOKEN=" + sampleToken + "\nLOCK_FENCE=1.8e15", "LOCK_FENCE is malformed"},
		{"A=1\r\nB=2\rC", "line 3 is not"},
		{sampleLockFile + "a line of a log", "line 3 is not"},
		{sampleLockFile + strings.Replace(sampleLockFile, "0b9f", "1111", 1), "line 3 has a second"},
		{padded(64<<10 + 1), "larger than 64 KiB"},
	} {
		_, err := readLockFile(writeScript(t, t.TempDir(), "lock", c.text))
		require.ErrorContains(t, err, c.want)
		require.NotContains(t, err.Error(), sampleToken[:8])
	}
}

func TestLockFileFormsCombine(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	oneOf := func(forms ...string) string { return forms[random.IntN(len(forms))] }
	line := func(name, value string) string {
		quote := oneOf("", `"`, "'")
		return oneOf("", " ", "export ", "\texport\t") + name + "=" + quote + value + quote +
			oneOf("", " ", " #", "\t# LOCK_TOKEN='a' # \"b\"") + oneOf("\n", "\r", "\r\n")
	}
	for range 1000 {
		text := line("LOCK_FENCE", "1") + line("OTHER", "a # b") + line("LOCK_TOKEN", sampleToken)
		token, err := parseLockFile(text)
		require.NoError(t, err, "%q", text)
		require.Equal(t, sampleToken, token)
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
