package integration_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A stress runs random operations on a few names from many goroutines while
// faults are injected. After each grant, it checks that no other handle is
// valid and that the fencing token increased. No lock or ticket may remain at
// the end.
type stress struct {
	t       *testing.T
	lockers []*redislock.Locker
	names   []string

	mu    sync.Mutex
	alive map[string][]*redislock.Lock // possibly valid handles, by name
	fence map[string]int64
	held  int // critical sections entered
}

const (
	stressTTL  = time.Second // maximum TTL
	stressTime = 3 * time.Second
)

func newStress(t *testing.T, lockers []*redislock.Locker, names ...string) *stress {
	return &stress{t: t, lockers: lockers, names: names, alive: make(map[string][]*redislock.Lock), fence: make(map[string]int64)}
}

// run runs the workload for d. A busy machine may complete too few critical
// sections, because the calls use up each other's short deadlines. The workload
// then goes on with ever fewer goroutines.
func (s *stress) run(d time.Duration, goroutines int, disturb func(ctx context.Context)) {
	const enough = 50
	ctx, cancel := context.WithCancel(s.t.Context())
	defer cancel()
	began := time.Now()
	active := func() int { return max(goroutines>>(time.Since(began)/d), 2) }
	time.AfterFunc(d, func() {
		defer cancel()
		assert.Eventually(s.t, func() bool { return s.sections() > enough }, 4*soon, tick, "there are too few sections")
	})
	seed := rand.Uint64()
	s.t.Logf("seed %d", seed)
	var wg sync.WaitGroup
	for i := range goroutines {
		r := rand.New(rand.NewPCG(seed, uint64(i)))
		lk := s.lockers[i%len(s.lockers)]
		wg.Go(func() {
			for ctx.Err() == nil && i < active() {
				s.once(ctx, r, lk)
			}
		})
	}
	wg.Go(func() { disturb(ctx) })
	wg.Wait()
	s.t.Logf("%d sections", s.held)
	s.checkContention(goroutines)
}

// checkContention checks that the Lockers, after all their faults, still pass a
// name among many goroutines. One goroutine doing the same work is the yardstick,
// so a slow machine does not matter, and a brief stall gets another try.
func (s *stress) checkContention(goroutines int) {
	const sections, collapse = 96, 10
	work := func(goroutines int) time.Duration {
		ctx, cancel := context.WithTimeout(s.t.Context(), soon)
		defer cancel()
		began := time.Now()
		fakeredis.Concurrently(goroutines, func(i int) {
			for done := 0; done < sections/goroutines && ctx.Err() == nil; {
				_ = s.lockers[i%len(s.lockers)].WithLock(ctx, "crowd", renewedTTL, func(context.Context, *redislock.Lock) error {
					done++
					time.Sleep(time.Millisecond) // so that the others queue
					return nil
				})
			}
		})
		assert.NoError(s.t, ctx.Err(), "%d goroutines did not finish", goroutines)
		return time.Since(began)
	}
	for range 3 {
		alone, crowded := work(1), work(goroutines)
		s.t.Logf("%d sections took %v alone, and %v under contention", sections, alone, crowded)
		if crowded < collapse*alone {
			return
		}
	}
	s.t.Error("throughput collapses under contention")
}

// sections returns the number of critical sections so far.
func (s *stress) sections() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.held
}

func upTo(r *rand.Rand, d time.Duration) time.Duration { return time.Duration(r.Int64N(int64(d))) }

// once acquires, uses and gives up a lock, choosing each step at random.
func (s *stress) once(ctx context.Context, r *rand.Rand, lk *redislock.Locker) {
	name := s.names[r.IntN(len(s.names))]
	ttl := stressTTL/4 + upTo(r, stressTTL*3/4)
	var opts []redislock.AcquireOption
	if r.IntN(3) == 0 {
		opts = append(opts, redislock.WithWatchdog())
	}
	if r.IntN(4) == 0 {
		opts = append(opts, redislock.WithMinHold(upTo(r, 30*time.Millisecond)))
	}
	if r.IntN(4) == 0 {
		opts = append(opts, redislock.WithMetadata(strings.Repeat("m", r.IntN(100))))
	}
	bounded, cancel := context.WithTimeout(ctx, upTo(r, 300*time.Millisecond))
	defer cancel()
	switch r.IntN(5) {
	case 0:
		err := lk.WithLock(bounded, name, ttl, func(ctx context.Context, lock *redislock.Lock) error {
			s.enter(lock)
			s.work(ctx, r, lk, lock)
			s.exit(lock)
			return nil
		}, opts...)
		s.checkError(err)
	case 1:
		lock, err := lk.TryAcquire(bounded, name, ttl, opts...)
		s.checkError(err)
		s.hold(ctx, r, lk, lock)
	default:
		lock, err := lk.Acquire(bounded, name, ttl, opts...)
		s.checkError(err)
		s.hold(ctx, r, lk, lock)
	}
}

