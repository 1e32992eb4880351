package main

import (
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

var laterSteps = []string{"extend -ttl 3h -file f a", "release -file f a"}

func TestExpiredFileLeavesNextHolderAlone(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		text := s.read("f")
		s.expire()
		s.exits(74, laterSteps[0])
		s.requireFree()
		s.exits(0, "acquire -ttl 2h -file next a")
		for _, line := range laterSteps {
			require.Contains(t, s.exits(74, line), "may have overlapped")
			require.Equal(t, text, s.read("f"))
			s.requireHolder("next")
			s.requireLease(2 * time.Hour)
		}
	})
}

func TestRevokedLockPassesOnAtNextStep(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		next := s.enqueue("second", "acquire -ttl 1h -file next a")
		s.exits(0, "revoke a")
		require.Equal(t, []string{"f"}, filesIn(t, s.dir))
		require.Contains(t, s.exits(74, "extend -ttl 1h -file f a"), "revoked")
		next.requireExit(0)
		s.requireHolder("next")

		s.exits(0, "revoke a")
		require.Contains(t, s.exits(74, "release -file next a"), "revoked")
		s.exits(0, "run -wait 20s a -- true")
	})
}

func TestCopyOfFileWorks(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		elsewhere := newSite(t, s.servers...)
		writeScript(t, elsewhere.dir, "f", "\ufeff"+strings.ReplaceAll(s.read("f"), "\n", "\r\n"))
		s.exits(0, "extend -ttl 2h -file f a")
		elsewhere.exits(0, "extend -ttl 3h -file f a")
		s.requireLease(3 * time.Hour)
		elsewhere.exits(0, "release -file f a")
		s.requireFree()
	})
}

func TestOtherFileIsNeitherShownNorDeleted(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		for _, text := range []string{"", "PASSWORD=hunter2\n", "hunter2", "LOCK_TOKEN=hunter2\nLOCK_FENCE=1\n"} {
			writeScript(t, s.dir, "f", text)
			for _, line := range laterSteps {
				message := s.exits(64, line)
				require.Contains(t, message, `"f" is not a file from`)
				require.NotContains(t, message, "hunter2")
				require.Equal(t, text, s.read("f"))
			}
		}
	})
}

func TestReleaseCanBeRetriedAfterOutage(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		view, relays := s.behindRelays()
		for _, relay := range relays[len(relays)/2:] { // a majority
			relay.Refuse(true)
		}
		extend := view.start("extend -ttl 1h -file f a")
		view.exits(69, "release -file f a")
		extend.requireExit(69)
		s.requireLease(time.Hour)
		s.exits(0, "release -file f a")
		s.requireFree()
	})
}

func TestReleaseThatFailsHalfwayKeepsLease(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		view, relays := s.behindRelays()
		var resumed atomic.Bool
		inject(relays, func(args []string) bool { // all that follows the Resume
			if slices.Contains(args, "adopt") || slices.Contains(args, "grow") {
				resumed.Store(true)
				return false
			}
			return resumed.Load() && slices.Contains(args, "lock:a")
		}, redisserver.ReplyWith("-ERR no\r\n"))
		view.exits(69, "release -file f a")
		s.requireLease(time.Hour)
		s.exits(0, "release -file f a")
		s.requireFree()
	})
}

func TestExtendMendsQuorum(t *testing.T) {
	t.Parallel()
	s := newSite(t, redisserver.StartMany(t, 3)...)
	s.exits(0, "acquire -ttl 1h -file f a")
	s.servers[0].Do(t, "flushall")
	s.exits(0, "extend -ttl 2h -file f a")
	s.requireLease(2 * time.Hour)
	s.servers[1].Do(t, "flushall")
	s.exits(0, "release -file f a") // whose Resume retakes that server
	s.requireFree()

	s.exits(0, "acquire -ttl 1h -shared -file f a")
	s.exits(0, "acquire -ttl 1h -shared -file g a")
	s.exits(0, "extend -ttl 1h -file g a") // aligns its fences, so that Resume will not renew
	s.servers[2].Do(t, "flushall")
	s.exits(0, "extend -ttl 2h -file f a")
	s.requireLease(2 * time.Hour)
	s.exits(0, "extend -ttl 3h -file g a")
	s.requireLease(3 * time.Hour)
}

func TestOnlyReleaseDoesWithoutReplicas(t *testing.T) {
	t.Parallel()
	s := newSite(t, redisserver.Start(t))
	s.url += "?read_timeout=1s" // limits the wait for replicas
	s.exits(0, "acquire -ttl 1h -file f a")
	other := s.start("-replicas 1 acquire -ttl 1h -file g b")
	s.exits(69, "-replicas 1 extend -ttl 1h -file f a")
	other.requireExit(69)
	s.exits(0, "-replicas 1 release -file f a")
	s.requireFree()
	require.Empty(t, filesIn(t, s.dir))
}

// A server that has kept a lost token is of no use to the next holder until then.
func TestStepsDoNotProlongLostToken(t *testing.T) {
	t.Parallel()
	s := newSite(t, redisserver.StartMany(t, 3)...)
	s.exits(0, "acquire -ttl 10m -file f a")
	s.servers[0].Do(t, "flushall")
	s.servers[1].Do(t, "flushall")
	requireUnchanged := func() {
		t.Helper()
		for _, line := range []string{"extend -ttl 5h -file f a", "release -file f a"} {
			s.exits(74, line)
			left := time.Duration(s.servers[2].Do(t, "pttl", "lock:a").(int64)) * time.Millisecond
			require.LessOrEqual(t, left, 10*time.Minute, line)
		}
	}
	requireUnchanged()
	s.exits(0, "acquire -ttl 1h -file next a")
	requireUnchanged()
}

func TestReleaseSaysThatServersDisagree(t *testing.T) {
	t.Parallel()
	s := newSite(t, redisserver.StartMany(t, 3)...)
	s.exits(0, "acquire -ttl 1h -file f a")
	s.servers[0].Do(t, "flushall")
	s.servers[1].Kill()
	require.Regexp(t, `2 in favor, 0 against; .*; the servers that answered disagree`, s.exits(69, "release -file f a"))
}
