package integration_test

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

var asReader = redislock.WithShared()

func TestServerSharedLocksUnderDocumentedACL(t *testing.T) {
	t.Parallel()
	forEachSite(t, func(t *testing.T, s *site) {
		t.Run("order", func(t *testing.T) { s.testReadersAndWriter(t, s.locker(t)) })
		t.Run("dead holder", s.testDeadSharedHolder)
		t.Run("resume", s.testSharedResume)
		t.Run("removal", s.testSharedRemoval)
		t.Run("contention", s.testSharedContention)
		for _, server := range s.servers {
			assert.Empty(t, aclDenials(t, server.Client(t)))
		}

		t.Run("writer with the ACL of 2080a2c", func(t *testing.T) {
			// The additions are those of the deployments, not of the scripts.
			s.setUser(t, "old", append(aclRules(), "+info", "+wait", "+cluster|slots", "+command")...)
			writer := s.lockerAs(t, "old")
			s.testReadersAndWriter(t, writer)
			reader := hold(t, s.locker(t), "broken", time.Minute, asReader)
			_, err := writer.Break(t.Context(), "broken")
			require.NoError(t, err)
			require.ErrorIs(t, reader.Release(t.Context()), redislock.ErrNotHeld)
		})
	})
}

// A writer waits for the readers before it, and later readers wait for it.
func (s *site) testReadersAndWriter(t *testing.T, writer *redislock.Locker) {
	name, lk := t.Name(), s.locker(t)
	a, b := hold(t, lk, name, time.Minute, asReader), hold(t, s.locker(t), name, time.Minute, asReader)
	assert.Greater(t, b.Fence(), a.Fence())
	assert.True(t, inspect(t, writer, name).Shared)
	assertBusy(t, writer, name)
	write := enqueue(t, writer, name)
	read1, read2 := enqueue(t, s.locker(t), name, asReader), enqueue(t, s.locker(t), name, asReader)
	assertBusy(t, lk, name, asReader)

	releaseEach(t, a)
	require.NoError(t, b.Extend(t.Context(), time.Hour))
	releaseEach(t, b)
	w := write()
	assert.Greater(t, w.Fence(), b.Fence())
	assert.False(t, inspect(t, lk, name).Shared)
	releaseEach(t, w)

	c, d := read1(), read2()
	assert.Greater(t, min(c.Fence(), d.Fence()), w.Fence())
	releaseEach(t, c, d)
	assert.True(t, eventually(func() bool { return !inspect(t, lk, name).Held }))
}

// A dead holder's place is freed by its own lease, however long the others last.
func (s *site) testDeadSharedHolder(t *testing.T) {
	if s.quorum {
		t.Skip("a quorum has no semaphores")
	}
	name, lk, two := t.Name(), s.locker(t), redislock.WithLimit(2)
	live, dead := hold(t, lk, name, time.Hour, two), hold(t, lk, name, 2*time.Second, two)
	next, err := s.locker(t).Acquire(t.Context(), name, time.Minute, two, redislock.WithWait(2*soon))
	require.NoError(t, err)
	require.ErrorIs(t, dead.Err(), redislock.ErrLost)
	require.ErrorIs(t, dead.Release(t.Context()), redislock.ErrNotHeld)
	assertBusy(t, lk, name, two)
	releaseEach(t, live, next)
}

func (s *site) testSharedResume(t *testing.T) {
	ctx, name, lk := t.Context(), t.Name(), s.locker(t)
	first := hold(t, lk, name, time.Minute, asReader, redislock.WithMetadata("job"))
	other := hold(t, lk, name, time.Minute, asReader)
	token := first.Detach()
	lock, err := s.locker(t).Resume(ctx, name, token, time.Hour, redislock.WithNewToken())
	require.NoError(t, err)
	assert.Equal(t, "job", lock.Metadata())
	assert.Greater(t, lock.Fence(), other.Fence())
	_, err = lk.Resume(ctx, name, token, time.Hour)
	require.ErrorIs(t, err, redislock.ErrNotHeld)
	left, err := other.TTL(ctx)
	require.NoError(t, err)
	assert.LessOrEqual(t, left, time.Minute)

	var holders []int
	for info, err := range lk.List(ctx, name+"*") {
		require.NoError(t, err)
		holders = append(holders, info.Holders)
	}
	assert.Equal(t, []int{2}, holders)
	releaseEach(t, lock, other)
}

