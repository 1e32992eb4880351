package simulation

import (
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
	logging.Disable() // go-redis would log every refused connection
	goleak.VerifyTestMain(m)
}
