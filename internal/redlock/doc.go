// Package redlock is the backend for a majority of independent servers.
//
// It follows Redlock ("Distributed Locks with Redis"): a token holds the lock
// while it holds a majority of the nodes. To that it adds fencing tokens and an
// order among waiters.
//
// Each call on a claim is an operation, which consists of rounds. A round sends
// one request to several nodes and counts the replies as votes. A ballot is a
// round that takes or keeps nodes: an election for Acquire, and a reelection for
// Extend.
//
// # Timeouts
//
// The default node timeout is long enough for any healthy node, however near the
// others are. On a busy host every node misses it, so a majority gets as long as
// one server would; see timeout.go. A round gives up on a late node if waiting
// would block others, as an election or a release does. Renewals and ticks block
// nobody, so they wait for the deciding vote.
//
// # Fences
//
// Fences use the two phases of an ABD register (Attiya, Bar-Noy and Dolev,
// "Sharing Memory Robustly in Message-Passing Systems"). An acquisition takes
// the greatest fence F that its majority minted, and succeeds only once a
// majority has recorded F while holding its token. Any later acquisition shares
// a node with that majority, and is granted there after F was recorded. Records
// never fall and a grant exceeds the record, so the later fence exceeds F. No
// clock is involved unless a node loses its records.
//
// # Attempts
//
// All attempts of a call use one token, so a vote whose reply was lost counts
// for the next attempt. An attempt without a majority hands its votes back, or
// contenders with a minority each would block one another for a TTL.
//
// A handback may run at any later time. It therefore names a bound, the
// greatest fence of its own attempt, and has no effect on a greater record.
// The next attempt picks F above all bounds. A release has no such protection,
// which is why silent nodes are cleaned up only after the whole call has failed.
//
// Until F is recorded, a handback can still free a node, and a late vote can take it
// again. So after a handback, a node whose record exceeds F does not count.
//
// # Leases
//
// Suppose that a token wins nodes B and C, while its handback to A is on its way.
// An extension then finds the token on A and B. If the handback could still free A,
// the new lease would be left on B alone. So every lease follows one rule: a node
// counts only if it has set that lease, and its record is above every bound. For a
// reader, that is its own record among the holders.
//
//   - An acquisition raises the records of its voters to F; see commit.
//   - Extend and renewals carry F, and the script that sets the lease raises the
//     record too.
//   - Resume knows neither F nor the bounds. But every majority includes a node
//     whose record is at least F, so Resume adopts the greatest. If a voter's record
//     is lower, another round raises it.
//
// The first round of an Extend never shortens a lease, so it may safely run late.
// Only a second round does, and only until a deadline; see shorten.
//
// # Waiting
//
// Waiters draw places as in Lamport's bakery algorithm. Each node proposes the
// place after its last, and the waiter registers the greatest proposal on all
// of them. The nodes thus agree on the order without comparing clocks.
//
// A release frees each node and wakes the first waiter, which then collects its
// votes like any other caller. A handoff takes three round trips. The order only
// withholds votes: if nodes disagree or a wakeup is lost, waiters lose time, and
// exclusion is unaffected.
//
// A node refuses later callers until the woken waiter has answered, or its grace
// is over. The grace is as long as a node may take, so a distant process gets its
// turn. A waiter that misses it regains its place with its next attempt.
//
// A handback queues the waiter again, unless it cannot reach a majority. Such a
// waiter can never win, so it must not stay ahead of those that can. It asks for no
// more votes until a majority answers again.
//
// Two things happen without a message, and only an attempt reveals them. The
// woken waiter may be frozen, so a release also asks the next few to check. The
// holder may die, so each waiter checks after the end of the lease, the later
// the further back it stands. A crowd of waiters thus costs no more than its
// regular checks. See turn.go and lua/lib/turns.lua.
//
// # Ties
//
// A release does not reach all nodes at once, so the first majority to answer a
// waiter often disagrees. What follows depends on the remaining nodes:
//
//   - If they are slow and the majority is near, the waiter hands its votes back
//     and asks again. That is a recount, and a call makes at most two.
//   - If they are down, it hands its votes back and retries after a growing delay.
//     The first three ties in a row count as refusals, and later ones as an outage.
//   - Otherwise it waits for them.
//
// Tries have no order to settle a tie, so those that won a vote hold a runoff,
// after delays that differ. A waiter without a ticket delays its recount likewise.
//
// The winner of a tie has a bare majority. It asks for the other nodes until the losers
// have left them, for a second or two; see takeRemainingNodes.
//
// # Pauses
//
// Clients that poll have no ticket, and would never find a busy name free. So now
// and then a release starts a pause, during which the nodes refuse every waiter.
// See lua/lib/pauses.lua. A waiter that keeps failing to queue its ticket ignores
// both the order and the pauses.
package redlock
