package api

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

// The tests in this file count what a crowd of waiting processes costs a server.
// Each limit holds for a small crowd and for a large one.

// A cost is the work of one server.
type cost struct{ scripts, commands int }

// plus returns c with n times each added.
func (c cost) plus(n int, each cost) cost {
	return cost{c.scripts + n*each.scripts, c.commands + n*each.commands}
}

// A crowd is a number of processes that wait for the lock "a".
type crowd struct {
	*testing.T
	size   int
	quorum bool
	locker func(...redislock.Option) *redislock.Locker

	scripts, commands atomic.Int64
	granted           chan *redislock.Lock
}

// inCrowds runs test with each size of crowd, on one server and on a quorum.
// Every node runs the same scripts, so a quorum of one saves time.
func inCrowds(t *testing.T, test func(c *crowd)) {
	t.Parallel()
	for _, d := range []struct {
		quorum      bool
		nodes, size int
		long        bool
	}{{false, 1, 50, false}, {true, 1, 50, false}, {true, 3, 50, true}, {false, 1, 500, true}, {true, 1, 500, true}} {
		t.Run(fmt.Sprintf("quorum=%t/nodes=%d/%d", d.quorum, d.nodes, d.size), func(t *testing.T) {
			if d.long {
				redisserver.Long(t)
			}
			inQuorum(t, d.nodes, func(t *testing.T, q *fakeQuorum) {
				r := q.nodes[0]
				c := &crowd{T: t, size: d.size, quorum: d.quorum, locker: q.locker}
				c.granted = make(chan *redislock.Lock, d.size)
				if !c.quorum {
					c.locker = func(opts ...redislock.Option) *redislock.Locker { return r.lockerOn(r.Connect(), opts...) }
				}
				r.FailWith(func(string) string { c.scripts.Add(1); return "" })
				r.OnCommand(func(command string, _ ...string) string {
					if command != "PING" { // each process checks its subscription
						c.commands.Add(1)
					}
					return ""
				})
				test(c)
			})
		})
	}
}

// acquire takes the lock in a process of its own.
func (c *crowd) acquire(ttl time.Duration, opts ...redislock.AcquireOption) *redislock.Lock {
	lock, err := c.locker().TryAcquire(c.Context(), "a", ttl, opts...)
	require.NoError(c, err)
	synctest.Wait()
	return lock
}

// join queues one more process.
func (c *crowd) join(ctx context.Context, opts ...redislock.AcquireOption) {
	lk := c.locker()
	go func() {
		if lock, err := lk.Acquire(ctx, "a", time.Minute, opts...); err == nil {
			c.granted <- lock
		} else if ctx.Err() == nil {
			c.Error(err)
		}
	}()
	synctest.Wait()
}

// gather queues the crowd.
func (c *crowd) gather(opts ...redislock.AcquireOption) {
	c.Helper()
	c.measure("joining", cost{}.plus(4*c.size, check), func() {
		for range c.size {
			c.join(c.Context(), opts...)
		}
	})
}

// The crowd joins at once, so its checks come in waves. They have backed off to
// the poll interval by the first lull. Each lull lasts for two seconds, which
// show only what the test does.
const (
	firstLull  = 6500 * time.Millisecond
	secondLull = firstLull + defaultPollInterval
)

func (c *crowd) backOff() {
	c.Helper()
	c.measure("backing off", cost{}.plus(7*c.size+blockedChecks, check), func() { time.Sleep(firstLull) })
}

// blockedChecks is the most checks that the first few readers behind a waiting
// writer add during a poll interval or two, to notice its death.
const blockedChecks = 200

var (
	// check is the most that a waiter's check may cost.
	check = cost{1, 40}
	// entry is the most that it may cost to let one reader in.
	entry = cost{3, 90}
	// few is the most that an event may cost which serves at most one waiter.
	few = cost{15, 350}
)

// expiry returns the most that the end of a lease or of a minimum hold may cost.
// On one server, each waiter registers again, and then learns the new lease.
func (c *crowd) expiry() cost {
	if c.quorum {
		return cost{20, 500}
	}
	return few.plus(2*c.size, check)
}

// measure fails the test if f and all that it causes cost more than limit.
func (c *crowd) measure(what string, limit cost, f func()) {
	c.Helper()
	c.scripts.Store(0)
	c.commands.Store(0)
	f()
	synctest.Wait()
	got := cost{int(c.scripts.Load()), int(c.commands.Load())}
	c.Logf("%s: %d scripts, %d commands", what, got.scripts, got.commands)
	if got.scripts > limit.scripts || got.commands > limit.commands {
		c.Errorf("%s costs %+v, want at most %+v", what, got, limit)
	}
}

