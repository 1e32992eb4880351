package fakeredis

import (
	"regexp"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// RequireNoGoroutines waits for abandoned work to time out, and fails the test
// if a library goroutine remains.
func RequireNoGoroutines(t *testing.T) {
	t.Helper()
	time.Sleep(30 * time.Second) // longer than the go-redis and cleanup timeouts
	synctest.Wait()
	require.Empty(t, LibraryGoroutines())
}

// createdBy captures the package and the file that started a goroutine.
var createdBy = regexp.MustCompile(`created by github\.com/redislock/redislock(/internal/[\w/]+)?\..*\n\t(\S+\.go):`)

// LibraryGoroutines returns the stacks of the goroutines started by the
// library, excluding its tests and test tools.
func LibraryGoroutines() (stacks []string) {
	buf := make([]byte, 1<<20)
	for len(buf) == runtime.Stack(buf, true) {
		buf = make([]byte, 2*len(buf))
	}
	all := string(buf[:runtime.Stack(buf, true)])
	for stack := range strings.SplitSeq(all, "\n\n") {
		m := createdBy.FindStringSubmatch(stack)
		if m != nil && !strings.HasPrefix(m[1], "/internal/test/") && !strings.HasSuffix(m[2], "_test.go") {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// CleanupGoroutines returns the number of goroutines that are running cleanup.
func CleanupGoroutines() (n int) {
	for _, stack := range LibraryGoroutines() {
		if strings.Contains(stack, ".sendInBackground") {
			n++
		}
	}
	return n
}
