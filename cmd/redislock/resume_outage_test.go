package main

import (
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/redisserver"
)

const (
	retryNotice   = "the request failed; trying again"
	releaseAdvice = "the name may stay taken"
)

// startRetrying starts a step with -wait, and returns once an attempt has failed.
func (s *site) startRetrying(line string) *process {
	s.t.Helper()
	p := s.start(line + " -wait 1h")
	p.waitFor(&p.stderr, retryNotice)
	return p
}

func (s *site) onEachServer(f func(*redisserver.Server)) {
	for _, server := range s.servers {
		f(server)
	}
}

// isRelease matches a release by its last arguments: the token and a retention on
// one server, and an empty ticket and two flags on a quorum.
func isRelease(args []string) bool {
	n := len(args)
	return n > 3 && (tokenValue.MatchString(args[n-2]) || slices.Equal(args[n-3:], []string{"", "0", "0"}))
}

func removeAll(rules []*redisserver.Rule) {
	for _, rule := range rules {
		rule.Remove()
	}
}

func TestStepsOutlastRestart(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		throughRestart := func(line string) {
			s.onEachServer(func(server *redisserver.Server) {
				server.Do(t, "save")
				server.Kill()
			})
			p := s.startRetrying(line)
			// A quorum has to do with a majority.
			s.servers = s.servers[:len(s.servers)/2+1]
			s.onEachServer((*redisserver.Server).Restart)
			require.Equal(t, 1, strings.Count(p.requireExit(0), retryNotice))
		}
		s.exits(0, "acquire -ttl 1h -file f a")
		throughRestart("extend -ttl 3h -file f a")
		s.requireLease(3 * time.Hour)
		throughRestart("release -file f a")
		s.requireFree()
		require.Empty(t, filesIn(t, s.dir))
	})
}

// Only a server can tell whether the word before the @ is a user or a password.
func TestReleaseWaitsToLogIn(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		s.onEachServer(func(server *redisserver.Server) {
			server.Do(t, "acl", "setuser", "ci", "on", "nopass", "~*", "&*", "+@all")
			server.Do(t, "acl", "setuser", "default", "off")
		})
		view, relays := s.behindRelays()
		view.url = strings.ReplaceAll(view.url, " ", " redis://ci@")
		rules := inject(relays, redisserver.Command("auth", "hello"), redisserver.DropRequest)
		p := view.startRetrying("release -file f a")
		removeAll(rules)
		p.requireExit(0)
	})
}

func TestReleaseTakesLostReplyForNoLoss(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "run a -- true") // loads the script
		s.exits(0, "acquire -ttl 1h -file f a")
		view, relays := s.behindRelays()
		rules := inject(relays, isRelease, redisserver.DropReply)
		p := view.startRetrying("release -file f a")
		s.exits(0, "acquire -ttl 1h -file next a")
		removeAll(rules)
		p.requireExit(0)
		s.requireHolder("next")
		require.Equal(t, []string{"next"}, filesIn(t, s.dir))
	})
}

func TestRetriesOfReleaseDoNotAddUp(t *testing.T) {
	t.Parallel()
	s := newSite(t, redisserver.Start(t))
	s.exits(0, "acquire -ttl 1h -file f a")
	s.exits(0, "extend -ttl 1h -file f a") // loads the script
	view, relays := s.behindRelays()
	rule := relays[0].Always(withArgument("adopt"), redisserver.DropReply)
	p := view.startRetrying("release -file f a")
	first := rule.Count()
	s.eventually(func() bool { return rule.Count() > first })
	require.LessOrEqual(t, s.leases()[0], time.Hour+defaultTTL)
	rule.Remove()
	p.requireExit(0)
	s.requireFree()
}

func TestStepsReportLossDuringOutage(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		s.onEachServer((*redisserver.Server).Kill)
		extend, release := s.startRetrying(laterSteps[0]), s.startRetrying(laterSteps[1])
		s.onEachServer((*redisserver.Server).Restart) // without their data
		extend.requireExit(74)
		require.NotContains(t, release.requireExit(74), releaseAdvice)
	})
}

func TestStepsWaitOnlyForOutages(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		s.expire()
		s.exits(0, "acquire -ttl 1h -shared -file next a") // so that only Resume can tell
		for _, line := range laterSteps {
			require.NotContains(t, s.exits(74, line+" -wait 1h"), retryNotice)
			s.exits(64, line+" -wait -1s")
		}

		s.onEachServer(func(server *redisserver.Server) { server.Do(t, "config", "set", "requirepass", "right") })
		s.url = urlsOf(":hunter2@", s.servers)
		for _, line := range laterSteps {
			message := s.exits(69, line+" -wait 1h")
			require.Contains(t, message, "WRONGPASS")
			require.NotContains(t, message, retryNotice)
			require.NotContains(t, message, "hunter2")
			require.Equal(t, strings.HasPrefix(line, "release"), strings.Contains(message, releaseAdvice), message)
		}
	})
}

func TestStepsGiveUpOnOutage(t *testing.T) {
	onEachSite(t, func(t *testing.T, s *site) {
		s.exits(0, "acquire -ttl 1h -file f a")
		view, relays := s.behindRelays()
		inject(relays, withArgument("lock:a"), redisserver.ReplyWith("-LOADING wait\r\n"))
		for _, line := range laterSteps {
			for _, flag := range []string{"", " -wait 0"} {
				require.NotContains(t, view.exits(69, line+flag), retryNotice)
			}
			began := time.Now()
			message := view.exits(69, line+" -wait 2s")
			require.GreaterOrEqual(t, time.Since(began), 2*time.Second)
			require.Equal(t, strings.HasPrefix(line, "release"), strings.Contains(message, releaseAdvice), message)

			for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM} {
				p := view.startRetrying(line)
				require.NoError(t, p.Process.Signal(signal))
				p.requireExit(-1)
				require.Equal(t, signal, p.ProcessState.Sys().(syscall.WaitStatus).Signal())
			}
		}
		s.requireHolder("f")
	})
}

// The request to shorten the lease outlives its connection, and runs after the next step.
func TestLateCutOfEarlierStepLeavesLeaseAlone(t *testing.T) {
	t.Parallel()
	s := newSite(t, redisserver.Start(t))
	s.exits(0, "acquire -ttl 1h -file f a")
	view, relays := s.behindRelays()
	dropped := make(chan []string, 1)
	relays[0].Once(func(args []string) bool {
		isCut := slices.Contains(args, "shorten")
		if isCut && len(dropped) == 0 {
			dropped <- slices.Clone(args)
		}
		return isCut
	}, redisserver.DropRequest)
	view.exits(0, "extend -ttl 5m -file f a")
	s.requireLease(5 * time.Minute)
	s.exits(0, "extend -ttl 1h -file f a")

	var cut []any
	for _, arg := range <-dropped {
		cut = append(cut, arg)
	}
	s.servers[0].Do(t, cut...)
	s.requireLease(time.Hour)
}