func (s *site) testSharedRemoval(t *testing.T) {
	ctx, lk, admin := t.Context(), s.locker(t), s.locker(t)
	for name, remove := range map[string]func(context.Context, string) (redislock.Info, error){"revoke": admin.Revoke, "break": admin.Break} {
		a, b := hold(t, lk, name, time.Minute, asReader), hold(t, lk, name, time.Minute, asReader)
		write := enqueue(t, s.locker(t), name)
		_, err := remove(ctx, name)
		require.NoError(t, err)
		require.ErrorIs(t, a.Release(ctx), redislock.ErrNotHeld)
		if name == "revoke" {
			assert.True(t, inspect(t, admin, name).Revoked, "one holder is still at work")
		}
		require.ErrorIs(t, b.Release(ctx), redislock.ErrNotHeld)
		releaseEach(t, write())
	}
}

func (s *site) testSharedContention(t *testing.T) { s.contendDuring(t, func() {}) }

// contendDuring runs writers and shared holders on a set of two names until
// disturb has returned and each has had five more sections.
func (s *site) contendDuring(t *testing.T, disturb func()) {
	limit, mode := int64(3), redislock.WithLimit(3)
	if s.quorum {
		limit, mode = 6, asReader
	}
	var places atomic.Int64 // a writer takes them all
	var calm atomic.Bool
	work := func(lk *redislock.Locker, weight int64, mode redislock.AcquireOption) {
		for left := 5; left > 0 && !t.Failed(); {
			if calm.Load() {
				left--
			}
			err := lk.WithLocks(t.Context(), []string{"hot", "other"}, time.Minute, func(context.Context, *redislock.Locks) error {
				assert.LessOrEqual(t, places.Add(weight), limit)
				time.Sleep(tick)
				places.Add(-weight)
				return nil
			}, mode, redislock.WithWait(soon))
			assert.NoError(t, err)
		}
	}
	var wg sync.WaitGroup
	defer wg.Wait()
	for range 3 {
		lk := s.locker(t)
		wg.Go(func() { work(lk, limit, nil) })
		wg.Go(func() { work(lk, 1, mode) })
		wg.Go(func() { work(lk, 1, mode) })
	}
	disturb()
	calm.Store(true)
}

// otherPrimary returns a primary that does not own name.
func (s *site) otherPrimary(t *testing.T, name string) *redisserver.Server {
	owner := slices.Index(s.primaries, s.cluster.Primary(t, keyOf(name)))
	return s.primaries[(owner+1)%len(s.primaries)]
}

func moveAllKeys(t *testing.T, m *redisserver.Migration, name string) {
	for _, key := range m.From.Do(t, "KEYS", "*"+keyOf(name)+"*").([]any) {
		m.MoveKeys(t, key.(string))
	}
}

