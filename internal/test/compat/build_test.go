package compat_test

import (
	"fmt"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// A version is the commit of a release, or current for the working tree.
type version string

const (
	current version = "current"

	// The releases that changed what is stored.
	firstRelease  version = "6e5f13f" // format 1
	secondRelease version = "2080a2c" // format 2: another ticket
	thirdRelease  version = "45d36f9" // format 3: shared holders, turns and ticks
	fourthRelease version = "e6c2439" // also marks the first ticket's score
)

// releases lists all releases, oldest first.
var releases = readReleases()

func readReleases() (list []version) {
	text, err := os.ReadFile(filepath.Join(repoRoot, ".ci", "versions"))
	if err != nil {
		log.Fatal(err)
	}
	match := regexp.MustCompile(`(?m)^RELEASES='([^']+)'`).FindSubmatch(text)
	if match == nil {
		log.Fatal(".ci/versions does not set RELEASES")
	}
	for commit := range strings.FieldsSeq(string(match[1])) {
		list = append(list, version(commit))
	}
	return list
}

// releasesFrom returns oldest and every later release.
func releasesFrom(oldest version) []version { return releases[slices.Index(releases, oldest):] }

const repoRoot = "../../.."

var (
	buildDir string
	buildMu  sync.Mutex
)

func TestMain(m *testing.M) {
	redisserver.SetDefaultParallelism(8)
	var err error
	if buildDir, err = os.MkdirTemp("", "compat"); err != nil {
		log.Fatal(err)
	}
	defer os.RemoveAll(buildDir)
	m.Run()
}

// workerBinary returns the path of the worker for v, building it on first use.
func workerBinary(t *testing.T, v version) string {
	t.Helper()
	buildMu.Lock()
	defer buildMu.Unlock()
	binary := filepath.Join(buildDir, string(v))
	if _, err := os.Stat(binary); err == nil {
		return binary
	}
	dir, tags := ".", ""
	if v != current {
		dir, tags = extract(t, v), "release_"+string(v)
		require.NoError(t, os.CopyFS(filepath.Join(dir, "worker"), os.DirFS("worker")))
	}
	require.NoError(t, run(dir, "go", "build", "-tags="+tags, "-o", binary, "./worker"))
	return binary
}

// extract writes the source of a release to a temporary directory. Outside CI
// it skips the test if the commit is missing, as it is in a shallow clone.
func extract(t *testing.T, v version) string {
	t.Helper()
	dir := t.TempDir()
	archive := filepath.Join(dir, "source.tar")
	err := run(repoRoot, "git", "archive", "-o", archive, string(v))
	if err != nil && os.Getenv(redisserver.EnvRequire) != "1" {
		t.Skipf("release %s is not available: %v", v, err)
	}
	require.NoError(t, err)
	require.NoError(t, run(dir, "tar", "-xf", archive))
	return dir
}

func run(dir, name string, args ...string) error {
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.Env = append(cmd.Environ(), "GOWORK=off")
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
