package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// quorumOfOne returns the simplest Locker whose persistence Check judges.
func quorumOfOne(t *testing.T, client *redis.Client) *redislock.Locker {
	t.Helper()
	lk, err := redislock.NewQuorum([]redislock.Client{client})
	require.NoError(t, err)
	return lk
}

func requireNoFindings(t *testing.T, lk *redislock.Locker) {
	t.Helper()
	findings, err := runCheck(t, lk)
	require.NoError(t, err)
	require.Empty(t, findings)
}

// applySettings runs each CONFIG SET in advice, and returns the settings.
func applySettings(t *testing.T, server *redisserver.Server, advice string) (file []redisserver.Option) {
	t.Helper()
	for _, m := range regexp.MustCompile(`CONFIG SET ([\w-]+) (\w+)`).FindAllStringSubmatch(advice, -1) {
		server.Do(t, "CONFIG", "SET", m[1], m[2])
		file = append(file, redisserver.WithConfig(m[1], m[2]))
	}
	return file
}

// awaitedFields returns the fields of INFO that advice says to wait for.
func awaitedFields(advice string) []string {
	return regexp.MustCompile(`aof_\w+:\w+`).FindAllString(advice, -1)
}

func infoHas(t *testing.T, server *redisserver.Server, fields ...string) bool {
	t.Helper()
	info := server.Do(t, "INFO", "persistence").(string)
	return !slices.ContainsFunc(fields, func(field string) bool { return !strings.Contains(info, field) })
}

// slowSaves makes snapshots and rewrites take 30 s per key.
var slowSaves = redisserver.WithConfig("rdb-key-save-delay", "30000000")

// The files that a server's child process writes, by its process ID.
const (
	snapshotFile = "temp-%d.rdb"
	rewriteFile  = "temp-rewriteaof-%d.aof"
)

// awaitChild returns the server's child process that is writing file.
func awaitChild(t *testing.T, server *redisserver.Server, file string) *os.Process {
	t.Helper()
	dir := server.Do(t, "CONFIG", "GET", "dir").([]any)[1].(string)
	var pid int
	require.True(t, eventually(func() bool {
		entries, err := os.ReadDir(dir)
		require.NoError(t, err)
		return slices.ContainsFunc(entries, func(e os.DirEntry) bool {
			_, err := fmt.Sscanf(e.Name(), file, &pid)
			return err == nil
		})
	}), "nothing writes %s", file)
	// The next call must not find this child again.
	require.NoError(t, os.Remove(filepath.Join(dir, fmt.Sprintf(file, pid))))
	child, err := os.FindProcess(pid)
	require.NoError(t, err)
	return child
}

// The first rewrite waits behind a snapshot, and then dies, as it does when
// memory is short. A restart at either point would empty the server.
func TestServerAdviceOnPersistenceKeepsLocks(t *testing.T) {
	t.Parallel()
	server := redisserver.Start(t, slowSaves)
	lk := quorumOfOne(t, server.Client(t))
	lock := hold(t, lk, "a", time.Hour)
	advice := soleFinding(t, lk, "persistence").Message
	done := awaitedFields(advice)

	server.Do(t, "BGSAVE")
	file := applySettings(t, server, advice)
	assert.False(t, infoHas(t, server, done...), "the rewrite has not begun")
	require.NoError(t, awaitChild(t, server, snapshotFile).Kill())

	require.NoError(t, awaitChild(t, server, rewriteFile).Kill())
	retry := awaitChild(t, server, rewriteFile)
	server.Do(t, "CONFIG", "SET", "rdb-key-save-delay", "0") // for the next child
	assert.Equal(t, done, awaitedFields(soleFinding(t, lk, "persistence").Message))
	require.NoError(t, retry.Kill())

	require.True(t, eventually(func() bool { return infoHas(t, server, done...) }))
	requireNoFindings(t, lk)
	server.Kill()
	server.RestartWith(file...)
	require.Equal(t, lock.Token(), server.Do(t, "GET", lock.Key()))

	page, err := os.ReadFile("../../../docs/deployments.md")
	require.NoError(t, err)
	require.Equal(t, done, awaitedFields(string(page)), "the manual differs from Check")
}