func TestServerSemaphoreSurvivesSlotMigration(t *testing.T) {
	t.Parallel()
	s := startSite(t, "cluster")
	ctx, lk, four := t.Context(), s.locker(t), redislock.WithLimit(4)
	for _, name := range []string{"idle", "awaited"} {
		t.Run(name, func(t *testing.T) {
			var locks []*redislock.Lock
			for range 4 {
				locks = append(locks, hold(t, lk, name, time.Minute, four))
			}
			write := func() *redislock.Lock { return hold(t, lk, name, time.Minute) }
			if name == "awaited" {
				write = enqueue(t, s.locker(t), name)
			}
			useOne := func() {
				t.Helper()
				require.NoError(t, locks[0].Extend(ctx, time.Hour))
				left, err := locks[0].TTL(ctx)
				assert.NoError(t, err)
				assert.Greater(t, left, time.Minute)
				assert.True(t, inspect(t, lk, name).Shared)
				releaseEach(t, locks[0])
				locks = locks[1:]
			}

			m := s.cluster.BeginMigration(t, keyOf(name), s.otherPrimary(t, name))
			useOne()

			// With its keys on two nodes, the lock is neither lost nor free.
			m.MoveKeys(t, keyOf(name))
			err := locks[0].Extend(ctx, time.Minute)
			require.Error(t, err)
			require.NotErrorIs(t, err, redislock.ErrNotHeld)
			_, err = locks[0].TTL(ctx)
			assert.NotErrorIs(t, err, redislock.ErrNotHeld)
			_, err = s.locker(t).TryAcquire(ctx, name, time.Minute)
			require.Error(t, err)

			moveAllKeys(t, m, name)
			useOne()
			m.Finish(t)
			assert.Equal(t, 2, inspect(t, lk, name).Holders)
			releaseEach(t, locks...)
			releaseEach(t, write())
		})
	}

	t.Run("last holder", func(t *testing.T) {
		for _, moved := range []bool{false, true} {
			for next, mode := range map[string]redislock.AcquireOption{"none": nil, "writer": nil, "shared": redislock.WithLimit(1)} {
				name := fmt.Sprint(next, moved)
				lock := hold(t, lk, name, time.Hour, four)
				granted := func() *redislock.Lock { return hold(t, lk, name, time.Minute) }
				if next != "none" {
					granted = enqueue(t, s.locker(t), name, mode)
				}
				m := s.cluster.BeginMigration(t, keyOf(name), s.otherPrimary(t, name))
				if moved {
					moveAllKeys(t, m, name)
				}
				require.NoError(t, lock.Release(ctx), name)
				m.Finish(t)
				releaseEach(t, granted())
			}
		}
	})
	t.Run("order", func(t *testing.T) {
		const name = "ordered"
		holder := hold(t, lk, name, time.Minute)
		var waiters []func() *redislock.Lock
		for _, mode := range []redislock.AcquireOption{four, nil, asReader, nil} {
			waiters = append(waiters, enqueue(t, s.locker(t, redislock.WithPollInterval(200*time.Millisecond)), name, mode))
		}
		admin := s.cluster.Client(t)
		places := func() map[string]float64 {
			byTicket := make(map[string]float64)
			for _, z := range admin.ZRangeWithScores(ctx, queueOf(name), 0, -1).Val() {
				byTicket[z.Member.(string)] = z.Score
			}
			return byTicket
		}
		before := places()
		s.cluster.MoveSlot(t, keyOf(name), s.otherPrimary(t, name))
		var after map[string]float64
		require.True(t, eventually(func() bool {
			after = places()
			maps.DeleteFunc(after, func(ticket string, _ float64) bool { return before[ticket] != 0 })
			return len(after) == len(waiters)
		}), "the waiters did not follow the slot")
		require.Equal(t, slices.Sorted(maps.Values(before)), slices.Sorted(maps.Values(after)))
		releaseEach(t, holder)
		for _, granted := range waiters {
			releaseEach(t, granted())
		}
	})
	t.Run("clock ahead", func(t *testing.T) {
		const name = "skewed"
		a, b := hold(t, lk, name, time.Minute, four), hold(t, lk, name, time.Hour, four)
		// The servers share one clock, so backdate the leases instead.
		for _, lock := range []*redislock.Lock{a, b} {
			s.cluster.Primary(t, keyOf(name)).Do(t, "ZINCRBY", leasesOf(name), -30*time.Minute.Milliseconds(), lock.Token())
		}
		s.cluster.MoveSlot(t, keyOf(name), s.otherPrimary(t, name))
		releaseEach(t, b)
		assertBusy(t, s.locker(t), name)
		releaseEach(t, a)
	})
	t.Run("revoke", func(t *testing.T) {
		a, b := hold(t, lk, "a", time.Minute, four), hold(t, lk, "a", time.Minute, four)
		m := s.cluster.BeginMigration(t, keyOf("a"), s.otherPrimary(t, "a"))
		_, err := s.locker(t).Revoke(ctx, "a")
		require.NoError(t, err)
		require.ErrorIs(t, a.Release(ctx), redislock.ErrNotHeld)
		m.Finish(t)
		assertBusy(t, s.locker(t), "a")
		require.ErrorIs(t, b.Release(ctx), redislock.ErrNotHeld)
		releaseEach(t, hold(t, lk, "a", time.Minute))
	})
	t.Run("contention", func(t *testing.T) {
		s.contendDuring(t, func() {
			for range 4 {
				s.cluster.MoveSlot(t, keyOf("hot"), s.otherPrimary(t, "hot"))
			}
		})
	})
}

