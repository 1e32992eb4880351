// Package waitq queues the goroutines of one Locker that wait for a lock, and
// receives the grants that Redis pushes to them. It deals in tokens, tickets
// and times, and runs no scripts.
//
// # Rules
//
//  1. Calls of one Locker go in order of arrival, and Lockers take turns. Readers
//     that wait together enter together (shared.go).
//  2. A name is overloaded when calls keep running out of time in plain order,
//     although the lock keeps moving (overload.go).
//  3. Only then may a call be passed over for one with more time left, and may one
//     that has used half of its time let other processes go first (order.go).
//  4. A wait does not fail on a name that has been free for long (pause.go).
//
// # Waiters
//
// Waiters for the same name form a [Queue]. Only its head is represented in
// Redis. The head is the oldest waiter, unless that one has been canceled, is
// passed over or is the only one whose requests fail (failure.go).
//
//	state       event                                        next state
//	parked      becomes head behind a local holder           relying
//	            becomes head otherwise                       attempting
//	            probably fits beside the shared holders      attempting
//	            has to check whether Redis is failing        attempting
//	relying     the local release grants it the lock         (served)
//	            the local release serves another process     queued
//	            its timer fires                              attempting
//	attempting  the lock is free, or already its own         (served)
//	            the lock is held and the ticket is queued    queued
//	            the lock is held and there is no inbox       polling
//	            the attempt fails                            polling
//	queued      a grant is pushed                            (served)
//	            its timer fires                              attempting
//	polling     its timer fires, after 10 to 500 ms          attempting
//
// A waiter can give up in any state. It keeps a grant that arrived before its
// context ended, unless an attempt is in flight. Otherwise its owner withdraws
// the ticket.
//
// The head always has a next attempt scheduled, at most one poll interval away.
// It retries at once whenever it may have missed a grant: the inbox came up or
// went down, a local lock was lost, a release got no reply, or a grant arrived
// too late. Extra attempts are harmless because the script is idempotent.
//
// # Tickets
//
//	state    event                                           next state
//	none     an attempt finds the lock held                  queued
//	         a handoff finds another process waiting         queued
//	         a handoff finds the Redis queue empty           granted by reply
//	queued   reaches the front and its inbox is subscribed   granted by push
//	         reaches the front and its inbox is not          none
//	         a grant expires unused, and all re-register     none
//	         its waiter gives up or steps back (rule 3)      none
//	granted  its waiter has left                             released
//
// If a ticket is dropped while its waiter remains, the next attempt queues it
// again at its old place. A head that gives up leaves that place to the next.
package waitq
