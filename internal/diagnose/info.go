package diagnose

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/redislock/redislock/internal/failure"
)

// info holds the fields of a reply to INFO.
type info map[string]string

func parseInfo(text string) info {
	fields := make(info)
	for line := range strings.Lines(text) {
		if name, value, ok := strings.Cut(line, ":"); ok {
			fields[name] = strings.TrimSpace(value)
		}
	}
	return fields
}

// evictionPolicy returns the maxmemory-policy and whether it can evict locks.
// The volatile policies can, because every lock has an expiry.
func (i info) evictionPolicy() (policy string, evicts bool) {
	policy = i["maxmemory_policy"]
	return policy, policy != "" && policy != "noeviction"
}

// standalone reports whether the server is known not to be part of a cluster.
func (i info) standalone() bool { return i["cluster_enabled"] == "0" }

// replicas returns the number of connected replicas.
func (i info) replicas() int {
	n, _ := strconv.Atoi(i["connected_slaves"])
	return n
}

// usesOtherDatabases reports whether a database other than 0 has keys.
func (i info) usesOtherDatabases() bool {
	for name, value := range i {
		if name != "db0" && strings.HasPrefix(value, "keys=") {
			return true
		}
	}
	return false
}

// writesWhenCutOff reports whether the server is a primary that would go on
// accepting writes after a partition has replaced it. A cluster node stops by
// itself. A sole replica is left out, since either remedy would then stop all
// locks after a failover.
func (i info) writesWhenCutOff() bool {
	_, bounded := i["min_slaves_good_slaves"] // present only with min-replicas-to-write
	if major, _, _ := strings.Cut(i["redis_version"], "."); major == "5" || major == "6" {
		bounded = false // scripts ignore the setting
	}
	return i["role"] == "master" && i["cluster_enabled"] != "1" && i.replicas() >= 2 && !bounded
}

// readInfo calls INFO with args. Unlike CONFIG, that command is usually
// available on managed services.
func (p *primary) readInfo(ctx context.Context, args ...any) (info, error) {
	reply, err := p.do(ctx, p.direct, append([]any{"info"}, args...)...)
	text, _ := reply.(string)
	return parseInfo(text), err
}

// checkSettings reports the risks in the server's settings.
func (c *check) checkSettings(ctx context.Context) error {
	const verify = "verify that maxmemory-policy is noeviction"
	fields, err := c.readInfo(ctx)
	c.info = fields
	if fields["sentinel_masters"] != "" {
		return errors.New("the server is a sentinel, so use redis.NewFailoverClient")
	}
	switch policy, evicts := fields.evictionPolicy(); {
	case c.d.Quorum && failure.HasState(err, "NOPERM"): // it gets no vote without its run ID
		return err
	case isRefusal(err):
		c.report(codeUnknown, "INFO is refused (%v); allow +info, or %s", err, verify)
	case err != nil:
		return err
	case policy == "":
		c.report(codeUnknown, "INFO does not show whether the server evicts keys; %s", verify)
	case evicts:
		c.report(codeEviction, "maxmemory-policy %s evicts held locks when a memory limit is reached; set it to noeviction", policy)
	}
	if role := fields["role"]; role != "" && role != "master" {
		c.report(codeReplica, "the server's role is %s, so another server can grant the same lock; connect to a sole primary", role)
	}
	c.checkPartition()
	c.checkPersistence(ctx)
	c.checkReplay(ctx)
	return nil
}

// checkPartition reports a primary that could go on granting locks after it has
// been replaced.
//
// Suppose that a strict Locker requires one of three replicas, and one stays with
// the old primary. Both sides then have enough until the partition heals. If it
// requires at least half, the promoted replica leaves too few for one side.
func (c *check) checkPartition() {
	oneSideStops := c.d.Config.StrictReplicas && 2*c.d.Replicas >= c.info.replicas()
	if c.info.writesWhenCutOff() && !c.d.Quorum && !oneSideStops {
		c.report(codePartition, "if the primary is cut off and one of its %d replicas is promoted, a lock can have two holders "+
			"until the partition heals; use a quorum, or use WithStrictReplicas and require every replica, "+
			"which stops all locks while any server is down, "+
			"or set min-replicas-to-write to bound the overlap (Redis 7 or later)", c.info.replicas())
	}
}

// ExplainLoss warns if a server evicts keys, which would explain why a lock
// vanished within its lease. Only the first call checks, in the background.
func (d *Deployment) ExplainLoss(log Log) {
	if !log.Silent() {
		d.lookup.Do(func() { go d.warnOfEviction(context.Background(), log) })
	}
}

// warnOfEviction ignores errors, since the loss itself has been reported.
func (d *Deployment) warnOfEviction(ctx context.Context, log Log) {
	primaries, _ := d.primaries(ctx)
	for _, p := range primaries {
		// Without a section, INFO can crash a miniredis that is closing.
		fields, _ := p.readInfo(ctx, "memory")
		if policy, evicts := fields.evictionPolicy(); evicts && fields["maxmemory"] != "0" {
			log.Warn("redislock: Redis may have evicted a held lock; set maxmemory-policy to noeviction",
				"server", p.Addr, "policy", policy)
			return
		}
	}
}
