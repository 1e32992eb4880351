package api

import (
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/redislock/redislock/internal/test/fakeredis"
	_ "github.com/redislock/redislock/internal/test/onethread"
)

// TestMain fails the package if a goroutine outlives the tests. It also makes
// garbage collection rarer, because the tests create many short-lived clients
// and servers.
//
// Slow tests call t.Parallel, except those that list or count goroutines: they
// would see those of other tests.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	goleak.VerifyTestMain(m)
}

// A filter that matched nothing would make every leak check pass.
func TestGoroutineFilterFindsLibraryGoroutines(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		require.NoError(t, r.Client.Ping(t.Context()).Err())
		require.Empty(t, fakeredis.LibraryGoroutines(), "the harness does not count")
		lock := r.acquire("a", time.Hour)
		waiter := waitFor(t.Context(), r.locker(), "a", time.Hour)
		time.Sleep(time.Second)
		require.Contains(t, strings.Join(fakeredis.LibraryGoroutines(), "\n"), "/internal/waitq.")
		require.NoError(t, lock.Release(t.Context()))
		require.NoError(t, (<-waiter).err)
		fakeredis.RequireNoGoroutines(t)
	})
}
