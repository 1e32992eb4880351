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
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/sibling"
	"github.com/redislock/redislock/internal/transport"
)

var holderModes = map[string][]redislock.AcquireOption{
	"exclusive": nil,
	"shared":    {redislock.WithShared()},
	"permit":    {redislock.WithLimit(1)},
}

func TestSlowReplyDoesNotHideLoss(t *testing.T) {
	for _, delay := range []time.Duration{20 * time.Millisecond, 120 * time.Millisecond, 2 * time.Second} {
		onEachBackend(t, delay.String(), func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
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
		onEachBackendFor(t, c.first, name, func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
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

// Two of three addresses move, and one of them has more stale connections. The
// first retry hears only from the other, and from the server that was released.
func TestSilentServerDoesNotHideSecondHolder(t *testing.T) {
	for name, c := range map[string]struct {
		silent time.Duration
		want   error // nil for the outage
	}{
		"answers the last attempt": {transport.MinBackoff + time.Millisecond, redislock.ErrNotHeld},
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
			onEachBackendFor(t, name, name+"/"+next, func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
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
		onEachBackend(t, name, func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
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

func TestWatchdogSurvivesOutageUntilLateInLease(t *testing.T) {
	outages := map[string]func(r *fakeRedis) (end func()){
		"BUSY": func(r *fakeRedis) func() {
			r.FailWith(func(string) string { return "BUSY Redis is busy running a script" })
			return func() { r.FailWith(nil) }
		},
		"cut connections": func(r *fakeRedis) func() {
			r.Net.Fail(opExtend, memnet.CutRequest, 1000)
			return r.Net.ClearFaults
		},
		"lost replies": func(r *fakeRedis) func() {
			r.Net.Fail(opExtend, memnet.LoseReply, 1000)
			return r.Net.ClearFaults
		},
		"stall":   func(r *fakeRedis) func() { r.Net.Stall(); return r.Net.Unstall },
		"refused": func(r *fakeRedis) func() { r.Net.Down(); return r.Net.Up },
	}
	for name, begin := range outages {
		for _, ttl := range []time.Duration{time.Second, 3 * time.Second, 30 * time.Second} {
			for _, percent := range []time.Duration{80, 90, 95} {
				outage := ttl * percent / 100
				onEachBackend(t, fmt.Sprintf("%s/%s of %s", name, outage, ttl), func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
					lock, err := newLocker().TryAcquire(t.Context(), "a", ttl, redislock.WithWatchdog())
					require.NoError(t, err)
					synctest.Wait()
					for _, r := range nodes {
						r.SetRTT(time.Millisecond)
						time.AfterFunc(outage, begin(r))
					}
					time.Sleep(2 * ttl)
					require.NoError(t, lock.Err())
					require.Less(t, nodes[0].Requests(opExtend), 100, "retries must back off")
					require.NoError(t, lock.Release(t.Context()))
					fakeredis.RequireNoGoroutines(t)
				})
			}
		}
	}
}

// The extra attempts at the end of a lease must not displace a slow reply.
func TestWatchdogAcceptsSlowReplyLateInLease(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lock := r.acquire("a", 3*time.Second, redislock.WithWatchdog())
		r.Net.Fail(opExtend, memnet.LoseReply, 1)
		arrive := r.Net.DelayReply(opExtend)
		r.Net.Fail(opExtend, memnet.LoseReply, 100)
		time.Sleep(2900 * time.Millisecond)
		arrive()
		time.Sleep(200 * time.Millisecond)
		require.NoError(t, lock.Err())
		require.NoError(t, lock.Release(t.Context()))
		fakeredis.RequireNoGoroutines(t)
	})
}

// scopedCalls run a function under the lock "a", with a TTL of 30 seconds.
var scopedCalls = map[string]func(context.Context, *redislock.Locker, lockFunc) error{
	"WithLock": func(ctx context.Context, lk *redislock.Locker, fn lockFunc) error {
		return lk.WithLock(ctx, "a", 30*time.Second, fn)
	},
	"shared": func(ctx context.Context, lk *redislock.Locker, fn lockFunc) error {
		return lk.WithLock(ctx, "a", 30*time.Second, fn, redislock.WithShared())
	},
	"WithLocks": func(ctx context.Context, lk *redislock.Locker, fn lockFunc) error {
		return lk.WithLocks(ctx, []string{"a", "b"}, 30*time.Second, func(ctx context.Context, locks *redislock.Locks) error {
			return fn(ctx, locks.Lock("a"))
		})
	},
}

func TestRevokedNameStaysTakenUntilFunctionReturns(t *testing.T) {
	t.Parallel()
	const ttl = 30 * time.Second
	for call, run := range scopedCalls {
		for _, foundBy := range []string{"renewal", "Extend", "other handle", "Resume"} {
			onEachBackend(t, call+"/"+foundBy, func(t *testing.T, _ []*fakeRedis, newLocker func() *redislock.Locker) {
				lk, other := newLocker(), newLocker()
				var next func() time.Time
				err := run(t.Context(), lk, func(ctx context.Context, lock *redislock.Lock) error {
					synctest.Wait()
					resume := func() (*redislock.Lock, error) { return lk.Resume(t.Context(), "a", lock.Token(), ttl) }
					handle, err := lock, error(nil)
					if foundBy == "other handle" {
						handle, err = resume()
						require.NoError(t, err)
					}
					_, err = other.Revoke(t.Context(), "a")
					require.NoError(t, err)
					waiter := waitFor(t.Context(), other, "a", ttl)
					next = func() time.Time {
						got := <-waiter
						require.NoError(t, got.err)
						return got.at
					}
					switch foundBy {
					case "Extend", "other handle":
						require.ErrorContains(t, handle.Extend(t.Context(), ttl), "revoked")
					case "Resume":
						for range 2 { // the second finds no live handle
							_, err = resume()
							require.ErrorContains(t, err, "revoked")
						}
					}
					<-ctx.Done()
					require.ErrorContains(t, context.Cause(ctx), "revoked")
					time.Sleep(10 * time.Second) // roll back
					return nil
				})
				returned := time.Now()
				require.ErrorIs(t, err, redislock.ErrLost)
				require.WithinRange(t, next(), returned, returned.Add(time.Second))
			})
		}
	}
}

func TestRevokedNameIsFreeAtLeaseEndIfFunctionHangs(t *testing.T) {
	for call, run := range scopedCalls {
		t.Run(call, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk, leaseEnd := r.locker(), time.Now().Add(30*time.Second)
				var next *redislock.Lock
				err := run(t.Context(), lk, func(context.Context, *redislock.Lock) error {
					r.revoke("a")
					got := <-waitFor(t.Context(), lk, "a", time.Hour)
					require.NoError(t, got.err)
					require.WithinRange(t, got.at, leaseEnd, leaseEnd.Add(time.Second))
					next = got.lock
					return nil
				})
				require.ErrorIs(t, err, redislock.ErrLost)
				require.NoError(t, next.Release(t.Context()))
			})
		})
	}
}

// WithLock does not release a detached lock, so its new holder has to.
func TestRevokedLockDetachedByFunctionIsFreed(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		require.NoError(t, lk.WithLock(t.Context(), "a", time.Hour, func(_ context.Context, lock *redislock.Lock) error {
			resumed, err := lk.Resume(t.Context(), "a", lock.Detach(), time.Hour)
			require.NoError(t, err)
			r.revoke("a")
			require.ErrorIs(t, resumed.Extend(t.Context(), time.Hour), redislock.ErrNotHeld)
			return nil
		}))
		require.False(t, r.Exists("lock:a"))
	})
}

