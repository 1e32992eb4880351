package api

// The rules of ownership. The scripts state most of them several times: on a fast
// path, for shared holders, and for a quorum. So each rule here runs in every mode,
// with and without metadata, on one server and on a quorum.

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

func TestOwnerExcludesOthersForItsWholeLease(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		s.acquire(time.Minute)
		s.companion(time.Minute)
		time.Sleep(time.Minute - time.Millisecond)
		s.requireRefused()
		s.requireRefused(redislock.WithMetadata(s.metadata))
		switch s.mode {
		case "exclusive":
			s.requireRefused(asReader)
		case "permit":
			s.requireRefused(s.opts...)
		}
		time.Sleep(time.Millisecond)
		s.requireLease(s.acquireAs(time.Hour), time.Hour)
	})
}

func TestOwnerExcludesWaiterUntilLastRelease(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		holders := []*redislock.Lock{s.acquire(time.Hour)}
		if other := s.companion(time.Minute); other != nil {
			holders = append(holders, other)
		}
		waiter := s.wait()
		for _, lock := range holders {
			require.Empty(t, waiter)
			s.release(lock)
		}
		s.served(waiter)
		s.requireRefused(s.opts...)
	})
}

func TestOwnerPassesLockOnlyToWaitersThatFit(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		lock := s.acquireAs(time.Hour)
		waiters := []<-chan acquired{s.wait(s.opts...), s.wait(s.opts...), s.wait(s.opts...), s.wait()}
		s.release(lock)
		fit := map[string]int{"exclusive": 1, "permit": 2, "shared": 3}[s.mode]
		for _, waiter := range waiters[:fit] {
			s.served(waiter)
		}
		for _, waiter := range waiters[fit:] {
			require.Empty(t, waiter)
		}
	})
}

func TestOwnerChangesOnlyItsOwnLease(t *testing.T) {
	for _, last := range []time.Duration{time.Second, time.Hour} {
		inEachSetup(t, last.String(), func(t *testing.T, s *lockSetup) {
			lock, other := s.acquire(time.Second), s.companion(time.Minute)
			for _, ttl := range []time.Duration{2 * time.Hour, last} {
				require.NoError(t, lock.Extend(t.Context(), ttl))
				s.requireLease(lock, ttl)
				s.requireLease(other, time.Minute)
			}
			s.release(lock)
			s.requireLease(lock, 0)
			s.requireLease(other, time.Minute)
			if other != nil {
				time.Sleep(time.Minute)
			}
			s.acquireAs(time.Minute)
		})
	}
}

func TestOwnerRenewsItsLeaseAndFenceRecord(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		lock := s.acquire(time.Minute, redislock.WithWatchdog())
		time.Sleep(2 * time.Minute)
		require.NoError(t, lock.Err())
		s.requireRefused()
		s.requireFenceOutlivesLease()
		s.release(lock)
	})
}

// A request that was given up may still arrive, after the holder has come to rely
// on a longer lease.
func TestOwnerKeepsLongerLeaseAfterLateRequests(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		var lock *redislock.Lock
		repeat := s.record(func() {
			lock = s.acquire(time.Minute, redislock.WithWatchdog())
			if len(s.nodes) > 1 {
				s.nodes[0].FlushAll() // the renewal takes this node again
			}
			time.Sleep(30 * time.Second)
		})
		require.Positive(t, s.nodes[0].Requests(opExtend))
		require.NoError(t, lock.Extend(t.Context(), time.Hour))
		repeat()
		s.requireLease(lock, time.Hour)
		s.release(lock)
	})
}

// The holder counts its lease from the attempt that was answered.
func TestOwnerGetsFullLeaseFromRepeatedAcquire(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		var lock *redislock.Lock
		repeat := s.record(func() { lock = s.acquire(time.Minute) })
		other := s.companion(time.Minute)
		time.Sleep(20 * time.Second)
		repeat()
		s.requireLease(lock, time.Minute)
		s.requireLease(other, 40*time.Second)
	})
}

