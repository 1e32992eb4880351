package redisserver

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
)

const (
	slots = 16384
	// manualFailoverTimeout is how long a replica keeps trying after CLUSTER
	// FAILOVER. It fails if the cluster voted on the same primary too recently.
	manualFailoverTimeout = 5 * time.Second
	// electionMemory is how long a node remembers its last election: four node
	// timeouts.
	electionMemory = 6 * time.Second
)

// clusterNode configures a server as a cluster node. The node timeout is short,
// but long enough to avoid spurious failovers on a busy machine. Replica
// migration is off, so only a failure or the test changes the topology.
var clusterNode = withConfigs(
	"cluster-enabled", "yes",
	"cluster-config-file", "nodes.conf",
	"cluster-announce-ip", "127.0.0.1",
	"cluster-node-timeout", "1500",
	"cluster-replica-validity-factor", "0",
	"cluster-allow-replica-migration", "no",
	"cluster-require-full-coverage", "no",
)

// denyShards denies the default user CLUSTER SHARDS, which can loop forever just
// after a failover. It must follow the option that sets a password.
func denyShards(s *Server) {
	if s.major < 7 { // it has no such command
		return
	}
	password := "nopass"
	if s.password != "" {
		password = ">" + s.password
	}
	s.file += "user default on " + password + " ~* &* +@all -cluster|shards\n"
}

// A Cluster is a Redis Cluster. Each node is a Server that can be paused,
// killed and restarted without losing its port or identity.
//
// Its methods query the running nodes and wait for them to agree. On timeout
// they fail the test and print the tail of each log, so they must be called
// from the test's goroutine.
type Cluster struct {
	nodes    []*Server
	promoted sync.Map // when each *Server was last seen to win an election
}

// StartCluster starts a cluster and waits until all nodes accept commands and
// all replicas are in sync. The cluster stops when the test ends; see Start.
//
// By default a failed primary is replaced in about 3 s, during which the other
// slots remain available. A cluster with replicas denies CLUSTER SHARDS, as the
// manual advises.
func StartCluster(t testing.TB, primaries, replicasPerPrimary int, opts ...Option) *Cluster {
	t.Helper()
	opts = append([]Option{replication, clusterNode}, opts...)
	if replicasPerPrimary > 0 {
		opts = append(opts, denyShards)
	}
	c := &Cluster{nodes: StartMany(t, primaries*(1+replicasPerPrimary), opts...)}
	c.assignSlots(t, primaries)
	c.meet(t)
	for i, s := range c.nodes[primaries:] {
		s.Do(t, "cluster", "replicate", c.nodes[i%primaries].id(t))
	}
	c.WaitReady(t, readyTimeout)
	return c
}

func (c *Cluster) assignSlots(t testing.TB, primaries int) {
	t.Helper()
	for i, s := range c.nodes[:primaries] {
		s.Do(t, append([]any{"cluster", "addslots"}, intRange(slots*i/primaries, slots*(i+1)/primaries)...)...)
		s.Do(t, "cluster", "set-config-epoch", i+1) // avoid slow resolution of epoch collisions
	}
}

// intRange returns the integers in [first, end). Redis 6 lacks ADDSLOTSRANGE.
func intRange(first, end int) (all []any) {
	for n := first; n < end; n++ {
		all = append(all, n)
	}
	return all
}

// meet introduces every pair of nodes, which is faster than waiting for gossip.
func (c *Cluster) meet(t testing.TB) {
	t.Helper()
	var ids []string
	for i, s := range c.nodes {
		ids = append(ids, s.id(t))
		for _, other := range c.nodes[:i] {
			s.Do(t, "cluster", "meet", other.ip(), other.port)
		}
	}
	eventually(t, readyTimeout, "cluster nodes know each other", c.nodes, func() error {
		return inParallel(c.nodes, func(s *Server) error { return s.checkKnows(ids) })
	})
}