func TestRemovalPromptsLocalSharedHolders(t *testing.T) {
	for op, remove := range removals {
		t.Run(op, func(t *testing.T) {
			inBubble(t, func(t *testing.T, r *fakeRedis) {
				lk := r.locker()
				share := func(name string) *redislock.Lock {
					return r.acquireWith(lk, name, time.Hour, redislock.WithShared(), redislock.WithWatchdog())
				}
				first, second, unrelated := share("a"), share("a"), share("b")
				_, err := remove(lk, t.Context(), "a")
				require.NoError(t, err)
				requireLost(t, first, time.Millisecond)
				requireLost(t, second, time.Millisecond)
				require.NoError(t, lk.Drain(t.Context()))
				require.False(t, r.Exists("lock:a"))
				require.Equal(t, 2, r.Requests(opExtend))
				require.NoError(t, unrelated.Release(t.Context()))
			})
		})
	}
}

// The reply in flight predates the revocation, so it cannot report it.
func TestRevokeDuringRenewalPromptsAnother(t *testing.T) {
	inBubble(t, func(t *testing.T, r *fakeRedis) {
		lk := r.locker()
		lock := r.acquireWith(lk, "a", 30*time.Second, redislock.WithWatchdog())
		arrive := r.Net.DelayReply(opExtend)
		time.Sleep(11 * time.Second)
		_, err := lk.Revoke(t.Context(), "a")
		require.NoError(t, err)
		arrive()
		requireLost(t, lock, time.Millisecond)
		require.NoError(t, lk.Drain(t.Context()))
	})
}

// The last renewal has only the rest of the lease, so its timeout says little.
func TestLossNamesTheFailureBeforeTheLastTimeout(t *testing.T) {
	onEachBackend(t, "LOADING", func(t *testing.T, nodes []*fakeRedis, newLocker func() *redislock.Locker) {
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
			for _, r := range nodes {
				r.SetRTT(0)
				r.FailWith(nil)
			}
			time.Sleep(time.Minute)
		}
	})
}
