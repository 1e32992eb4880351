package api

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/internal/test/sibling"
)

func TestQuorumSharedOperations(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		ctx := t.Context()
		q.setClocks(0, time.Hour, -time.Hour)
		a := q.acquire("a", time.Minute, redislock.WithShared(), redislock.WithMetadata("first"))
		b := q.acquire("a", time.Minute, redislock.WithShared())
		require.NoError(t, b.Extend(ctx, time.Hour))
		synctest.Wait()
		left, err := a.TTL(ctx)
		require.NoError(t, err)
		require.Equal(t, time.Minute, left)

		info, err := q.Inspect(ctx, "a")
		require.NoError(t, err)
		require.True(t, info.Shared)
		require.Equal(t, 2, info.Holders)
		var listed []string
		for info, err := range q.List(ctx, "") {
			require.NoError(t, err)
			listed = append(listed, info.Name)
		}
		require.Equal(t, []string{"a"}, listed)

		a, err = q.locker().Resume(ctx, "a", a.Detach(), time.Minute)
		require.NoError(t, err)
		require.Equal(t, "first", a.Metadata())
		for _, reader := range []*redislock.Lock{a, b} {
			_, err = q.TryAcquire(ctx, "a", time.Minute)
			var refusal *redislock.Error
			require.ErrorAs(t, err, &refusal)
			require.True(t, refusal.Holder.Shared)
			require.NoError(t, reader.Release(ctx))
		}
		synctest.Wait()
		q.requireOnlyFences()
		require.Greater(t, q.acquire("a", time.Minute).Fence(), max(a.Fence(), b.Fence()))

		_, err = q.TryAcquire(ctx, "b", time.Minute, redislock.WithLimit(2))
		require.ErrorIs(t, err, errors.ErrUnsupported)
	})
}

func TestQuorumRevokeAndBreakRemoveAllReaders(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		q.setClocks(0, time.Minute, time.Hour)
		q.nodes[2].SetRTT(time.Millisecond) // the latest marker is reported last
		for _, remove := range []func(context.Context, string) (redislock.Info, error){q.Revoke, q.Break} {
			readers := []*redislock.Lock{
				q.acquire("a", time.Minute, redislock.WithShared()), q.acquire("a", time.Minute, redislock.WithShared()),
			}
			time.Sleep(time.Second)
			info, err := remove(t.Context(), "a")
			require.NoError(t, err)
			require.Equal(t, 2, info.Holders)
			require.NotRegexp(t, "^shared:", q.values("a")[2])
			for _, reader := range readers {
				require.ErrorIs(t, reader.Release(t.Context()), redislock.ErrNotHeld)
			}
			time.Sleep(time.Second)
			q.requireOnlyFences()
		}
	})
}

func TestQuorumReadersSurviveRollingRestart(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		var readers []*redislock.Lock
		for range 3 {
			readers = append(readers, q.acquire("a", 3*time.Second, redislock.WithShared(), redislock.WithWatchdog()))
		}
		for _, r := range q.nodes {
			r.FlushAll()
			time.Sleep(2500 * time.Millisecond)
		}
		for _, reader := range readers {
			require.NoError(t, reader.Release(t.Context()))
		}
	})
}

// Concurrent readers reach two nodes with equal clocks in opposite orders.
func TestQuorumReadersHaveDistinctFences(t *testing.T) {
	t.Parallel()
	inDegradedQuorum(t, 4, func(t *testing.T, q *fakeQuorum, lockers []*redislock.Locker) {
		q.setClocks(make([]time.Duration, len(q.nodes))...)
		var fences sync.Map
		for range 10 {
			fakeredis.Concurrently(len(lockers), func(i int) {
				lock, err := lockers[i].TryAcquire(t.Context(), "a", time.Minute, redislock.WithShared())
				assert.NoError(t, err)
				_, duplicate := fences.LoadOrStore(lock.Fence(), true)
				assert.False(t, duplicate)
			})
		}
	})
}

func TestQuorumResumedReadersHaveDistinctFences(t *testing.T) {
	t.Parallel()
	inDegradedQuorum(t, 4, func(t *testing.T, q *fakeQuorum, lockers []*redislock.Locker) {
		q.setClocks(make([]time.Duration, len(q.nodes))...)
		var readers []*redislock.Lock
		for _, lk := range lockers {
			reader, err := lk.TryAcquire(t.Context(), "a", time.Minute, asReader)
			require.NoError(t, err)
			readers = append(readers, reader)
		}
		seen := make(map[int64]bool)
		for range 10 {
			fakeredis.Concurrently(len(lockers), func(i int) {
				var err error
				readers[i], err = lockers[i].Resume(t.Context(), "a", readers[i].Detach(), time.Minute, redislock.WithNewToken())
				assert.NoError(t, err)
			})
			for _, reader := range readers {
				require.False(t, seen[reader.Fence()], "two readers have the same fence")
				seen[reader.Fence()] = true
			}
		}
	})
}

