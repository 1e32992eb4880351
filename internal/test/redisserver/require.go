package redisserver

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"testing"
)

// Environment variables that control tests on real servers.
const (
	// EnvRequire set to 1 makes a missing redis-server a failure, not a skip.
	EnvRequire = "REDISLOCK_REQUIRE_REDIS"
	// EnvBinary names the server binary, in place of redis-server in PATH.
	EnvBinary = "REDISLOCK_REDIS_SERVER"
	// EnvLong enables the long tests if it is non-empty; see Long.
	EnvLong = "REDISLOCK_LONG_TESTS"
)

const howToInstall = "install it (apt-get install redis-server, brew install redis) or name one in " + EnvBinary

// SkipIfShort skips the test under -short. Tests that start a server or call
// Long need not call it.
func SkipIfShort(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skipf("skipped with -short")
	}
}

// Long skips a slow test unless REDISLOCK_LONG_TESTS is set, as it is in CI.
// It always skips under -short.
func Long(t testing.TB) {
	t.Helper()
	SkipIfShort(t)
	if os.Getenv(EnvLong) == "" {
		t.Skipf("slow test: set %s=1 to run it, as CI does", EnvLong)
	}
}

// Rounds returns many if long tests are enabled and few otherwise.
func Rounds(few, many int) int {
	if os.Getenv(EnvLong) == "" {
		return few
	}
	return many
}

// Binary returns the path of the server binary. If there is none, it skips
// the test, or fails it if EnvRequire is set. It always skips under -short.
func Binary(t testing.TB) string {
	t.Helper()
	SkipIfShort(t)
	name := os.Getenv(EnvBinary)
	if name == "" {
		name = "redis-server"
	}
	path, err := exec.LookPath(name)
	if err == nil && !signals {
		err = fmt.Errorf("no POSIX signals on this system")
	}
	if err == nil {
		return path
	}
	if os.Getenv(EnvRequire) == "1" {
		t.Fatalf("redisserver: no redis-server: %v; %s", err, howToInstall)
	}
	t.Skipf("redisserver: no redis-server, test skipped: %v; %s", err, howToInstall)
	return ""
}

// PathWithCLI returns a value for PATH that has redis-cli, preferably the one
// that came with the server.
func PathWithCLI(t testing.TB) string {
	t.Helper()
	return filepath.Dir(Binary(t)) + string(filepath.ListSeparator) + os.Getenv("PATH")
}

var versionPattern = regexp.MustCompile(`\bv=(\d+)\.`)

// majorVersion returns the major version of a server binary. It is needed up
// front because an unknown setting prevents the server from starting.
func majorVersion(path string) (int, error) {
	out, err := exec.Command(path, "--version").Output()
	if err != nil {
		return 0, fmt.Errorf("%s --version: %w", path, err)
	}
	found := versionPattern.FindSubmatch(out)
	if found == nil {
		return 0, fmt.Errorf("%s --version: no version in %q", path, out)
	}
	return strconv.Atoi(string(found[1]))
}
