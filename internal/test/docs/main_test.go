package docs

import (
	"log"
	"os"
	"testing"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"go.uber.org/goleak"

	"github.com/redislock/redislock/internal/test/fakeredis"
	_ "github.com/redislock/redislock/internal/test/onethread"
)

// TestMain runs the checks from the repository root, to which their paths are
// relative.
func TestMain(m *testing.M) {
	if err := os.Chdir(fakeredis.RepoRoot()); err != nil {
		log.Fatal(err)
	}
	goleak.VerifyTestMain(m)
}

// startRedis starts a miniredis on a local port and returns a client for it.
func startRedis(t *testing.T) (*redis.Client, *miniredis.Miniredis) {
	server := miniredis.RunT(t)
	client := redis.NewClient(&redis.Options{Addr: server.Addr()})
	t.Cleanup(func() { client.Close() })
	return client, server
}
