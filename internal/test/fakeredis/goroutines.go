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
var createdBy = regexp.MustCompile(`^created by github\.com/redislock/redislock(/internal/[\w/]+)?\..*\n\t(\S+\.go):`)

// LibraryGoroutines returns the stacks of the goroutines started by the
// library, excluding its tests and test tools.
func LibraryGoroutines() (stacks []string) {
	for stack := range strings.SplitSeq(allStacks(), "\n\n") {
		m := createdBy.FindStringSubmatch(stack[strings.LastIndex(stack, "\ncreated by ")+1:])
		if m != nil && !strings.HasPrefix(m[1], "/internal/test/") && !strings.HasSuffix(m[2], "_test.go") {
			stacks = append(stacks, stack)
		}
	}
	return stacks
}

// allStacks returns the stacks of all goroutines. Formatting them is slow, so
// the first buffer is usually large enough.
func allStacks() string {
	for size := runtime.NumGoroutine() * 4 << 10; ; size *= 2 {
		buf := make([]byte, size)
		if n := runtime.Stack(buf, true); n < size {
			return string(buf[:n])
		}
	}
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