// holderCalls are the calls that need the lock.
var holderCalls = map[string]func(*lockSetup, *redislock.Lock) error{
	"Release": func(s *lockSetup, lock *redislock.Lock) error { return lock.Release(s.t.Context()) },
	"Extend":  func(s *lockSetup, lock *redislock.Lock) error { return lock.Extend(s.t.Context(), time.Minute) },
	"TTL": func(s *lockSetup, lock *redislock.Lock) error {
		_, err := lock.TTL(s.t.Context())
		return err
	},
	"Resume": func(s *lockSetup, lock *redislock.Lock) error {
		_, err := s.resume(lock, time.Minute)
		return err
	},
	"WithNewToken": func(s *lockSetup, lock *redislock.Lock) error {
		_, err := s.resume(lock, time.Minute, redislock.WithNewToken())
		return err
	},
}

// The servers' clocks jump, so the holder does not know that its lease has ended,
// and only the scripts can stop it.
func TestOwnerHasNoPowerAfterItsLease(t *testing.T) {
	for name, replace := range map[string]func(s *lockSetup) *redislock.Lock{
		"free": func(s *lockSetup) *redislock.Lock {
			s.stopClocks(time.Minute)
			return nil
		},
		"same mode": func(s *lockSetup) *redislock.Lock {
			s.stopClocks(time.Minute)
			return s.acquire(time.Hour)
		},
		"other mode": func(s *lockSetup) *redislock.Lock {
			s.stopClocks(time.Minute)
			if s.mode == "exclusive" {
				return s.acquire(time.Hour, asReader)
			}
			return s.acquireAs(time.Hour, redislock.WithMetadata(s.metadata))
		},
		"with waiter": func(s *lockSetup) *redislock.Lock {
			next := s.companion(time.Hour + time.Minute)
			s.stopClocks(time.Minute)
			if next == nil {
				next = s.acquire(time.Hour)
			}
			s.wait()
			return next
		},
	} {
		check := func(name string, call func(*lockSetup, *redislock.Lock), opts ...redislock.AcquireOption) {
			inEachSetup(t, name, func(t *testing.T, s *lockSetup) {
				lock := s.acquire(time.Minute, opts...)
				next := replace(s)
				call(s, lock)
				s.requireLease(lock, 0)
				if next == nil {
					next = s.acquireAs(time.Hour)
				}
				s.requireLease(next, time.Hour)
			})
		}
		for method, call := range holderCalls {
			check(name+"/"+method, func(s *lockSetup, lock *redislock.Lock) {
				require.ErrorIs(s.t, call(s, lock), redislock.ErrNotHeld)
			})
		}
		check(name+"/renewal", func(s *lockSetup, lock *redislock.Lock) {
			requireLost(s.t, lock, 30*time.Second)
		}, redislock.WithWatchdog())
	}
}

func TestOwnerIsSparedByLateRequestsOfThePreviousOne(t *testing.T) {
	for name, end := range map[string]func(*redislock.Locker, context.Context, string) (redislock.Info, error){
		"released": nil, "revoked": (*redislock.Locker).Revoke, "broken": (*redislock.Locker).Break,
	} {
		inEachSetup(t, name, func(t *testing.T, s *lockSetup) {
			repeat := s.record(func() {
				var opts []redislock.AcquireOption
				if s.mode == "exclusive" {
					opts = append(opts, redislock.WithMinHold(time.Minute))
				}
				lock := s.acquire(time.Minute, opts...)
				require.NoError(t, lock.Extend(t.Context(), 2*time.Hour))
				if end == nil {
					s.release(lock)
					return
				}
				_, err := end(s.newLocker(), t.Context(), "a")
				require.NoError(t, err)
				require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
			})
			time.Sleep(time.Second)
			for _, r := range s.nodes {
				r.Del("lock:a") // ends the minimum hold early
			}
			next := s.acquire(time.Hour)
			repeat()
			s.requireLease(next, time.Hour)
		})
	}
}

func TestOwnerLosesLockToNewToken(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		old, other := s.acquire(time.Minute), s.companion(time.Minute)
		lock, err := s.resume(old, time.Hour, redislock.WithNewToken())
		require.NoError(t, err)
		require.Greater(t, lock.Fence(), old.Fence())
		require.Equal(t, s.metadata, lock.Metadata())
		s.requireLease(old, 0)
		require.ErrorIs(t, old.Release(t.Context()), redislock.ErrNotHeld)
		s.requireLease(lock, time.Hour)
		s.requireLease(other, time.Minute)
	})
}