func TestQuorumReadersAndWriters(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	const writers = 2
	test := func(t *testing.T, lockers []*redislock.Locker, duration time.Duration) {
		var (
			mu                  sync.Mutex
			inside, most        int
			writing             bool
			greatest, lastWrite int64
		)
		ctx, sections := canceledAfter(t, duration), make([]int, len(lockers))
		section := func(i int, fence int64) {
			mu.Lock()
			assert.False(t, writing)
			assert.Greater(t, fence, lastWrite)
			if writing = i < writers; writing {
				assert.Zero(t, inside)
				assert.Greater(t, fence, greatest)
				lastWrite = fence
			}
			inside++
			most, greatest = max(most, inside), max(greatest, fence)
			mu.Unlock()
			time.Sleep(duration/100 + rand.N(duration/100))
			mu.Lock()
			inside, writing = inside-1, false
			mu.Unlock()
		}
		fakeredis.Concurrently(len(lockers), func(i int) {
			var opts []redislock.AcquireOption
			if i >= writers {
				opts = append(opts, redislock.WithShared())
			}
			for ; ctx.Err() == nil; sections[i]++ {
				if i < writers {
					time.Sleep(duration / 20)
				}
				err := lockers[i].WithLock(ctx, "a", time.Minute, func(_ context.Context, lock *redislock.Lock) error {
					section(i, lock.Fence())
					return nil
				}, opts...)
				assert.True(t, err == nil || ctx.Err() != nil, "%v", err)
			}
		})
		require.Greater(t, most, 2)
		require.Greater(t, slices.Min(sections), 4, "%v", sections)
	}
	inDegradedQuorum(t, 5, func(t *testing.T, _ *fakeQuorum, lockers []*redislock.Locker) {
		test(t, append(lockers, lockers[4], lockers[0]), 2*time.Second)
	})
	t.Run("polling", func(t *testing.T) {
		inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
			q.denySubscriptions()
			test(t, q.lockers(6), 30*time.Second)
		})
	})
}

// A reader joins the nodes' queue when the one ahead of it in its process is
// served. The clock of the node that reported that grant must not set its place.
func TestQuorumOrderOfReadersIgnoresClocks(t *testing.T) {
	t.Parallel()
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		skew := 10 * time.Minute
		runClocks := func() {
			for range 30 { // a clock that was set does not advance by itself
				time.Sleep(10 * time.Millisecond)
				q.setClocks(skew, skew, skew)
			}
		}
		enqueue := func(lk *redislock.Locker, opts ...redislock.AcquireOption) <-chan acquired {
			defer runClocks()
			return waitFor(t.Context(), lk, "a", time.Hour, opts...)
		}
		holder := q.acquire("a", time.Hour)
		handOff := func(next <-chan acquired) {
			require.NoError(t, holder.Release(t.Context()))
			runClocks()
			holder = servedNow(t, next)
		}

		a, b := q.locker(), q.locker()
		a1, writer1 := enqueue(a, asReader), enqueue(q.locker())
		b1, a2 := enqueue(b, asReader), enqueue(a, asReader)
		handOff(a1)
		writer2, b2 := enqueue(q.locker()), enqueue(b, asReader)
		skew = 0
		for _, next := range []<-chan acquired{writer1, b1, a2, writer2, b2} {
			require.Empty(t, b2, "a reader passed a writer")
			handOff(next)
		}
	})
}

// One process has many readers, and another writes without a break.
func TestQuorumReadersOfOneProcessEnterTogether(t *testing.T) {
	redisserver.SkipIfShort(t)
	t.Parallel()
	readers := redisserver.Rounds(40, 100)
	for _, section := range []time.Duration{0, 20 * time.Millisecond} {
		t.Run(section.String(), func(t *testing.T) {
			inDegradedQuorum(t, 2, func(t *testing.T, q *fakeQuorum, lockers []*redislock.Locker) {
				ctx, stop := sibling.WithCancel(t.Context())
				var writer sync.WaitGroup
				defer writer.Wait()
				defer stop()
				var log turnLog
				writer.Go(func() { log.loop(ctx, t, slices.Repeat(lockers[:1], 2), 20*time.Millisecond, 0) })
				writes := func() int {
					log.mu.Lock()
					defer log.mu.Unlock()
					return len(log.workers)
				}
				time.Sleep(200 * time.Millisecond)

				writesBefore, attemptsBefore := writes(), q.nodes[0].Requests(opAcquire)
				fakeredis.Concurrently(readers, func(int) {
					assert.NoError(t, lockers[1].WithLock(ctx, "a", time.Minute, func(context.Context, *redislock.Lock) error {
						time.Sleep(section)
						return nil
					}, asReader))
				})
				require.LessOrEqual(t, writes()-writesBefore, 3)
				require.Less(t, q.nodes[0].Requests(opAcquire)-attemptsBefore, 3*readers)
			})
		})
	}
}
