package api

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/memnet"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
)

var holderModes = map[string][]redislock.AcquireOption{
	"exclusive": nil,
	"shared":    {redislock.WithShared()},
	"permit":    {redislock.WithLimit(1)},
}

func TestSlowReplyDoesNotHideLoss(t *testing.T) {
	for _, delay := range []time.Duration{20 * time.Millisecond, 120 * time.Millisecond, 2 * time.Second} {
		onEachBackend(t, delay.String(), func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
			err := newLocker().WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
				synctest.Wait()
				for _, r := range nodes {
					r.TakeOver("lock:a")
					time.AfterFunc(delay, r.Net.DelayReply(opRelease))
				}
				return nil
			})
			time.Sleep(time.Minute)
			require.ErrorIs(t, err, redislock.ErrNotHeld)
		})
	}
}

// The address moves to a server that lacks the lock, where another process takes
// the name. The first request to release fails on the old connection.
func TestFailedRequestDoesNotHideSecondHolder(t *testing.T) {
	for name, c := range map[string]struct {
		first, second string // modes
		gone          bool   // the second holder has finished
		busy          bool   // a third joins it between the attempts
	}{
		"still held":          {first: "exclusive", second: "exclusive"},
		"come and gone":       {first: "exclusive", second: "exclusive", gone: true},
		"reader":              {first: "shared", second: "exclusive"},
		"reader, new readers": {first: "shared", second: "shared"},
		"permit":              {first: "permit", second: "permit"},
		"busy readers":        {first: "exclusive", second: "shared", busy: true},
	} {
		onEachBackendFor(t, c.first, name, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
			err := newLocker().WithLock(t.Context(), "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
				time.Sleep(time.Second)
				for _, r := range nodes {
					r.FlushAll()
				}
				other := newLocker()
				second, err := other.TryAcquire(ctx, "a", time.Minute, holderModes[c.second]...)
				require.NoError(t, err)
				if c.gone {
					require.NoError(t, second.Release(ctx))
				}
				// A reply whose time happens to be a whole millisecond may come from a
				// coarse clock, and then shows nothing of the last millisecond.
				time.Sleep(2 * time.Millisecond)
				for _, r := range nodes {
					r.Net.Fail(opRelease, memnet.CutRequest, 1)
				}
				if c.busy {
					time.AfterFunc(time.Millisecond, func() {
						_, err := other.TryAcquire(t.Context(), "a", time.Minute, holderModes[c.second]...)
						assert.NoError(t, err)
					})
				}
				return nil
			}, holderModes[c.first]...)
			require.ErrorIs(t, err, redislock.ErrNotHeld)
			require.Len(t, nodes[0].Logged("the work may have run twice"), 1)
			time.Sleep(time.Minute)
		})
	}
}

// Two of three addresses move, and one of them has more dead connections. The
// first retry hears only from the other, and from the server that was released.
func TestSilentServerDoesNotHideSecondHolder(t *testing.T) {
	for name, c := range map[string]struct {
		silent time.Duration
		want   error // nil for the outage
	}{
		"answers the last attempt": {retry.MinBackoff + time.Millisecond, redislock.ErrNotHeld},
		"never answers":            {time.Second, nil},
	} {
		t.Run(name, func(t *testing.T) {
			inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
				err := q.WithLock(t.Context(), "a", time.Minute, func(ctx context.Context, _ *redislock.Lock) error {
					time.Sleep(time.Second)
					q.nodes[0].FlushAll()
					q.nodes[1].FlushAll()
					_, err := q.locker().TryAcquire(ctx, "a", time.Minute)
					require.NoError(t, err)
					time.Sleep(time.Second)
					q.nodes[0].Net.Fail(opRelease, memnet.CutRequest, 1)
					q.nodes[1].Net.Fail(opRelease, memnet.CutRequest, 100)
					time.AfterFunc(c.silent, q.nodes[1].Net.ClearFaults)
					return nil
				})
				time.Sleep(2 * time.Minute)
				if c.want == nil {
					requireNoQuorum(t, err, 1)
				} else {
					require.ErrorIs(t, err, c.want)
				}
			})
		})
	}
}

// One server is silent, and another voted late, with a fence above the lock's.
func TestSilentServerInventsNoSecondHolder(t *testing.T) {
	inQuorum(t, 3, func(t *testing.T, q *fakeQuorum) {
		time.AfterFunc(time.Millisecond, q.nodes[0].Net.Delay(opAcquire))
		lock := q.acquire("a", time.Minute)
		time.Sleep(time.Second)
		q.requireOn("a", lock.Token(), 0, 1, 2)
		q.nodes[0].Net.Fail(opRelease, memnet.CutReply, 1)
		q.nodes[1].Net.Fail(opRelease, memnet.CutRequest, 100)
		err := lock.Release(t.Context())
		q.nodes[1].Net.ClearFaults()
		time.Sleep(2 * time.Minute)
		require.NoError(t, err)
	})
}

