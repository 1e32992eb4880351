package diagnose

import (
	"context"
	"regexp"
	"strings"

	"github.com/redislock/redislock/internal/transport"
)

// rewriteDone is how INFO shows that a new append-only file is complete. The
// first field is also 0 while the rewrite waits for a snapshot, or has failed.
const rewriteDone = "aof_rewrite_in_progress:0, aof_rewrite_scheduled:0 and aof_last_bgrewrite_status:ok"

// syncSettings make Redis sync every write before it replies.
var syncSettings = []struct{ name, want string }{
	{"appendfsync", "always"},
	{"no-appendfsync-on-rewrite", "no"},
}

// checkPersistence reports a server that forgets locks when it crashes. Only a
// quorum and strict replicas promise to survive a crash, so others are spared.
func (c *check) checkPersistence(ctx context.Context) {
	if !c.d.Quorum && !c.d.Config.StrictReplicas {
		return
	}
	switch c.info["aof_enabled"] {
	case "0":
		c.report(codePersistence, "the server has no append-only file, so a lock can have two holders after a restart; "+
			"run CONFIG SET appendonly yes and CONFIG SET appendfsync always, wait until INFO has %s, "+
			"and then put both settings into redis.conf; a server that gets them only from that file can restart empty", rewriteDone)
	case "1":
		if c.info["aof_last_bgrewrite_status"] == "err" {
			c.report(codePersistence, "a rewrite of the append-only file failed, and if it was the first, the server can restart empty; "+
				"fix the cause that its log names, run BGREWRITEAOF, and do not restart it until INFO has %s", rewriteDone)
		}
		c.checkSync(ctx)
	}
}

// checkSync reports settings that leave writes unsynced. Locks do not need
// CONFIG, and ACLs, proxies and managed services refuse it in many ways, so an
// error is no finding. If the server is down, the scratch lock shows that.
func (c *check) checkSync(ctx context.Context) {
	for _, s := range syncSettings {
		// Redis 6 takes only one name at a time.
		reply, err := c.do(ctx, c.direct, "config", "get", s.name)
		if err != nil {
			return
		}
		if value := settingIn(reply, s.name); value != "" && value != s.want {
			c.report(codePersistence, "%s %s can lose writes in a power cut, so a lock can have two holders; "+
				"run CONFIG SET %[1]s %[3]s, and put that setting into redis.conf", s.name, value, s.want)
		}
	}
}

// replaysAsDefaultUser matches the redis_version of servers that apply the ACL of
// the default user to the scripts' writes in an append-only file. That includes
// every Valkey, which reports 7.2. See https://github.com/redis/redis/issues/14541.
var replaysAsDefaultUser = regexp.MustCompile(`^(7|8\.[0-5])\.`)

// checkReplay reports a server that would skip writes when it loads its
// append-only file. A clean restart is enough for that, so it concerns every
// deployment. As in checkSync, an error is no finding.
func (c *check) checkReplay(ctx context.Context) {
	if c.info["aof_enabled"] != "1" || !replaysAsDefaultUser.MatchString(c.info["redis_version"]) {
		return
	}
	// An ACL needs one pattern for the lock's key, and one for all the others.
	lock, other := c.keys.Lock, c.keys.TickRecord()
	replayed := [][]any{
		{"set", lock, 0}, {"del", lock},
		{"pexpireat", lock, 0}, // how the file records PEXPIRE
		{"zadd", other, 0, 0}, {"zrem", other, 0}, {"zpopmin", other},
		{"hset", other, 0, 0}, {"hdel", other, 0},
	}
	// After 7.0, servers also check SELECT, and would put the locks into database 0,
	// or into that of the last plain write.
	d, _ := transport.Detect(c.Client)
	if d.Options != nil && (d.Options.DB != 0 || c.info.usesOtherDatabases()) && !strings.HasPrefix(c.info["redis_version"], "7.0.") {
		replayed = append(replayed, []any{"select", d.Options.DB})
	}
	for _, command := range replayed {
		reply, err := c.do(ctx, c.direct, append([]any{"acl", "dryrun", "default"}, command...)...)
		if err != nil {
			return
		}
		if reply != "OK" {
			c.report(codePersistence, "the server replays its append-only file as the default user, who is denied %q for locks, "+
				"so a lock can have two holders after a restart; once nothing logs in as that user, "+
				"run ACL SETUSER default off ~* &* +@all, and replace that user's rules in redis.conf or the aclfile; "+
				"some recent patch releases have mended the replay, but Check cannot tell whether this is one", command[0])
			return
		}
	}
}

// settingIn returns the named value in a reply to CONFIG GET, or "".
func settingIn(reply any, name string) (value string) {
	switch r := reply.(type) {
	case map[any]any: // RESP3
		value, _ = r[name].(string)
	case []any: // RESP2
		if len(r) == 2 && r[0] == name {
			value, _ = r[1].(string)
		}
	}
	return value
}