func (s *Server) id(t testing.TB) string {
	t.Helper()
	return s.Do(t, "cluster", "myid").(string)
}

func (s *Server) checkKnows(ids []string) error {
	known, err := s.try(queryTimeout, "cluster", "nodes")
	if err != nil {
		return err
	}
	for _, id := range ids {
		if !strings.Contains("\n"+known.(string), "\n"+id) { // IDs are temporary during the handshake
			return fmt.Errorf("%s does not know %s:\n%s", s.Addr(), id, known)
		}
	}
	return nil
}

// Nodes returns all nodes, starting with the initial primaries.
func (c *Cluster) Nodes() []*Server { return slices.Clone(c.nodes) }

// Client returns a cluster client with opts applied to the go-redis defaults.
// It is closed when t ends.
func (c *Cluster) Client(t testing.TB, opts ...func(*redis.ClusterOptions)) *redis.ClusterClient {
	t.Helper()
	o := &redis.ClusterOptions{Password: c.nodes[0].password, TLSConfig: configIf(c.nodes[0].tls)}
	for _, s := range c.nodes {
		o.Addrs = append(o.Addrs, s.Addr())
	}
	for _, opt := range opts {
		opt(o)
	}
	client := redis.NewClusterClient(o)
	t.Cleanup(func() { _ = client.Close() })
	if AllTLS() {
		_ = client.ForEachShard(t.Context(), FillPool)
	}
	return client
}

// Slot returns the hash slot of a key.
func (c *Cluster) Slot(t testing.TB, key string) int {
	t.Helper()
	up := running(c.nodes)
	if len(up) == 0 {
		t.Fatalf("redisserver: no cluster node is running")
	}
	return int(up[0].Do(t, "cluster", "keyslot", key).(int64))
}

// Primary returns the primary that owns key's slot. It returns a failed primary
// until that is replaced.
func (c *Cluster) Primary(t testing.TB, key string) *Server {
	t.Helper()
	return c.waitForOwner(t, key, readyTimeout, func(*Server) error { return nil })
}

// WaitForPrimary waits until a node other than old serves key's slot, and
// returns that node.
func (c *Cluster) WaitForPrimary(t testing.TB, key string, old *Server, within time.Duration) *Server {
	t.Helper()
	primary := c.waitForOwner(t, key, within, func(owner *Server) error {
		if owner == old {
			return fmt.Errorf("%s is still the primary", owner.Addr())
		}
		return owner.checkServing()
	})
	c.promoted.Store(primary, time.Now())
	return primary
}

// Replicas returns the replicas of primary that the cluster considers healthy.
// A failure takes some time to be detected.
func (c *Cluster) Replicas(t testing.TB, primary *Server) []*Server {
	t.Helper()
	var l layout
	eventually(t, readyTimeout, "replicas of "+primary.Addr(), c.nodes, func() (err error) {
		l, err = c.layout()
		return err
	})
	return c.byAddr(l.replicas(primary.Addr()))
}

// Failover promotes a replica of the primary that owns key, using CLUSTER
// FAILOVER, and returns it once all nodes agree. Both must be healthy. The old
// primary becomes a replica. Failover takes under 1 s, or up to 7 s if the
// replica has been promoted recently.
func (c *Cluster) Failover(t testing.TB, key string) *Server {
	t.Helper()
	old := c.Primary(t, key)
	replica := c.replica(t, old)
	// A replica wins an election, is demoted, and is told to fail over again. If
	// it still remembers the votes, Redis promotes it without a new election. The
	// cluster rejects its stale epoch and discards the writes that it has accepted
	// meanwhile. See https://github.com/redis/redis/issues/8752.
	if at, ok := c.promoted.Load(replica); ok {
		time.Sleep(time.Until(at.(time.Time).Add(electionMemory)))
	}
	// Redis 6.2 leaves a demoted primary paused for 10 s, and it cannot catch up
	// meanwhile. Failing back to it would stop all writes for the rest of that time.
	if _, err := replica.try(queryTimeout, "client", "unpause"); err != nil {
		t.Fatalf("unpausing %s: %v", replica.Addr(), err)
	}
	defer func() { c.promoted.Store(replica, time.Now()) }()
	var requested time.Time
	return c.waitForOwner(t, key, readyTimeout, func(owner *Server) error {
		if owner == replica {
			return owner.checkServing()
		}
		if time.Since(requested) > manualFailoverTimeout {
			requested = time.Now()
			if _, err := replica.try(queryTimeout, "cluster", "failover"); err != nil {
				return err
			}
		}
		return fmt.Errorf("%s is still the primary", owner.Addr())
	})
}