func TestServerCheckReportsOnlyFailedRewrites(t *testing.T) {
	t.Parallel()
	server := redisserver.Start(t, redisserver.WithPersistence(), slowSaves)
	lk := quorumOfOne(t, server.Client(t))
	hold(t, lk, "a", time.Hour)
	server.Do(t, "BGREWRITEAOF")
	requireNoFindings(t, lk)

	require.NoError(t, awaitChild(t, server, rewriteFile).Kill())
	require.True(t, eventually(func() bool { return infoHas(t, server, "aof_rewrite_in_progress:0") }))
	advice := soleFinding(t, lk, "persistence").Message
	require.False(t, infoHas(t, server, awaitedFields(advice)...))

	server.Do(t, "CONFIG", "SET", "rdb-key-save-delay", "0")
	require.Contains(t, advice, "run BGREWRITEAOF")
	server.Do(t, "BGREWRITEAOF")
	require.True(t, eventually(func() bool { return infoHas(t, server, awaitedFields(advice)...) }))
	requireNoFindings(t, lk)
}

func TestServerCheckReportsUnsyncedWrites(t *testing.T) {
	t.Parallel()
	primary, _ := redisserver.StartReplicated(t, 1, redisserver.WithPersistence())
	for _, lk := range []*redislock.Locker{
		quorumOfOne(t, primary.Client(t)),
		quorumOfOne(t, primary.Client(t, func(o *redis.Options) { o.Protocol = 2 })),
		redislock.New(primary.Client(t), redislock.WithStrictReplicas(1, patience)),
	} {
		for _, setting := range []string{"appendfsync everysec", "appendfsync no", "no-appendfsync-on-rewrite yes"} {
			applySettings(t, primary, "CONFIG SET "+setting)
			advice := soleFinding(t, lk, "persistence").Message
			assert.Contains(t, advice, setting)
			applySettings(t, primary, advice)
			requireNoFindings(t, lk)
		}
	}
}

func TestServerCheckDoesNotNeedConfig(t *testing.T) {
	t.Parallel()
	isConfig := redisserver.Command("config")
	t.Run("denied by the documented ACL", func(t *testing.T) {
		r := newRig(t, appendOnly)
		requireNoFindings(t, quorumOfOne(t, r.userClient(t, documentedACL(t)...)))
		assert.Len(t, aclDenials(t, r.direct, aclDryRun), 1)
		assert.Empty(t, aclDenials(t, r.direct, configGet(r.server), aclDryRun))
		asksAgain := func(args []string) bool { return isConfig(args) && !slices.Contains(args, "appendfsync") }
		assert.Zero(t, r.relay.Requests(asksAgain), "asked again after a refusal")
	})
	t.Run("removed from the server", func(t *testing.T) {
		server := redisserver.Start(t, appendOnly, redisserver.WithConfig("rename-command", "config", "hidden"))
		requireNoFindings(t, quorumOfOne(t, server.Client(t)))
	})
	t.Run("not sent without a promise to survive a crash", func(t *testing.T) {
		r := newRig(t, appendOnly)
		requireNoFindings(t, redislock.New(r.relay.Client(t)))
		assert.Zero(t, r.relay.Requests(isConfig))
	})
	t.Run("not sent without an append-only file", func(t *testing.T) {
		r := newRig(t)
		soleFinding(t, quorumOfOne(t, r.relay.Client(t)), "persistence")
		assert.Zero(t, r.relay.Requests(isConfig))
	})
}

// configGet returns the name of CONFIG GET in the server's ACL LOG.
func configGet(server *redisserver.Server) string {
	if server.Major() < 7 {
		return "config"
	}
	return "config|get"
}
