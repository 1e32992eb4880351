package main

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

const hourInMilliseconds = "3600000"

func TestLockAcrossSteps(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		require.Empty(t, s.exits(0, "acquire -ttl 1h -file f a"))
		s.requireLease(time.Hour)
		info, err := os.Stat(filepath.Join(s.dir, "f"))
		require.NoError(t, err)
		require.Equal(t, os.FileMode(0o600), info.Mode())
		fence := startShell(t, s.url, s.dir, ". ./f; printf %s $LOCK_FENCE").requireExit(0)
		require.Regexp(t, `^[1-9]\d+$`, fence)
		shown := s.exits(0, "show -json a")
		require.Regexp(t, `"metadata": "\S+/\d+ acquire"`, shown)
		if len(s.servers) == 1 { // a quorum may show the greater fence of a late vote
			require.Contains(t, shown, `"fence": `+fence+",")
		}

		text := s.read("f")
		require.Empty(t, s.exits(0, "extend -ttl 2h -file f a"))
		s.requireLease(2 * time.Hour)
		s.exits(0, "extend -ttl 10m -file f a")
		require.Regexp(t, `"ttl_ms": (5\d{5}|600000),`, s.exits(0, "show -json a")) // a slow minority may keep more
		require.Equal(t, text, s.read("f"))

		require.Empty(t, s.exits(0, "release -file f a"))
		s.requireFree()
		require.Empty(t, filesIn(t, s.dir))
	})
}

func TestCleanupOfWaiterSparesHolder(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -metadata first -file holder a")
		require.Contains(t, s.exits(75, "acquire -ttl 1h -try -file f a"), "held by first")
		s.exits(75, "acquire -ttl 1h -wait 0.5 -file f a")
		for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
			p := s.enqueue("second", "acquire -ttl 1h -file f a")
			require.NoError(t, p.Process.Signal(signal))
			p.requireExit(128 + int(signal))
			require.Contains(t, s.exits(0, "show -json a"), `"queue": []`)
		}
		require.Contains(t, s.exits(0, "release -file f a"), "nothing to release")
		require.Equal(t, []string{"holder"}, filesIn(t, s.dir))
		s.requireHolder("holder")
		s.requireLease(time.Hour)
	})
}

func TestAcquireSharesQueueWithRun(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		holder := startHolder(t, s.url, "-metadata", "first", "a")
		second := s.enqueue("second", "acquire -ttl 1h -file f a")
		third := s.enqueue("third", "run a -- echo ran")
		second.waitFor(&second.stderr, `waiting: "a" is held by first`)
		holder.wait()
		require.Equal(t, 1, strings.Count(second.requireExit(0), "\n"))
		s.requireHolder("f")
		require.Empty(t, third.stdout.String())
		s.exits(0, "release -file f a")
		require.Equal(t, "ran\n", third.requireExit(0))
	})
}

func TestAcquireSharedLocks(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -shared -file f a")
		s.exits(0, "acquire -ttl 1h -shared -file g a")
		s.exits(0, "extend -ttl 2h -file g a")
		s.requireLease(2 * time.Hour)
		s.exits(0, "release -file g a")
		s.requireLease(time.Hour)
		s.exits(75, "acquire -ttl 1h -try -file h a")
		s.exits(0, "release -file f a")
		s.requireFree()
	})
}

func TestAcquirePermits(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		const line = "acquire -ttl 1h -try -limit 2 a -file "
		if len(s.servers) > 1 {
			require.Contains(t, s.exits(64, line+"f"), "-limit on a quorum")
			return
		}
		s.exits(0, line+"f")
		s.exits(0, line+"g")
		s.exits(0, "extend -ttl 2h -file f a")
		s.exits(75, line+"h")
		s.exits(0, "release -file f a")
		s.exits(0, line+"h")
	})
}

// stallAcquire starts an acquire, and returns once all servers have executed a
// request that matches. Their replies wait for proceed.
func stallAcquire(s *site, match redisserver.Match) (p *process, proceed func()) {
	s.exits(0, "acquire -ttl 1h -file f a") // loads the scripts
	s.exits(0, "release -file f a")
	view, relays := s.behindRelays()
	rules := inject(relays, match, redisserver.HoldReply)
	p = view.start("acquire -ttl 1h -try -file f a")
	for _, rule := range rules {
		s.eventually(func() bool { return rule.Count() > 0 })
	}
	return p, func() {
		for _, rule := range rules {
			rule.Release()
		}
	}
}

func TestAcquireWithoutFileHasShortLease(t *testing.T) {
	for _, signal := range []syscall.Signal{syscall.SIGKILL, syscall.SIGSTOP} {
		t.Run(signal.String(), func(t *testing.T) {
			onEachSite(t, func(t *testing.T, s *site) {
				p, proceed := stallAcquire(s, withArgument("lock:a"))
				require.NoError(t, p.Process.Signal(signal))
				require.Empty(t, filesIn(t, s.dir))
				require.Positive(t, slices.Min(s.leases()))
				require.LessOrEqual(t, slices.Max(s.leases()), 30*time.Second)

				s.expire()
				s.exits(0, "acquire -ttl 2h -file next a")
				proceed()
				if signal == syscall.SIGSTOP {
					require.NoError(t, p.Process.Signal(syscall.SIGCONT))
					p.requireExit(75)
				}
				require.Equal(t, []string{"next"}, filesIn(t, s.dir))
				s.requireHolder("next")
				s.requireLease(2 * time.Hour)
			})
		})
	}
}

