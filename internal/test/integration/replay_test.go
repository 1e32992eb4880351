package integration_test

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// aclDryRun is the name of ACL DRYRUN in ACL LOG.
const aclDryRun = "acl|dryrun"

// documentedDefaultUser returns the default user's rules in docs/deployments.md.
func documentedDefaultUser(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/deployments.md")
	require.NoError(t, err)
	match := regexp.MustCompile(`(?m)^user default (.+)$`).FindSubmatch(page)
	require.NotNil(t, match, "the page has no line for the default user")
	return string(match[1])
}

// survivesRestart takes an exclusive and a shared lock, and reports whether the
// server has all their keys and expiries after a crash.
func survivesRestart(t *testing.T, server *redisserver.Server) bool {
	t.Helper()
	lk := redislock.New(server.Client(t))
	hold(t, lk, "exclusive", time.Hour).Detach()
	hold(t, lk, "shared", time.Hour, redislock.WithShared()).Detach()
	keys := server.Do(t, "KEYS", "*").([]any)
	server.Kill()
	server.Restart()
	for _, key := range keys {
		if server.Do(t, "PTTL", key).(int64) < 0 {
			return false
		}
	}
	return true
}

// The restart decides what Check should say, so this test needs no list of versions.
func TestServerCheckReportsLocksThatRestartWouldDrop(t *testing.T) {
	t.Parallel()
	for name, rules := range map[string]string{
		"off":              "off",
		"read-only":        "on nopass ~* +@read",
		"other keys":       "on nopass ~cache:* +@all",
		"one pattern":      "on nopass ~lock:* +@all",
		"no hashes":        "on nopass ~* +@all -@hash",
		"the rules of app": "on nopass " + strings.Join(documentedACL(t), " "),
		"only writes":      "on nopass ~lock:* ~{lock:* +@write",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redisserver.Start(t, redisserver.WithPersistence(), redisserver.WithDefaultUser(rules))
			survives := survivesRestart(t, server)
			t.Log("locks survive:", survives)
			if lk := redislock.New(server.Client(t)); survives {
				requireNoFindings(t, lk)
			} else {
				advice := soleFinding(t, lk, "persistence").Message
				assert.Contains(t, advice, "ACL SETUSER default "+documentedDefaultUser(t)+",")
				assert.Contains(t, advice, "patch releases")
				server.Do(t, "ACL", "SETUSER", "default", "off", "~*", "&*", "+@all")
				requireNoFindings(t, lk)
			}
		})
	}
}

// Without SELECT, some servers replay a script's writes into the database of the
// last plain write, or into database 0.
func TestServerCheckReportsLocksThatRestartWouldMove(t *testing.T) {
	t.Parallel()
	inDB := func(db int) func(*redis.Options) { return func(o *redis.Options) { o.DB = db } }
	for name, c := range map[string]struct {
		rules            string
		locks, otherKeys int // their databases
	}{
		"locks in another database": {"off ~* +@write", 1, 0},
		"keys in another database":  {"off ~* +@all -select", 0, 1},
		"one database":              {"off ~* +@all -select", 0, 0},
		"the advised rules":         {documentedDefaultUser(t), 0, 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			server := redisserver.Start(t, redisserver.WithPersistence(), redisserver.WithDefaultUser(c.rules))
			require.NoError(t, server.Client(t, inDB(c.otherKeys)).Set(t.Context(), "other", 0, 0).Err())
			hold(t, redislock.New(server.Client(t, inDB(c.locks))), "a", time.Hour).Detach()
			server.Kill()
			server.Restart()

			client := server.Client(t, inDB(c.locks))
			stays := client.Exists(t.Context(), keyOf("a")).Val() == 1
			t.Log("the lock stays:", stays)
			if lk := redislock.New(client); stays {
				requireNoFindings(t, lk)
			} else {
				assert.Contains(t, soleFinding(t, lk, "persistence").Message, `"select"`)
			}
		})
	}
}

func TestServerAdvisedDefaultUserKeepsLocks(t *testing.T) {
	t.Parallel()
	server := redisserver.Start(t, redisserver.WithPersistence(), redisserver.WithDefaultUser(documentedDefaultUser(t)))
	requireNoFindings(t, quorumOfOne(t, server.Client(t)))
	assert.True(t, survivesRestart(t, server))

	anonymous := redisserver.NewRelay(t, server.Addr()).Client(t)
	assert.ErrorContains(t, anonymous.Ping(t.Context()).Err(), "NOAUTH")
}

func TestServerCheckDoesNotNeedDryRun(t *testing.T) {
	t.Parallel()
	isACL, off := redisserver.Command("acl"), redisserver.WithDefaultUser("off")
	t.Run("denied by the documented ACL", func(t *testing.T) {
		r := newRig(t, appendOnly, off)
		requireNoFindings(t, redislock.New(r.userClient(t, documentedACL(t)...)))
		assert.Empty(t, aclDenials(t, r.direct, aclDryRun))
		asksAgain := func(args []string) bool { return isACL(args) && args[3] != "set" }
		assert.Zero(t, r.relay.Requests(asksAgain), "asked again after a refusal")
	})
	t.Run("removed from the server", func(t *testing.T) {
		server := redisserver.Start(t, appendOnly, off, redisserver.WithConfig("rename-command", "acl", "hidden"))
		requireNoFindings(t, redislock.New(server.Client(t)))
	})
	t.Run("not sent without an append-only file", func(t *testing.T) {
		r := newRig(t, off)
		requireNoFindings(t, redislock.New(r.userClient(t, "~*", "&*", "+@all")))
		assert.Zero(t, r.relay.Requests(isACL))
	})
}
