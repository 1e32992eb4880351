package redislocktest_test

import (
	"fmt"
	"sync"
	"testing"

	"go.uber.org/goleak"

	_ "github.com/redislock/redislock/internal/test/onethread"
)

// TestMain fails the package if a goroutine outlives the tests.
func TestMain(m *testing.M) { goleak.VerifyTestMain(withExamples{m}) }

type withExamples struct{ *testing.M }

func (m withExamples) Run() int {
	defer t.end()
	return m.M.Run()
}

// t stands in for the *testing.T that examples lack. Its cleanups run after the
// last example.
var t = new(exampleT)

type exampleT struct {
	testing.TB
	mu       sync.Mutex
	cleanups []func()
}

func (t *exampleT) Helper()                           {}
func (t *exampleT) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

func (t *exampleT) Cleanup(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.cleanups = append(t.cleanups, f)
}

func (t *exampleT) end() {
	for _, f := range t.cleanups {
		f()
	}
}
