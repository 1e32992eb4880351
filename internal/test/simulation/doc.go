// Package simulation checks the library's guarantees in randomly generated
// worlds, and in every schedule of a few short scenes.
//
// The library, go-redis and the scripts are real. Time (testing/synctest), the
// network (memnet) and the servers (miniredis, each with its own clock) are
// simulated. TestScriptsRunAsOnRedis compares those servers with a real one.
//
// A seed determines a world's plan: one server, a quorum or a cluster, the
// processes and their workload, and the faults. A checker sees every call and
// the effect of every script. In all worlds it requires that:
//
//   - a valid handle has its lock, and no conflicting lock is granted;
//   - no grant exceeds its WithLimit, and no request extends another's lease;
//   - fences grow, and only one Resume with WithNewToken succeeds;
//   - a name stays taken during a minimum hold, and after Revoke until the
//     function of WithLock returns;
//   - a renewed lock is not lost without a fault;
//   - a release invents no loss, and hides none unless a reply was dropped;
//   - a free lock reaches a waiter within the poll interval;
//   - a call returns within 50 ms of the end of its context;
//   - no orphaned lock, ticket, subscription or goroutine remains.
//
// Mixed, flaky, laptop, reshard and operator worlds run random operations, which
// may cause long delays. The others have steady workloads and require progress:
//
//	hot       waiters that fit are served promptly, and a backlog waits its turn
//	order     a dropped reply does not reorder local waiters
//	overload  calls with deadlines keep a name busy, without reconnecting, and
//	          those that are served have time for their work after the lock
//	stall     one slow holder does not change the order
//	outage    no lock is lost if Redis recovers before the lease ends
//	distant   no call fails and no lock is lost while all replies are slow
//	map       a quorum across regions serves every process, and keeps granting
//	          with a slow or faulty minority, or beside processes with broken links
//	shutdown  a process that shuts down gracefully leaves no lock
//	sets      of simultaneous tries for a free set, exactly one wins
//	standby   after faults, every tick is completed once and somebody leads
//	recovery  after disturbances, everything is back to normal
//
// # Recovery
//
// A recovery world has worker pools and calls that arrive at a rate, in unequal
// processes and with every kind of limit. Its load fits in plain order, although
// a call may use up to 90% of its limit. Some worlds also have an impatient
// caller, whose own calls may fail. Then come faults, slow sections, impatient
// calls or a burst. The settling time is 15 s plus twice the longest limit, and
// one lease more after a failover or the death of a process. In the calm phase
// that follows:
//
//   - no call fails, and one without a limit waits no longer than the others;
//   - waiters are served promptly and in plain order, unless the world has an
//     impatient caller or sets in mixed modes;
//   - no name is taken for longer than a call lasts;
//   - the library has no more goroutines than before.
//
// Some guarantees hold during the disturbance too:
//
//   - a few impatient calls make no other call fail;
//   - a call that has seen the lock held does not give up before its limit;
//   - nor does a call that meets a forgotten connection or a moving slot;
//   - under WithOutageWait, no call gives up early on a transient error;
//   - a finished tick is recorded if Redis is back within the lease.
//
// # The search
//
// Random worlds rarely line up two faults. The search therefore plays short scenes
// (scenes_test.go) under every schedule of one faulty request and one broken link.
// A faulty request loses its reply or runs late, and its client sees either silence
// or a hang-up.
//
// A director imposes the schedule, and lists the choices that could follow it. The
// search tries each of those in turn, so it also reaches requests that only an
// earlier fault has caused. A stage adds one check to those of safety above: a
// majority's leases always outlast each valid handle.
//
// docs/internals/faults.md says what the search leaves out.
//
// # Reproducing a world
//
// Under go test, scheduling varies between runs. The simulate command makes
// seeds reproducible. A few still vary in an occasional run; its flag -runs finds them.
package simulation