func TestAcquireIsUndoneAfterSignalDuringExtension(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		p, proceed := stallAcquire(s, withArgument(hourInMilliseconds))
		s.requireHolder("f") // the file precedes the long lease
		require.NoError(t, p.Process.Signal(syscall.SIGTERM))
		s.eventually(func() bool { return slices.Max(s.leases()) < 0 })
		proceed()
		p.requireExit(143)
		require.Empty(t, filesIn(t, s.dir))
	})
}

func TestAcquireIsUndoneIfExtensionFails(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		view, relays := s.behindRelays()
		inject(relays, withArgument(hourInMilliseconds), redisserver.ReplyWith("-ERR no\r\n"))
		view.exits(69, "acquire -ttl 1h -file f a")
		s.requireFree()
		require.Empty(t, filesIn(t, s.dir))
	})
}

func TestAcquireReplacesNoFile(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file holder a")
		text := s.read("holder")
		require.Contains(t, s.exits(64, "acquire -ttl 1h -file holder a"), `"holder" exists already`)
		require.Equal(t, text, s.read("holder"))
		require.Contains(t, s.exits(64, "acquire -ttl 1h -file missing/f a"), `"missing/f": no such file`)

		p := s.enqueue("second", "acquire -ttl 1h -file f a")
		writeScript(t, s.dir, "f", "created during the wait")
		s.exits(0, "release -file holder a")
		require.Contains(t, p.requireExit(64), `"f": file exists`)
		require.Equal(t, "created during the wait", s.read("f"))
		require.Equal(t, []string{"f"}, filesIn(t, s.dir))
		s.requireFree()
	})
}

func TestAcquireGivesSlowServerTheFullLease(t *testing.T) {
	t.Parallel()
	s := newSite(t, redisserver.StartMany(t, 3)...)
	view, relays := s.behindRelays()
	vote := relays[2].Once(withArgument("lock:a"), redisserver.HoldReply) // NOSCRIPT
	p := view.start("acquire -ttl 1h -file f a")
	s.eventually(func() bool { return slices.Min(s.leases()[:2]) > time.Minute })
	vote.Release()
	p.requireExit(0)
	s.requireLease(time.Hour)
}

func TestFrozenServerDoesNotUseUpShortLease(t *testing.T) {
	t.Parallel()
	s := newSite(t, redisserver.StartMany(t, 3)...)
	view, relays := s.behindRelays()
	relays[2].Always(withArgument("lock:a"), redisserver.SwallowRequest)
	for _, subcommand := range []string{"acquire", "extend"} {
		view.exits(0, subcommand+" -ttl "+shortLease.String()+" -file f a")
		s.requireHolder("f")
	}
}

func TestStepsRejectBadUsageWithoutTraffic(t *testing.T) {
	t.Parallel()
	server := startMock(t, nil)
	s := &site{t: t, dir: t.TempDir(), url: server.Addr()}
	for line, want := range map[string]string{
		"acquire -file f a":                      "needs -ttl and -file",
		"acquire -ttl 1h a":                      "needs -ttl and -file",
		"acquire -ttl 1h -file f a b":            "usage:",
		"acquire -ttl 1h -file f -try -wait 1 a": "exclude each other",
		"extend -file f a":                       "needs -ttl and -file",
		"extend -ttl 1h -file f a":               `"f": no such file`,
		"release -file '' a":                     "needs -file",
		"release -file f":                        "usage:",
	} {
		require.Contains(t, s.exits(64, line), want)
	}
	s.exits(0, "release -file missing/f a")
	require.Empty(t, server.requests.String())
	require.Empty(t, filesIn(t, s.dir))
}

func TestStepsInsideRunLeaveItsLockAlone(t *testing.T) {
	t.Parallel()
	s := &site{t: t, dir: t.TempDir(), url: startMiniredis(t)}
	require.Contains(t, s.exits(64, "run a -- redislock acquire -ttl 1h -file f a"), "enclosing")
	s.exits(0, "run a -c 'redislock release -file f a && redislock show a'")
}

func TestCtrlCDuringAcquireEndsScript(t *testing.T) {
	t.Parallel()
	requirePrograms(t, "bash")
	url := startMiniredis(t)
	startHolder(t, url, "a")
	s := startOnTerminal(t, url, "bash", "-c", `redislock acquire -ttl 1h -file "$HOME/f" a; echo deploying`)
	waitForQueue(t, url, "a")
	s.send("\x03")
	require.NotZero(t, s.wait())
	require.NotContains(t, s.shown.String(), "deploying")
}
