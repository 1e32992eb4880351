package main

import (
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"golang.org/x/sys/unix"
)

// A lock file carries a token from acquire to extend and release. Errors never
// quote its contents: it may be some other file, with other secrets.

const maxLockFile = 64 << 10

var (
	variableLine = regexp.MustCompile(`^(?:export\s+)?(\w+)=(.*?)(?:\s+#.*)?$`)
	lineEnd      = regexp.MustCompile(`\r\n?|\n`)
	tokenValue   = regexp.MustCompile(`^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$`)
	fenceValue   = regexp.MustCompile(`^\d+$`)
)

func formatLockFile(token string, fence int64) string {
	return fmt.Sprintf("LOCK_TOKEN=%s\nLOCK_FENCE=%d\n", token, fence)
}

// parseLockFile returns the token in text. It is strict about what a lock file
// is, because release deletes one.
func parseLockFile(text string) (token string, err error) {
	if strings.HasPrefix(text, "\xff\xfe") || strings.HasPrefix(text, "\xfe\xff") {
		text = strings.ReplaceAll(text[2:], "\x00", "") // ASCII in UTF-16, as from PowerShell
	}
	var fence string
	for i, line := range lineEnd.Split(strings.TrimPrefix(text, "\ufeff"), -1) {
		line = strings.TrimSpace(line)
		switch v := variableLine.FindStringSubmatch(line); {
		case line == "", line[0] == '#':
		case v == nil:
			return "", fmt.Errorf("line %d is not NAME=VALUE", i+1)
		case v[1] == "LOCK_TOKEN" && token != "" && token != unquote(v[2]):
			return "", fmt.Errorf("line %d has a second LOCK_TOKEN", i+1)
		case v[1] == "LOCK_TOKEN":
			token = unquote(v[2])
		case v[1] == "LOCK_FENCE":
			fence = unquote(v[2])
		}
	}
	if err := cmp.Or(checkVariable("LOCK_TOKEN", token, tokenValue), checkVariable("LOCK_FENCE", fence, fenceValue)); err != nil {
		return "", fmt.Errorf("it lacks a valid LOCK_TOKEN or LOCK_FENCE: %w", err)
	}
	return token, nil
}

func checkVariable(name, value string, valid *regexp.Regexp) error {
	switch {
	case value == "":
		return fmt.Errorf("%s is missing or empty", name)
	case !valid.MatchString(value):
		return fmt.Errorf("%s is malformed", name)
	}
	return nil
}

// readLockFile returns the token in a file. If there is no such file, the error
// matches fs.ErrNotExist.
func readLockFile(path string) (token string, err error) {
	// Opening a pipe could block, and release must not delete a device.
	if info, err := os.Stat(path); err == nil && !info.Mode().IsRegular() {
		return "", usageErrorf("%q is not a regular file", path)
	}
	f, err := os.Open(path)
	if err != nil {
		return "", fileError("read", path, err)
	}
	defer f.Close()
	text, err := io.ReadAll(io.LimitReader(f, maxLockFile+1))
	if err != nil {
		return "", fileError("read", path, err)
	}
	if token, err = parseLockFile(string(text)); len(text) > maxLockFile {
		err = errors.New("it is larger than 64 KiB")
	}
	if err != nil {
		return "", usageErrorf("%q is not a file from redislock acquire: %v", path, err)
	}
	return token, nil
}

// checkNewFile reports whether createFile would fail, by trying another name in
// the same directory.
func checkNewFile(path string) error {
	switch _, err := os.Lstat(path); {
	case err == nil:
		return usageErrorf("%q exists already: release its lock or delete it, and give each pipeline a file of its own, named after the build", path)
	case !errors.Is(err, fs.ErrNotExist):
		return fileError("create", path, err)
	}
	probe := scratchName(path)
	defer os.Remove(probe)
	return fileError("create", path, createFile(probe, "\n"))
}

// createFile creates a private file, which appears whole or not at all. It uses
// a link, since a rename would replace an existing file.
func createFile(path, text string) error {
	f, err := os.OpenFile(scratchName(path), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	_, err = f.WriteString(text)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Link(f.Name(), path)
}

// scratchName returns an unused name in the directory of path.
func scratchName(path string) string {
	dir, _ := filepath.Split(path)
	return dir + ".redislock-" + rand.Text()
}

// fileError returns a usage error that names path in place of a scratch file,
// or nil if err is nil.
func fileError(verb, path string, err error) error {
	var errno unix.Errno
	switch {
	case err == nil:
		return nil
	case errors.As(err, new(*os.LinkError)) && !errors.Is(err, fs.ErrExist):
		return usageErrorf("cannot %s %q, which needs a file system with hard links: %w", verb, path, errors.Unwrap(err))
	case errors.As(err, &errno):
		err = errno
	}
	return usageErrorf("cannot %s %q: %w", verb, path, err)
}