func TestOwnerHasNoPowerAfterRevoke(t *testing.T) {
	for method, call := range holderCalls {
		inEachSetup(t, method, func(t *testing.T, s *lockSetup) {
			lock := s.acquire(time.Minute)
			s.revoke()
			require.ErrorIs(t, call(s, lock), redislock.ErrNotHeld)
			if method != "TTL" { // the others end the lock, which frees the name
				s.served(s.wait())
			}
		})
	}
}

// A revoked holder may still be at work, and a newcomer would be revoked with it.
func TestOwnerKeepsRevokedNameUntilItsLeaseEnds(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		repeat := s.record(func() { s.acquire(time.Minute) })
		other, end := s.companion(time.Minute), time.Now().Add(time.Minute)
		s.revoke()
		s.requireRefused(s.opts...)
		waiter := s.wait(s.opts...)
		repeat()
		if other != nil {
			require.ErrorIs(t, other.Release(t.Context()), redislock.ErrNotHeld)
		}
		time.Sleep(time.Until(end) - time.Millisecond)
		require.Empty(t, waiter)
		s.served(waiter)
	})
}

// A reader whose lease was evicted is still at work. A newcomer that joined and
// left would look like the last holder, and free the name.
func TestOwnerKeepsNameWhenOtherKeysAreEvicted(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		s.acquire(time.Minute)
		other := s.companion(time.Minute)
		s.evictAllButLock()
		s.requireRefused(s.opts...)
		waiter := s.wait(s.opts...)
		if other != nil {
			require.ErrorIs(t, other.Release(t.Context()), redislock.ErrNotHeld)
		}
		time.Sleep(10 * time.Second)
		require.Empty(t, waiter)
	})
}

// The leases of shared holders count only while the lock key says so.
func TestOwnerHasNoPowerAfterLockKeyIsEvicted(t *testing.T) {
	for _, method := range []string{"Release", "Extend"} {
		for _, next := range []string{"exclusive", "shared"} {
			inEachSetup(t, method+"/then "+next, func(t *testing.T, s *lockSetup) {
				lock := s.acquire(time.Minute)
				for _, r := range s.nodes {
					r.Del("lock:a")
				}
				next := s.acquireAs(time.Hour, holderModes[next]...)
				require.ErrorIs(t, holderCalls[method](s, lock), redislock.ErrNotHeld)
				s.requireLease(next, time.Hour)
			})
		}
	}
}

func TestOwnerHasGreaterFenceThanAllBefore(t *testing.T) {
	for name, disturb := range map[string]func(s *lockSetup){
		"clock stands":     func(*lockSetup) {},
		"clock steps back": func(s *lockSetup) { s.stopClocks(-time.Minute) },
		"data is lost": func(s *lockSetup) {
			s.stopClocks(time.Second)
			s.evictAllButLock()
		},
	} {
		inEachSetup(t, name, func(t *testing.T, s *lockSetup) {
			var last int64
			grown := func(lock *redislock.Lock) *redislock.Lock {
				t.Helper()
				require.Greater(t, lock.Fence(), last)
				last = lock.Fence()
				return lock
			}
			s.stopClocks(0)
			s.release(grown(s.acquire(time.Hour)))
			disturb(s)
			s.release(grown(s.acquire(time.Hour)))

			writer := grown(s.acquireAs(time.Hour))
			waiter := s.wait(s.opts...)
			s.release(writer)
			grown(s.served(waiter))
			if other := s.companion(time.Hour); other != nil {
				grown(other)
			}
		})
	}
}

func TestOwnerKeepsFenceRetentionAfterHandoff(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		s.retention = 24 * time.Hour
		lock, waiter := s.acquireAs(time.Minute), s.wait(s.opts...)
		s.release(lock)
		s.served(waiter)
		require.InDelta(t, s.retention, s.nodes[0].TTL("{lock:a}:fence"), float64(time.Minute))
	})
}