func (s *stress) hold(ctx context.Context, r *rand.Rand, lk *redislock.Locker, lock *redislock.Lock) {
	if lock == nil {
		return
	}
	s.enter(lock)
	s.work(ctx, r, lk, lock)
	s.exit(lock)
	bounded, cancel := context.WithTimeout(context.Background(), upTo(r, 50*time.Millisecond))
	defer cancel()
	switch n := r.IntN(60); {
	case n == 0:
		lock.Detach() // let it expire
	case n < 6:
		s.checkError(lock.Release(bounded))
	case n < 9: // detach and resume
		token := lock.Detach()
		if token == "" {
			return
		}
		next, err := s.lockers[r.IntN(len(s.lockers))].Resume(bounded, lock.Name(), token, stressTTL/2)
		s.checkError(err)
		if err == nil {
			s.enterResumed(next)
			s.exit(next)
			s.checkError(next.Release(context.Background()))
		}
	case n < 12: // two handles at a time
		twin, err := lk.Resume(bounded, lock.Name(), lock.Token(), stressTTL/2)
		s.checkError(err)
		if err == nil && r.IntN(2) == 0 {
			// A release that was never sent leaves both handles valid.
			err := twin.Release(context.Background())
			s.checkError(err)
			if err == nil && lock.Err() == nil {
				s.t.Errorf("the original handle is valid after the resumed one was released")
			}
			return
		}
		released := lock.Release(context.Background())
		s.checkError(released)
		if err == nil && released == nil && twin.Err() == nil {
			s.t.Errorf("the resumed handle is valid after the original was released")
		}
	default:
		s.checkError(lock.Release(context.Background()))
	}
}

func (s *stress) work(ctx context.Context, r *rand.Rand, lk *redislock.Locker, lock *redislock.Lock) {
	bounded, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
	defer cancel()
	switch r.IntN(6) {
	case 0:
		s.checkError(lock.Extend(bounded, stressTTL/4+upTo(r, stressTTL/2)))
	case 1:
		_, err := lk.Inspect(bounded, lock.Name())
		s.checkError(err)
	case 2:
		_, err := lock.TTL(bounded)
		s.checkError(err)
	case 3:
		time.Sleep(upTo(r, 5*time.Millisecond))
	}
}

// enter records a new holder and checks that no other holder is valid at the
// same time.
func (s *stress) enter(lock *redislock.Lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.held++
	name := lock.Name()
	for _, other := range s.alive[name] {
		if other.Token() != lock.Token() && other.Err() == nil && lock.Err() == nil {
			s.t.Errorf("%q: %.8s (fence %d) and %.8s (fence %d) are both held", name, other.Token(), other.Fence(), lock.Token(), lock.Fence())
		}
	}
	if lock.Err() == nil && lock.Fence() <= s.fence[name] {
		s.t.Errorf("%q: fence %d after %d", name, lock.Fence(), s.fence[name])
	}
	s.fence[name] = max(s.fence[name], lock.Fence())
	s.alive[name] = append(s.alive[name], lock)
}

// enterResumed is like enter for a resumed lock. Its fencing token equals the
// original or, since a quorum cannot recover the exact value, exceeds it.
func (s *stress) enterResumed(lock *redislock.Lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if lock.Err() == nil && lock.Fence() < s.fence[lock.Name()] {
		s.t.Errorf("%q: resumed with fence %d, the last is %d", lock.Name(), lock.Fence(), s.fence[lock.Name()])
	}
	s.fence[lock.Name()] = max(s.fence[lock.Name()], lock.Fence())
	s.alive[lock.Name()] = append(s.alive[lock.Name()], lock)
}

// exit removes a holder. Call it before giving up the lock.
func (s *stress) exit(lock *redislock.Lock) {
	s.mu.Lock()
	defer s.mu.Unlock()
	left := s.alive[lock.Name()][:0]
	for _, other := range s.alive[lock.Name()] {
		if other != lock && other.Err() == nil {
			left = append(left, other)
		}
	}
	s.alive[lock.Name()] = left
}

// checkError fails the test if Redis rejected a request for an unexpected
// reason.
func (s *stress) checkError(err error) {
	for _, known := range []error{
		redislock.ErrNotAcquired, redislock.ErrNotHeld, redislock.ErrLost, redislock.ErrReleased, redislock.ErrDetached,
		context.Canceled, context.DeadlineExceeded,
	} {
		if errors.Is(err, known) {
			return
		}
	}
	var reply redis.Error
	if errors.As(err, &reply) && !strings.Contains(err.Error(), "TRYAGAIN") && !strings.Contains(err.Error(), "no quorum") {
		s.t.Errorf("refused: %v", err)
	}
}

// awaitClean waits until no lock or ticket remains, using value and tickets to
// read the state of each name.
func (s *stress) awaitClean(value func(name string) string, tickets func(name string) int64) {
	s.t.Helper()
	for _, name := range s.names {
		assert.Eventually(s.t, func() bool { return value(name) == "" }, soon, 10*tick, "%q is held by %q", name, value(name))
		assert.Eventually(s.t, func() bool { return tickets(name) == 0 }, soon, 10*tick, "%q has tickets", name)
		// Acquire once more to check that no late request restored the lock.
		holdEventually(s.t, s.lockers[0], name)
	}
}