func TestServerSemaphoreSurvivesSentinelFailover(t *testing.T) {
	redisserver.Long(t)
	t.Parallel()
	s := startSite(t, "sentinel")
	lk, two := s.locker(t, redislock.WithReplicas(1, patience)), redislock.WithLimit(2)
	a, b := hold(t, lk, "a", time.Hour, two), hold(t, lk, "a", time.Hour, two)
	granted := enqueue(t, s.locker(t), "a", two)

	s.primaries[0].Kill()
	s.sentinel.WaitForPrimary(t, s.primaries[0], time.Minute)
	require.True(t, eventually(func() bool { return a.Extend(t.Context(), time.Hour) == nil }))
	assertBusy(t, s.locker(t), "a", two)
	releaseEach(t, a)
	c := granted()
	assert.Greater(t, c.Fence(), b.Fence())
	releaseEach(t, b, c)
}

func TestServerUnreplicatedSharedHolderIsRemoved(t *testing.T) {
	t.Parallel()
	s := startSite(t, "replicas")
	first := hold(t, s.locker(t), "a", time.Minute, asReader)
	lk := s.locker(t, redislock.WithReplicas(2, 20*time.Millisecond))
	_, err := lk.TryAcquire(t.Context(), "a", time.Hour, asReader)
	require.ErrorIs(t, err, redislock.ErrNotReplicated)
	require.NoError(t, lk.Drain(t.Context()))
	info := inspect(t, lk, "a")
	assert.Equal(t, 1, info.Holders)
	assert.LessOrEqual(t, info.TTL, time.Minute)
	releaseEach(t, first)
}

func TestServerSharedHoldersSurviveOutOfMemory(t *testing.T) {
	t.Parallel()
	s := startSite(t, "single")
	ctx, lk, two := t.Context(), s.locker(t), redislock.WithLimit(2)
	a, b := hold(t, lk, "a", time.Minute, two), hold(t, lk, "a", time.Minute, two)
	granted := enqueue(t, s.locker(t), "a", two)
	s.servers[0].Do(t, "CONFIG", "SET", "maxmemory", "1")

	_, err := lk.TryAcquire(ctx, "new", time.Minute, two)
	require.ErrorContains(t, err, "OOM")
	assertBusy(t, lk, "a", two)
	require.NoError(t, a.Extend(ctx, time.Hour))
	a, err = lk.Resume(ctx, "a", a.Detach(), time.Hour)
	require.NoError(t, err)
	releaseEach(t, a)
	releaseEach(t, granted())

	_, err = lk.TryAcquire(ctx, "a", time.Minute, two)
	require.ErrorContains(t, err, "OOM")
	assert.Equal(t, 1, inspect(t, lk, "a").Holders)
	releaseEach(t, b)
	assert.Equal(t, []any{fenceOf("a")}, s.keys(t))
}

// A missing permission must not look like a lost lock.
func TestServerSharedLockNamesRefusedCommand(t *testing.T) {
	t.Parallel()
	s := startSite(t, "single")
	for _, command := range []string{"HSET", "HGET", "HDEL", "ZSCORE", "ZCOUNT"} {
		t.Run(command, func(t *testing.T) {
			s.servers[0].Do(t, "FLUSHALL")
			s.setUser(t, "limited", append(documentedACL(t), "-"+command)...)
			lk := s.lockerAs(t, "limited")
			lock, err := lk.TryAcquire(t.Context(), "a", time.Minute, asReader)
			if err == nil {
				err = lock.Extend(t.Context(), time.Minute)
			}
			if err == nil {
				_, err = lk.TryAcquire(t.Context(), "a", time.Minute, asReader)
			}
			if err == nil {
				err = lock.Release(t.Context())
			}
			require.Regexp(t, "(?i)"+command, err)
			require.NotErrorIs(t, err, redislock.ErrNotHeld)
		})
	}
}

func TestServerFailedReaderLeavesOtherLeasesAlone(t *testing.T) {
	t.Parallel()
	s := startSite(t, "single")
	for _, command := range []string{"PEXPIRE", "PTTL", "ZRANGE", "ZADD"} {
		first := hold(t, s.locker(t), command, time.Minute, asReader)
		s.setUser(t, command, append(documentedACL(t), "-"+command)...)
		_, err := s.lockerAs(t, command).TryAcquire(t.Context(), command, time.Hour, asReader)
		require.Error(t, err, command)
		require.Equal(t, []any{first.Token()}, s.servers[0].Do(t, "ZRANGE", leasesOf(command), 0, -1), command)
		releaseEach(t, first)
	}
}

func leasesOf(name string) string { return "{" + keyOf(name) + "}:leases:fence:queue" }
