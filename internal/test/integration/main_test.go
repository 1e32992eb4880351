package integration_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/redislock/redislock/internal/test/redisserver"
)

// TestMain fails the package if a goroutine outlives the tests.
func TestMain(m *testing.M) {
	redisserver.SetDefaultParallelism(12)
	redisserver.WatchStalls()
	goleak.VerifyTestMain(m, goleak.IgnoreCurrent())
}