var stressNames = []string{"wind", "{t}rain", "hail"}

// This test is not parallel because it saturates the CPU.
func TestServerStress(t *testing.T) {
	redisserver.Long(t)
	t.Run("single", func(t *testing.T) {
		r := newRig(t)
		var lockers []*redislock.Locker
		for i := range 4 {
			protocol := func(o *redis.Options) { o.Protocol, o.ContextTimeoutEnabled = 2+i%2, i >= 2 }
			lockers = append(lockers, r.lockerWith(r.relay.Client(t, protocol)))
		}
		s := newStress(t, lockers, stressNames...)
		s.run(stressTime, 24, func(ctx context.Context) {
			for n := 0; ctx.Err() == nil; n++ {
				r.killOne(t)
				if n%8 == 0 {
					assert.NoError(t, r.direct.ScriptFlush(context.Background()).Err())
				}
				if n%20 == 0 {
					r.relay.Delay(time.Duration(rand.N(20)) * time.Millisecond)
				}
				pause(ctx, 20*time.Millisecond)
			}
			r.relay.Delay(0)
		})
		s.awaitClean(func(name string) string { return r.direct.Get(context.Background(), keyOf(name)).Val() },
			func(name string) int64 { return r.direct.ZCard(context.Background(), keysOf(name)[2]).Val() })
	})
	t.Run("cluster", func(t *testing.T) {
		c := newClusterRig(t)
		var lockers []*redislock.Locker
		for range 4 {
			lockers = append(lockers, c.locker(t))
		}
		s := newStress(t, lockers, stressNames...)
		s.run(stressTime, 24, func(ctx context.Context) {
			for n := 0; ctx.Err() == nil; n++ {
				key := keyOf(stressNames[n%len(stressNames)])
				m := c.BeginMigration(t, key, c.otherPrimaries(t, key)[0])
				pause(ctx, 50*time.Millisecond)
				m.Finish(t)
				pause(ctx, 200*time.Millisecond)
			}
		})
		s.awaitClean(c.value, c.queued)
	})
	t.Run("replicas", func(t *testing.T) {
		r := newReplicaRig(t, 2)
		var lockers []*redislock.Locker
		for range 4 {
			lockers = append(lockers, r.replicatedLocker(t, 1, 100*time.Millisecond))
		}
		s := newStress(t, lockers, stressNames...)
		s.run(stressTime, 24, func(ctx context.Context) {
			for n := 0; ctx.Err() == nil; n++ {
				stopped := r.replicas[n%2]
				stopped.Pause()
				r.killOne(t)
				pause(ctx, 100*time.Millisecond)
				stopped.Resume()
			}
		})
		s.awaitClean(func(name string) string { return r.direct.Get(context.Background(), keyOf(name)).Val() },
			func(name string) int64 { return r.direct.ZCard(context.Background(), keysOf(name)[2]).Val() })
	})
	t.Run("quorum", func(t *testing.T) {
		const n = 3
		q := newQuorumRig(t, n)
		var lockers []*redislock.Locker
		for range 4 {
			lockers = append(lockers, q.locker(t, redislock.WithNodeTimeout(100*time.Millisecond)))
		}
		s := newStress(t, lockers, stressNames...)
		s.run(stressTime, 16, func(ctx context.Context) {
			for i := 0; ctx.Err() == nil; i++ {
				node := q.nodes[i%n]
				switch i % 3 {
				case 0:
					node.relay.BlackHole(true)
					pause(ctx, 300*time.Millisecond)
					node.relay.BlackHole(false)
				case 1:
					node.server.Pause()
					pause(ctx, 300*time.Millisecond)
					node.server.Resume()
				default:
					node.relay.Cut()
					pause(ctx, 50*time.Millisecond)
				}
			}
		})
		for _, r := range q.nodes {
			for _, name := range stressNames {
				assert.Eventually(t, func() bool { return r.value(t, name) == "" }, soon, 10*tick, "%s: %q", r.server.Addr(), r.value(t, name))
			}
		}
		s.awaitClean(func(string) string { return "" }, func(string) int64 { return 0 })
	})
}

// pause waits for d or until ctx is done.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// killOne kills a random connection and returns the number killed. It spares
// its own.
func (r *rig) killOne(t *testing.T) int {
	ctx := context.Background()
	var ids []string
	for line := range strings.Lines(r.direct.ClientList(ctx).Val()) {
		if id, _, ok := strings.Cut(strings.TrimPrefix(line, "id="), " "); ok && !strings.Contains(line, "cmd=client") {
			ids = append(ids, id)
		}
	}
	if len(ids) == 0 {
		return 0
	}
	return int(r.direct.ClientKillByFilter(ctx, "ID", ids[rand.N(len(ids))]).Val())
}