func TestLostReplyIsNoLossAfterNextHolder(t *testing.T) {
	t.Parallel()
	for name, mode := range holderModes {
		for _, next := range []string{"none", "come and gone", "still held", "sibling stays"} {
			if next == "sibling stays" && mode == nil {
				continue
			}
			onEachBackendFor(t, name, name+"/"+next, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
				take := func(stay bool, mode ...redislock.AcquireOption) {
					lock, err := newLocker().TryAcquire(t.Context(), "a", time.Minute, mode...)
					require.NoError(t, err)
					if !stay {
						require.NoError(t, lock.Release(t.Context()))
					}
				}
				lock, err := newLocker().TryAcquire(t.Context(), "a", time.Minute, mode...)
				require.NoError(t, err)
				time.Sleep(time.Second)
				if mode != nil { // a later fence beside the holder, whatever its limit
					take(next == "sibling stays", redislock.WithShared())
					time.Sleep(time.Second)
				}
				for _, r := range nodes {
					defer r.Net.DelayReply(opRelease)()
				}
				released := make(chan error, 1)
				go func() { released <- lock.Release(t.Context()) }()
				synctest.Wait()
				if next == "come and gone" || next == "still held" {
					take(next == "still held", mode...)
					synctest.Wait()
				}
				require.Empty(t, released, "the retry comes later")
				for _, r := range nodes {
					r.Net.Cut() // the reply is lost
				}
				require.NoError(t, <-released)
				// A reader that came and went leaves the same record as a writer.
				warnings := 1
				if next == "sibling stays" || next == "none" && mode == nil {
					warnings = 0
				}
				require.Equal(t, warnings, nodes[0].Log.Count(), "written before Release returns")
				require.Len(t, nodes[0].Logged("has had another holder"), warnings)
				time.Sleep(time.Minute)
			})
		}
	}
}

// Retries and cleanup find nothing, or overtake the slow request.
func TestSlowReleaseReportsNoFalseLoss(t *testing.T) {
	for name, delay := range map[string]func(*fakeredis.Network, string) func(){
		"request": (*fakeredis.Network).Delay, "reply": (*fakeredis.Network).DelayReply,
	} {
		onEachBackend(t, name, func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
			err := newLocker().WithLock(t.Context(), "a", time.Minute, func(context.Context, *redislock.Lock) error {
				synctest.Wait()
				for _, r := range nodes {
					time.AfterFunc(time.Second, delay(r.Net, opRelease))
				}
				return nil
			})
			time.Sleep(time.Minute)
			require.NoError(t, err)
		})
	}
}

func TestErrReportsLossFoundByRelease(t *testing.T) {
	// Each of these runs while the release is in flight.
	for name, use := range map[string]func(t *testing.T, l *redislock.Lock){
		"Done":   func(_ *testing.T, l *redislock.Lock) { <-l.Done() },
		"Detach": func(t *testing.T, l *redislock.Lock) { require.Empty(t, l.Detach()) },
		"Context": func(t *testing.T, l *redislock.Lock) {
			ctx, cancel := l.Context(t.Context())
			defer cancel()
			<-ctx.Done()
		},
		"TTL": func(t *testing.T, l *redislock.Lock) {
			_, err := l.TTL(t.Context())
			require.ErrorIs(t, err, redislock.ErrReleased)
		},
		"canceled Release": func(t *testing.T, l *redislock.Lock) {
			ctx, cancel := sibling.WithCancel(t.Context())
			cancel()
			require.ErrorIs(t, l.Release(ctx), context.Canceled)
		},
	} {
		for op, remove := range removals {
			for _, watched := range []bool{false, true} {
				t.Run(fmt.Sprintf("%s/%s/watched=%t", name, op, watched), func(t *testing.T) {
					inBubble(t, func(t *testing.T, r *fakeRedis) {
						lock := r.acquire("a", time.Minute)
						if watched {
							_, cancel := lock.Context(t.Context())
							defer cancel()
						}
						_, err := remove(r.operator(), t.Context(), "a")
						require.NoError(t, err)
						arrive := r.Net.DelayReply(opRelease)
						released := make(chan error, 1)
						go func() { released <- lock.Release(t.Context()) }()
						synctest.Wait()
						use(t, lock)
						arrive()
						require.ErrorIs(t, <-released, redislock.ErrNotHeld)
						first := lock.Err()
						requireFailure(t, first, opHold, "lock:a", redislock.ErrLost)
						require.Same(t, first, lock.Err())
					})
				})
			}
		}
	}
}

// The last renewal has only the rest of the lease, so its timeout says little.
func TestLossNamesTheFailureBeforeTheLastTimeout(t *testing.T) {
	onEachBackend(t, "LOADING", func(t *testing.T, nodes []*fakeRedis, newLocker lockerFunc) {
		const ttl = 3 * time.Second
		for range 20 { // the timeout races with the end of the lease
			lock, err := newLocker().Acquire(t.Context(), "a", ttl, redislock.WithWatchdog())
			require.NoError(t, err)
			for _, r := range nodes {
				r.FailWith(func(string) string { return "LOADING Redis is loading the dataset in memory" })
			}
			time.Sleep(ttl * 9 / 10)
			for _, r := range nodes {
				r.SetRTT(ttl)
			}
			<-lock.Done()
			require.ErrorContains(t, lock.Err(), "LOADING")
			// A quorum's timeout would mention LOADING too, as each node's last error.
			require.NotContains(t, lock.Err().Error(), "Redis within")
			for _, r := range nodes {
				r.SetRTT(0)
				r.FailWith(nil)
			}
			time.Sleep(time.Minute)
		}
	})
}

// A copy of the acquisition's request puts the token back after another holder, so
// the release finds it.
func TestWithLockReportsLossThatLateAcquisitionHides(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		arrive := orphanNext([]*fakeRedis{r}, opAcquire)
		err := r.locker().WithLock(t.Context(), "a", time.Second, func(_ context.Context, lock *redislock.Lock) error {
			time.Sleep(2 * time.Second)
			require.NoError(t, r.acquire("a", time.Second).Release(t.Context()))
			arrive()
			require.Equal(t, lock.Token(), r.Value("lock:a"))
			return nil
		}, redislock.WithoutWatchdog())
		require.ErrorIs(t, err, redislock.ErrLost)
	})
}