func TestOwnerSparesValuesThatResembleItsOwn(t *testing.T) {
	for _, format := range []string{"%sx", "x:%s", "x %s"} {
		for _, method := range []string{"Release", "Extend"} {
			inEachSetup(t, format+"/"+method, func(t *testing.T, s *lockSetup) {
				lock := s.acquire(time.Hour)
				own, _, _ := strings.Cut(s.nodes[0].Value("lock:a"), " ")
				for _, r := range s.nodes {
					require.NoError(t, r.Set("lock:a", fmt.Sprintf(format, own)))
					r.SetTTL("lock:a", time.Hour)
				}
				require.ErrorIs(t, holderCalls[method](s, lock), redislock.ErrNotHeld)
				time.Sleep(time.Second)
				for _, r := range s.nodes {
					require.Equal(t, time.Hour-time.Second, r.TTL("lock:a"))
				}
			})
		}
	}
}

func TestOwnerStaysGoneWhenClockStepsBack(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		lock := s.acquire(time.Minute)
		s.companion(time.Hour)
		s.stopClocks(time.Minute)
		require.ErrorIs(t, lock.Release(t.Context()), redislock.ErrNotHeld)
		s.requireLease(lock, 0)
		s.stopClocks(0)
		s.requireLease(lock, 0)
	})
}

// A free name with a queue takes another path through the scripts.
func TestOwnerKeepsItsModeBehindDeadWaiter(t *testing.T) {
	inEachSetup(t, "", func(t *testing.T, s *lockSetup) {
		s.queueDeadWaiter()
		s.requireLease(s.acquire(time.Minute), time.Minute)
		s.requireLease(s.companion(time.Hour), time.Hour)
		s.requireRefused()
	})
}

// Redis does not roll back a script. If it refuses one write, as an ACL can, the
// caller must get a whole lock or an error, and other holders must keep theirs.
func TestOwnerGetsWholeLockOrNone(t *testing.T) {
	for name, write := range map[string]struct{ command, key string }{
		"lock":   {"SET", "lock:a"},
		"fence":  {"SET", "{lock:a}:fence"},
		"leases": {"ZADD", "{lock:a}:leases:fence:queue"},
	} {
		const denied = "NOPERM this write is denied"
		deny := func(s *lockSetup) {
			for _, r := range s.nodes {
				r.OnCommand(func(cmd string, args ...string) string {
					if cmd == write.command && args[0] == write.key {
						return denied
					}
					return ""
				})
			}
		}
		check := func(s *lockSetup, lock *redislock.Lock, err error) {
			if err != nil {
				require.ErrorContains(s.t, err, denied)
				return
			}
			require.NotEqual(s.t, "fence", name, "the fence was not recorded")
			s.requireHeld(lock)
		}
		for _, queue := range []bool{false, true} {
			inEachSetup(t, fmt.Sprint(name, "/try, queue ", queue), func(t *testing.T, s *lockSetup) {
				other := s.companion(time.Minute)
				if queue {
					s.queueDeadWaiter()
				}
				deny(s)
				lock, err := s.newLocker().TryAcquire(t.Context(), "a", time.Hour, s.opts...)
				check(s, lock, err)
				s.requireLease(other, time.Minute)
			})
		}
		inEachSetup(t, name+"/first holder", func(t *testing.T, s *lockSetup) {
			s.queueDeadWaiter()
			deny(s)
			failFor(s.nodes, opRelease, loadingReply, time.Second) // cleanup would hide what is left
			lock, err := s.newLocker().TryAcquire(t.Context(), "a", time.Hour, s.opts...)
			check(s, lock, err)
			synctest.Wait()
			require.Equal(t, err == nil, s.nodes[0].Exists("lock:a"))
		})
		inEachSetup(t, name+"/handoff", func(t *testing.T, s *lockSetup) {
			lock, waiter := s.acquireAs(time.Minute), s.wait(s.opts...)
			deny(s)
			s.release(lock)
			s.requireLease(lock, 0)
			time.Sleep(2 * defaultPollInterval)
			if len(waiter) > 0 { // it may also wait for the error to pass
				got := <-waiter
				check(s, got.lock, got.err)
			}
		})
		inEachSetup(t, name+"/new token", func(t *testing.T, s *lockSetup) {
			old := s.acquire(time.Minute)
			deny(s)
			lock, err := s.resume(old, time.Hour, redislock.WithNewToken())
			check(s, lock, err)
		})
	}
}