// UnelectedPromotions returns how often a node promoted itself with the votes of
// an earlier election, according to the logs.
func (c *Cluster) UnelectedPromotions() (n int) {
	for _, s := range c.nodes {
		elected := false
		for line := range strings.Lines(string(s.log(0))) {
			switch {
			case strings.Contains(line, "Starting a failover election"):
				elected = true
			case strings.Contains(line, "Failover election won"):
				if !elected {
					n++
				}
				elected = false
			}
		}
	}
	return n
}

// replica waits for a running replica of primary and returns it.
func (c *Cluster) replica(t testing.TB, primary *Server) (replica *Server) {
	t.Helper()
	eventually(t, readyTimeout, "replica of "+primary.Addr(), c.nodes, func() error {
		l, err := c.layout()
		if err != nil {
			return err
		}
		up := running(c.byAddr(l.replicas(primary.Addr())))
		if len(up) == 0 {
			return fmt.Errorf("none: %v", l)
		}
		replica = up[0]
		return nil
	})
	return replica
}

// WaitReady waits until all nodes are running, agree on the layout and accept
// commands, and all replicas are in sync. Use it after restarting a node.
func (c *Cluster) WaitReady(t testing.TB, within time.Duration) {
	t.Helper()
	eventually(t, within, "cluster ready", c.nodes, func() error {
		l, err := c.layout()
		if err != nil {
			return err
		}
		return errors.Join(l.checkComplete(len(c.nodes)), inParallel(c.nodes, func(s *Server) error {
			if l.isPrimary(s.Addr()) {
				return errors.Join(s.checkServing(), s.checkReplicas(len(l.replicas(s.Addr()))))
			}
			return s.checkServing()
		}))
	})
}

// waitForOwner returns the owner of key's slot once all running nodes agree on
// it and accept returns nil.
func (c *Cluster) waitForOwner(t testing.TB, key string, within time.Duration, accept func(*Server) error) *Server {
	t.Helper()
	slot := c.Slot(t, key)
	var owner *Server
	eventually(t, within, fmt.Sprintf("primary of slot %d", slot), c.nodes, func() error {
		addr, err := agreed(c.nodes, func(s *Server) (string, error) {
			l, err := s.layout()
			return l.primary(slot), err
		})
		if err != nil {
			return err
		}
		byAddr := c.byAddr([]string{addr})
		if len(byAddr) == 0 {
			return fmt.Errorf("the slot has no owner")
		}
		owner = byAddr[0]
		return accept(owner)
	})
	return owner
}

// layout returns the layout if all running nodes agree on it.
func (c *Cluster) layout() (layout, error) { return agreed(c.nodes, (*Server).layout) }

// byAddr returns the nodes with the given addresses.
func (c *Cluster) byAddr(addrs []string) (found []*Server) {
	for _, s := range c.nodes {
		if slices.Contains(addrs, s.Addr()) {
			found = append(found, s)
		}
	}
	return found
}

// checkServing returns an error unless the node accepts commands.
func (s *Server) checkServing() error {
	info, err := s.try(queryTimeout, "cluster", "info")
	if err == nil && !strings.Contains(info.(string), "cluster_state:ok") {
		err = fmt.Errorf("%s: %s", s.Addr(), info)
	}
	return err
}
