package simulation

import (
	"log/slog"
	"runtime"
	"testing"

	"github.com/redis/go-redis/v9/logging"
	"go.uber.org/goleak"

	_ "github.com/redislock/redislock/internal/test/onethread"
)

// TestMain fails the package if a goroutine outlives the tests.
func TestMain(m *testing.M) {
	// One thread is faster here, and makes scheduling nearly reproducible.
	runtime.GOMAXPROCS(1)
	// The logs of injected faults would bury the report of a failure.
	logging.Disable()
	slog.SetLogLoggerLevel(slog.LevelError + 1)
	goleak.VerifyTestMain(m)
}
