// Package redislock provides fair distributed locks on Redis, with fencing
// tokens, for one server, Sentinel, Cluster and quorums (Redlock).
//
// Create one [Locker] per process with [New] or [NewQuorum]. Most programs need
// only [Locker.WithLock], which waits for a lock, renews it while a function
// runs, and always releases it:
//
//	err := locker.WithLock(ctx, "report", 30*time.Second,
//		func(ctx context.Context, lock *redislock.Lock) error {
//			return rebuild(ctx, lock.Fence())
//		})
//
// An error from WithLock does not always mean that the work was not done, since
// the release can fail too; see [ErrNotReleased]. The package example tells the
// outcomes apart. Warnings go to the default logger of package slog.
//
// [Locker.TryWithLock] skips the function if the name is taken.
// [Locker.Acquire] and [Locker.TryAcquire] leave the release to the caller.
// [Locker.WithLocks] takes several names at once, [WithShared] and [WithLimit]
// select read locks and semaphores, and [Locker.Once] runs a scheduled job on
// one of several hosts. All methods are safe for concurrent use.
//
// # Guarantees
//
//   - A name has at most one exclusive holder with a valid lease, and never an
//     exclusive and a shared holder together.
//   - A dead holder loses its lock at most one TTL after its last renewal.
//   - A holder whose lease has ended cannot release or extend its successor's
//     lock. One atomic script compares the token and changes the key.
//   - A holder's context ends before its lease can expire in Redis, even if
//     Redis is unreachable.
//   - The fencing tokens of a name only grow. That holds even if Redis loses its
//     data, provided that its clock has not gone back.
//   - Calls on one Locker are served in order of arrival, and Lockers take
//     turns. Overload and polling relax the order; see [Locker.Acquire].
//
// # Limits
//
// No lock can stop a process that ignores its context or is paused past its
// lease. The protected resource can reject its writes by checking [Lock.Fence].
//
// Redis can grant a held lock again after a failover, an eviction, a crash that
// loses recent writes, or a clock jump. There are then two holders until the
// first one finds its key gone. If nothing renews its lock, as after a plain
// Acquire, it trusts the lock until the lease ends.
//
// In a network partition, the first holder may keep renewing on a primary that
// has been replaced. There can then be two holders until the partition heals.
// [WithStrictReplicas] and [NewQuorum] prevent that, under the conditions that
// they state.
//
// A delayed request can shorten or end a lease that another handle has resumed with
// the same token; see [Lock.Detach]. A second handle can shorten it too; see
// [Locker.Resume].
//
// [Locker.Check] reports some risky settings, but it does not see clocks.
//
// Locks are not reentrant. Pass the [Lock] down instead.
//
// # Tokens and leases
//
// A Lock is the handle of one acquisition. Its token, a random UUID, is stored
// at the key prefix + name, as SET NX PX would store it. Other libraries that
// use this command on the same key exclude, and are excluded by, this one.
// The token tells holders apart, but does not control access: [Locker.Inspect]
// returns it to any caller.
//
// The fencing token, or fence, is unrelated to that token. It is a number that
// grows with each acquisition of a name.
//
// The lease is the time for which Redis keeps the key. The holder counts it
// from before the request was sent and subtracts a margin; see [Lock.Until].
// The lock is lost when that time runs out, or when Redis reports that the key
// no longer holds the token. A lost lock never becomes valid again.
//
// The watchdog renews the lease every third of the TTL. It is on in WithLock,
// TryWithLock, WithLocks and Once, and Acquire starts it if [WithWatchdog] is
// given. Without it, a holder notices a deleted key only when it next calls
// Redis.
//
// # Contexts
//
// The context passed to Acquire limits only the wait. The one passed to
// WithLock also cancels the work. A call returns promptly when its context
// ends, whatever Redis does, although WithLock first waits for its function and
// its release.
//
// A failed acquisition leaves no lock behind. A request that got no reply may
// still have run, so the Locker undoes it, in the background if necessary. Call
// [Locker.Drain] before closing the client to let that finish. Whatever cannot
// be undone expires with its lease.
//
// # Clocks
//
// The clocks of the process and the server need not agree, but their rates must
// be within 1%. Redis expires keys by its wall clock, so stepping that clock
// forward ends leases before their holders know. So does a failover or an atomic
// slot migration to a server whose clock is ahead.
//
// When a release hands the lock to a waiter, the lease starts before the waiter
// hears of it. The waiter uses the server's timestamp to deduct that delay. It
// deducts too little if, since its last request, the server's clock has stepped
// forward or run more than 0.1% fast.
//
// In the process, a lock is valid only while both the wall clock and the
// monotonic clock say so. Neither setting the clock back nor suspending the
// machine prolongs it; see [Lock.Err].
//
// # See also
//
// Package [github.com/redislock/redislock/schedule] runs a recurring job on one
// host, [github.com/redislock/redislock/leader] elects a leader, and
// [github.com/redislock/redislock/redislocktest] provides an in-memory Redis for
// tests. The manual is at https://github.com/redislock/redislock#documentation.
package redislock
