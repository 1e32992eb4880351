// Package redislocktest helps to test services that use package redislock. [New]
// starts an in-memory Redis for one test, with no port and nothing to install.
// The test can then make a name busy, lose a lock, take Redis down or crash a
// holder.
//
//	func TestOnlyOneReplicaBuildsTheReport(t *testing.T) {
//		r := redislocktest.New(t)
//		service := reports.New(r.Locker()) // or r.Client(), for its own Locker
//		r.Hold("report")                   // another replica is building it
//		...
//	}
//
// Only the server is simulated. The service runs the production lock code,
// including shared locks, Once and package leader. [NewQuorum] offers the same
// controls for several servers.
//
// Tests may run in parallel, and in a [testing/synctest] bubble, where time.Sleep
// moves all clocks. Elsewhere, [Redis.Advance] ends leases without waiting.
//
// The server is [miniredis]. It has no ACL, cluster or eviction, pretends that
// replicas acknowledge every write, and may drop the fence record of a free name
// early. On 32-bit systems, it rejects a lease of more than 24 days. Tests that
// depend on those need a real server.
//
// [miniredis]: https://github.com/alicebob/miniredis
package redislocktest