// served returns the locks that waiters have got, and requires n of them.
func (c *crowd) served(n int) (locks []*redislock.Lock) {
	c.Helper()
	synctest.Wait()
	require.Equal(c, n, len(c.granted), "waiters served")
	for range n {
		locks = append(locks, <-c.granted)
	}
	return locks
}

func (c *crowd) release(lock *redislock.Lock) {
	c.Helper()
	require.NoError(c, lock.Release(c.Context()))
}

func TestCostOfWaitingWriters(t *testing.T) {
	redisserver.SkipIfShort(t)
	inCrowds(t, func(c *crowd) {
		const hold = 200 * time.Millisecond // left at the release
		holder := c.acquire(time.Minute, redislock.WithMinHold(firstLull+hold))
		death := time.Now().Add(secondLull)
		c.gather()
		c.backOff()

		c.measure("a refused try", few, func() {
			_, err := c.locker().TryAcquire(c.Context(), "a", time.Minute)
			require.ErrorIs(c, err, redislock.ErrNotAcquired)
		})
		c.measure("a waiter that gives up", few, func() {
			ctx, cancel := sibling.WithCancel(c.Context())
			c.join(ctx)
			cancel()
		})
		c.measure("a renewal", few, func() { require.NoError(c, holder.Extend(c.Context(), time.Minute)) })
		c.measure("a handoff after a minimum hold", c.expiry(), func() {
			c.release(holder)
			time.Sleep(hold + 10*time.Millisecond)
			holder = c.served(1)[0]
			time.Sleep(400 * time.Millisecond)
		})
		c.measure("a handoff", few, func() {
			c.release(holder)
			holder = c.served(1)[0]
			time.Sleep(400 * time.Millisecond)
		})
		// The holder's inbox is unknown, so every process gets a message.
		c.measure("a break", few.plus(c.size, cost{0, 1}), func() {
			_, err := c.locker().Break(c.Context(), "a")
			require.NoError(c, err)
			holder = c.served(1)[0]
		})

		require.NoError(c, holder.Extend(c.Context(), time.Until(death)))
		c.measure("a poll interval", cost{}.plus(c.size, check), func() { time.Sleep(time.Until(death) - time.Millisecond) })
		c.measure("the holder's death", c.expiry(), func() {
			time.Sleep(100 * time.Millisecond)
			c.served(1)
			time.Sleep(time.Second)
		})
	})
}

// The holder was handed the lock, and may be a frozen waiter.
func TestCostOfUnusedGrant(t *testing.T) {
	inCrowds(t, func(c *crowd) {
		holder, lk := c.acquire(time.Minute), c.locker()
		next := waitFor(c.Context(), lk, "a", firstLull+time.Second)
		time.Sleep(50 * time.Millisecond)
		c.gather()
		time.Sleep(time.Millisecond)
		c.release(holder)
		require.NoError(c, (<-next).err)
		c.backOff()
		c.measure("the holder's death", c.expiry(), func() {
			time.Sleep(time.Second + 100*time.Millisecond)
			c.served(1)
		})
	})
}

func TestCostOfWaitingReaders(t *testing.T) {
	redisserver.SkipIfShort(t)
	inCrowds(t, func(c *crowd) {
		reader := c.acquire(time.Minute, asReader)
		c.join(c.Context())
		time.Sleep(50 * time.Millisecond) // until the writer is queued
		c.gather(asReader)
		c.backOff()

		var writer *redislock.Lock
		c.measure("a handoff to a writer", few, func() {
			c.release(reader)
			writer = c.served(1)[0]
		})
		c.measure("a poll interval", few.plus(c.size+20, check), func() { time.Sleep(secondLull - firstLull) })
		c.join(c.Context())
		time.Sleep(50 * time.Millisecond)
		var readers []*redislock.Lock
		c.measure("a handoff to the readers", few.plus(c.size, entry), func() {
			c.release(writer)
			time.Sleep(50 * time.Millisecond) // a quorum pauses for clients that poll
			readers = c.served(c.size)
		})
		c.measure("their releases", few.plus(c.size, check), func() {
			for _, reader := range readers {
				c.release(reader)
			}
			time.Sleep(50 * time.Millisecond)
			c.served(1)
		})
	})
}

func TestCostOfReadersAtWritersDeath(t *testing.T) {
	inCrowds(t, func(c *crowd) {
		const lease = 50 * time.Millisecond
		c.acquire(lease)
		time.Sleep(time.Millisecond)
		c.gather(asReader)
		c.measure("the holder's death", few.plus(c.size, entry), func() {
			time.Sleep(lease + 20*time.Millisecond)
			c.served(c.size)
		})
	})
}
