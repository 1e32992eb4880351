package api

import (
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// commandsOf returns the commands that scripts call while f runs.
func commandsOf(r *fakeRedis, f func()) string {
	time.Sleep(time.Millisecond) // a second fence in one microsecond takes another call
	var mu sync.Mutex
	var commands []string
	r.OnCommand(func(cmd string, _ ...string) string {
		if !strings.Contains("HELLO CLIENT PING SUBSCRIBE UNSUBSCRIBE INFO", cmd) {
			mu.Lock()
			defer mu.Unlock()
			commands = append(commands, cmd)
		}
		return ""
	})
	f()
	r.OnCommand(nil)
	mu.Lock()
	defer mu.Unlock()
	return strings.Join(commands, " ")
}

// Redis has one thread, and a script's time is mostly that of its calls.
func TestScriptCallsPerOperation(t *testing.T) {
	t.Parallel()
	two := redislock.WithLimit(2)
	for name, c := range map[string]struct {
		mode             redislock.AcquireOption
		others, waiters  int
		acquire, release int
	}{
		"exclusive":             {nil, 0, 0, 4, 3},
		"exclusive handoff":     {nil, 0, 1, 4, 8},
		"only reader":           {asReader, 0, 0, 11, 4},
		"second reader":         {asReader, 1, 0, 15, 14},
		"one of many readers":   {asReader, 50, 0, 15, 14},
		"permit handed over":    {two, 1, 1, 15, 27},
		"permit, many waiters":  {two, 1, 20, 15, 29},
		"handoff, many waiters": {nil, 0, 20, 4, 8},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				for range c.others {
					r.acquireWith(lk, "a", time.Hour, c.mode)
				}
				var lock *redislock.Lock
				acquire := commandsOf(r, func() { lock = r.acquireWith(lk, "a", time.Hour, c.mode) })
				require.Len(t, strings.Fields(acquire), c.acquire, acquire)

				for range c.waiters {
					lineUp(t.Context(), r.locker(), c.mode)
				}
				release := commandsOf(r, func() { require.NoError(t, lock.Release(t.Context())) })
				require.Len(t, strings.Fields(release), c.release, release)
			})
		})
	}
}
