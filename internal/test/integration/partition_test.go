package integration_test

import (
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// replicaContests run side by side on one deployment. The first two show that
// the fault does give two holders, and that the ledger finds them.
type replicaContests struct{ plain, acknowledged, strict *contest }

func (p *partitionRig) replicaContests(t *testing.T, replicas int) replicaContests {
	return replicaContests{
		plain:        p.contest(t, "plain", nil),
		acknowledged: p.contest(t, "acknowledged", redislock.WithReplicas(replicas, replicaWait)),
		strict:       p.contest(t, "strict", redislock.WithStrictReplicas(replicas, replicaWait)),
	}
}

// checkOverlaps checks which names had two holders. prolonged lists those that
// must have had them unless replicas are strict.
func (c replicaContests) checkOverlaps(t *testing.T, prolonged ...string) {
	t.Helper()
	assert.Empty(t, c.strict.overlaps())
	assert.Subset(t, c.acknowledged.overlaps(), prolonged)
	assert.NotContains(t, c.acknowledged.overlaps(), lateName)
	assert.Subset(t, c.plain.overlaps(), prolonged)
	assert.Contains(t, c.plain.overlaps(), lateName)
}

func TestServerPartitionOfPrimaryAndReplica(t *testing.T) {
	t.Parallel()
	p := newPartitionRig(t)
	primary, replica := p.startPair(t)
	contests := p.replicaContests(t, 1)
	p.cutOff(t, primary)
	replica.Do(t, "REPLICAOF", "NO", "ONE")
	p.takeOver(t)
	contests.checkOverlaps(t, prolongedNames...)
}

// The setting ends the old holder's renewals, but only after it has let some
// leases through.
func TestServerPartitionWithMinReplicasToWrite(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	p := newPartitionRig(t)
	primary, replica := p.startPair(t)
	primary.Do(t, "CONFIG", "SET", "min-replicas-max-lag", "4")
	primary.Do(t, "CONFIG", "SET", "min-replicas-to-write", "1")
	contests := p.replicaContests(t, 1)
	p.cutOff(t, primary)
	replica.Do(t, "REPLICAOF", "NO", "ONE")
	p.takeOver(t)
	contests.checkOverlaps(t, extendedName, resumedName)
	if primary.Major() >= 7 {
		p.awaitLosses(t)
		return
	}
	// Redis 6 refuses a plain write, but not that of a script.
	client := primary.Client(t, noRetries)
	require.True(t, eventually(func() bool { return redis.HasErrorPrefix(client.Del(t.Context(), "a").Err(), "NOREPLICAS") }))
	awaitRenewal(t, contests.plain.held[renewedName])
}

func TestServerCrashWithLaggingReplica(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	p := newPartitionRig(t)
	primary, replica := p.startPair(t)
	contests := p.replicaContests(t, 1)
	p.cutOff(t, primary)
	primary.Kill()
	replica.Do(t, "REPLICAOF", "NO", "ONE")
	p.takeOver(t)
	contests.checkOverlaps(t, extendedName, resumedName)
	p.awaitLosses(t)

	strict := p.locker(p.majority, redislock.WithStrictReplicas(1, replicaWait))
	require.ErrorIs(t, errOf(strict.TryAcquire(t.Context(), "a", time.Minute)), redislock.ErrNotReplicated)
	p.Heal()
	primary.Restart()
	primary.Replicate(t, replica)
	releaseEach(t, holdEventually(t, strict, "a"))
}

func TestServerPartitionOfSentinel(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	p := newPartitionRig(t)
	d := p.startSentinel(t)
	contests := p.replicaContests(t, 2)
	old := d.Primary(t)
	p.cutOff(t, old, d.Sentinels()[0])
	p.takeOver(t)
	contests.checkOverlaps(t, prolongedNames...)
	awaitRenewal(t, contests.acknowledged.held[renewedName]) // only the healing ends the overlap

	p.Heal()
	d.WaitReady(t, 2*soon)
	p.awaitLosses(t)
	p.requireRejoined(t)
}

func TestServerPartitionOfCluster(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	p := newPartitionRig(t)
	// The old primary accepts writes for one node timeout, and cutOff needs that time.
	c := redisserver.StartCluster(t, 3, 1, redisserver.OnNetwork(p.Network), redisserver.WithConfig("cluster-node-timeout", "4000"))
	p.locker = func(h *redisserver.Host, opts ...redislock.Option) *redislock.Locker {
		return redislock.New(c.Client(t, func(o *redis.ClusterOptions) { o.Dialer, o.ReadTimeout = h.Dial, 2*replicaWait }), opts...)
	}
	contests := p.replicaContests(t, 1)
	awaitRenewal(t, contests.strict.held[renewedName])
	awaitRenewal(t, contests.strict.held[sharedName])
	p.cutOff(t, c.Primary(t, contestTag))
	p.takeOver(t)
	contests.checkOverlaps(t, extendedName, resumedName)
	p.awaitLosses(t)

	p.Heal()
	c.WaitReady(t, 2*soon)
	p.requireRejoined(t)
}

func TestServerPartitionOfQuorum(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	p := newPartitionRig(t)
	servers := redisserver.StartMany(t, 3, redisserver.OnNetwork(p.Network))
	p.locker = func(h *redisserver.Host, opts ...redislock.Option) *redislock.Locker {
		var clients []redislock.Client
		for _, s := range servers {
			clients = append(clients, s.Client(t, on(h)))
		}
		lk, err := redislock.NewQuorum(clients, opts...)
		require.NoError(t, err)
		return lk
	}
	p.checkOnlyMajorityHolds(t, servers[0])
}

func TestServerPartitionOfOneServer(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	p := newPartitionRig(t)
	server := redisserver.Start(t, redisserver.OnNetwork(p.Network))
	p.locker = func(h *redisserver.Host, opts ...redislock.Option) *redislock.Locker {
		return redislock.New(server.Client(t, on(h)), opts...)
	}
	p.checkOnlyMajorityHolds(t)
}

// checkOnlyMajorityHolds checks a deployment that has no failover. The majority
// keeps its locks, and gets the others once the minority has lost them.
func (p *partitionRig) checkOnlyMajorityHolds(t *testing.T, cutOff ...*redisserver.Server) {
	c := p.contest(t, "plain", nil)
	kept := hold(t, c.rival, "kept", renewedTTL, redislock.WithWatchdog())
	awaitRenewal(t, kept) // by now the slowest server has it too
	p.cutOff(t, cutOff...)
	p.takeOver(t)
	assert.Empty(t, c.overlaps())
	p.awaitLosses(t)
	awaitRenewal(t, kept)

	p.Heal()
	p.requireRejoined(t)
	releaseEach(t, kept)
}
