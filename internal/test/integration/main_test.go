package integration_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// TestMain fails the package if a goroutine outlives the tests.
func TestMain(m *testing.M) {
	redisserver.SetDefaultParallelism(12)
	goleak.VerifyTestMain(awaitRedial{m}, goleak.IgnoreCurrent())
}

// awaitRedial lets go-redis finish after the tests. A pool whose server has died
// notices Close only after a one-second sleep, longer than goleak waits.
type awaitRedial struct{ *testing.M }

func (m awaitRedial) Run() int {
	before := goleak.IgnoreCurrent()
	code := m.M.Run()
	eventually(func() bool { return goleak.Find(before) == nil })
	return code
}
