package simulation

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/redislock/redislock"
)

// A scene is what Q does with a name that P holds at first; see stage.play. Any of
// its calls may fail, since only safety is checked.
type scene struct {
	name  string
	modes []mode
	play  func(*stage)
}

var (
	writerOnly     = []mode{{}}
	writerOrReader = []mode{{}, {Shared: true}}
)

const (
	sceneTTL = 5 * time.Second
	// cutTTL is what a scene shortens a lease of a minute to. It outlasts the timeout of
	// a request, so that the handle is still valid for the next Extend.
	cutTTL = 20 * time.Second
	// sceneWait limits each call. It outlasts a lease whose release has failed.
	sceneWait = sceneTTL + 2*time.Second
	// P releases once Q has queued. Its lease is short, because each poll of Q's would
	// multiply the schedules.
	releaseAfter = 60 * time.Millisecond
	rivalTTL     = 150 * time.Millisecond
)

var scenes = []scene{
	{"renewal", writerOrReader, func(s *stage) {
		if s.acquire(s.q, request{watchdog: true}) != nil {
			time.Sleep(sceneTTL / 2)
			s.did("Q's renewal")
		}
	}},
	{"longer", writerOrReader, func(s *stage) {
		s.extend(s.acquire(s.q, request{}), time.Minute)
	}},
	{"shorter", writerOrReader, func(s *stage) {
		h := s.acquire(s.q, request{})
		s.extend(h, time.Minute)
		s.extend(h, cutTTL)
		s.extend(h, time.Minute)
	}},
	{"resume", writerOrReader, func(s *stage) {
		h := s.detach(s.acquire(s.q, request{}))
		s.extend(s.resume(s.r, h, 2*sceneTTL), time.Minute)
	}},
	// Q's Extend has nothing to shorten.
	{"longer resume", writerOrReader, func(s *stage) {
		h := s.acquireCalmly(sceneTTL)
		s.extend(h, sceneTTL)
		s.resume(s.r, s.detach(h), time.Minute)
	}},
	{"shorter resume", writerOrReader, func(s *stage) {
		h := s.detach(s.acquireCalmly(time.Minute))
		s.extend(s.resume(s.r, h, cutTTL), time.Minute)
	}},
	{"shorter sender", writerOrReader, func(s *stage) {
		h := s.acquireCalmly(time.Minute)
		if endsInTime(func() { s.extend(h, cutTTL) }) {
			s.resume(s.r, s.detach(h), time.Minute)
		}
	}},
	// Each step of a pipeline resumes the lock and detaches it again.
	{"shorter relay", writerOrReader, func(s *stage) {
		h := s.detach(s.acquireCalmly(time.Minute))
		if endsInTime(func() { h = cmp.Or(s.detach(s.resume(s.r, h, cutTTL)), h) }) {
			s.resume(s.q, h, time.Minute)
		}
	}},
	{"new token", writerOrReader, func(s *stage) {
		h := s.acquire(s.q, request{})
		s.extend(h, sceneTTL/2) // a new token is safe even if this call ends early
		s.resume(s.r, s.detach(h), 2*sceneTTL, redislock.WithNewToken())
	}},
	{"shorter new token", writerOrReader, func(s *stage) {
		h := s.detach(s.acquireCalmly(time.Minute))
		s.extend(s.resume(s.r, h, cutTTL, redislock.WithNewToken()), time.Minute)
	}},
	// A late vote could bring the old token back for the second Resume, as WithNewToken
	// says.
	{"two new tokens", writerOrReader, func(s *stage) {
		h := s.detach(s.acquireCalmly(sceneTTL))
		var wg sync.WaitGroup
		for _, w := range []*worker{s.q, s.r} {
			wg.Go(func() { s.extend(s.resume(w, h, 2*sceneTTL, redislock.WithNewToken()), time.Minute) })
		}
		wg.Wait()
	}},
	{"minimum hold", writerOnly, func(s *stage) {
		if h := s.acquire(s.q, request{minHold: sceneTTL / 2}); h != nil {
			s.expectMinHold(h)
			_ = s.release(h)
		}
	}},
	{"revoke", writerOrReader, func(s *stage) {
		_ = s.q.withLock(s.ctx, s.complete(request{}), func(held context.Context) {
			s.did("Q's acquisition")
			_ = s.call(s.r, "Revoke", func(ctx context.Context) error {
				_, err := s.r.locker.Revoke(ctx, stageName)
				return err
			})
			sleep(held, sceneTTL/2)
			time.Sleep(100 * time.Millisecond) // roll back
			s.did("Q's function")
			s.setActive(false)
		})
	}},
	{"once", writerOnly, func(s *stage) {
		_, err := s.once(s.q)
		s.setActive(false)
		if ran, _ := s.once(s.p); ran && err == nil {
			s.checker.report(stageName, "P runs the tick that Q has completed")
		}
	}},
}

// endsInTime reports whether call returns before its context ends. Otherwise its cut
// may still hit a receiver, as Detach says.
func endsInTime(call func()) bool {
	began := time.Now()
	call()
	return time.Since(began) < sceneWait
}

// A variant is a scene in one mode, on one deployment.
type variant struct {
	scene
	mode    mode
	servers int
	slowest int // for P and Q
}

// variants returns those that have all the tags, which are the parts of their names.
// A tag may list alternatives, as in "longer|shorter".
func variants(tags []string) (all []variant) {
	for _, s := range scenes {
		for _, m := range s.modes {
			all = append(all, variant{s, m, 1, 0}, variant{s, m, 3, 0}, variant{s, m, 3, 1}, variant{s, m, 3, 2})
		}
	}
	for _, tag := range tags {
		matches := func(part string) bool { return slices.Contains(strings.Split(tag, "|"), part) }
		all = slices.DeleteFunc(all, func(v variant) bool { return !slices.ContainsFunc(strings.Split(v.String(), ","), matches) })
	}
	return all
}

func (v variant) String() string {
	if v.servers == 1 {
		return fmt.Sprintf("%s,%s,single", v.name, v.mode)
	}
	return fmt.Sprintf("%s,%s,quorum,slow %s", v.name, v.mode, serverName(v.slowest))
}

// play surrounds a scene with two other holders. On a quorum, P holds only B and C,
// so Q first wins A and hands it back. Then P releases. After the scene, P takes the
// name again, which shows whether the fence has grown.
func (s *stage) play(sc scene) {
	first := s.acquire(s.p, request{})
	s.setActive(true)
	var wg sync.WaitGroup
	wg.Go(func() {
		time.Sleep(releaseAfter)
		_ = s.release(first)
	})
	sc.play(s)
	wg.Wait()
	time.Sleep(2 * stageLatencies[0]) // for the slowest server
	s.setActive(false)
	s.checkLeases()

	for _, h := range s.working() {
		_ = s.release(h)
	}
	// A release may have missed a server, so let every lease expire. Otherwise P polls,
	// which is slow to simulate. It may also give up, and leave its fence unchecked.
	time.Sleep(s.longestLease())
	s.acquire(s.p, request{})
	time.Sleep(time.Millisecond) // for the held request
}

// working returns the handles that the scene has neither released nor detached.
func (s *stage) working() []*hold {
	s.checker.mu.Lock()
	defer s.checker.mu.Unlock()
	return slices.Clone(s.checker.record(stageName).working)
}

// The methods below make one call each, as a step. Those that take a handle do
// nothing if it is nil, since the call before them may have failed.

func (s *stage) call(w *worker, method string, f func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(s.ctx, sceneWait)
	defer cancel()
	err := f(ctx)
	s.checker.log(stageName, w.id, method+" returns", "", err)
	s.did(w.id + "'s call of " + method)
	return err
}

// complete fills in what all of Q's requests have in common.
func (s *stage) complete(r request) request {
	r.mode, r.names, r.ttl, r.wait = s.mode, []string{stageName}, cmp.Or(r.ttl, sceneTTL), sceneWait
	return r
}

func (s *stage) acquire(w *worker, r request) *hold {
	if r = s.complete(r); w == s.p {
		r.mode, r.ttl = mode{}, rivalTTL
	}
	defer s.did(w.id + "'s call of Acquire")
	return w.acquire(s.ctx, r)
}

// acquireCalmly acquires the lock for Q, and lets the faults start only after that.
// Most schedules of the other scenes have a fault in the acquisition.
func (s *stage) acquireCalmly(ttl time.Duration) *hold {
	s.setActive(false)
	defer s.setActive(true)
	h := s.acquire(s.q, request{ttl: ttl})
	time.Sleep(100 * time.Millisecond) // until all of its requests have run
	return h
}

func (s *stage) extend(h *hold, ttl time.Duration) {
	if h != nil {
		_ = s.call(h.by, "Extend", func(ctx context.Context) error { return h.lock.Extend(ctx, ttl) })
	}
}

func (s *stage) release(h *hold) error {
	s.checker.leaving(h)
	return s.call(h.by, "Release", h.lock.Release)
}

func (s *stage) detach(h *hold) *hold {
	if h == nil || h.lock.Detach() == "" {
		return nil
	}
	s.checker.abandoned(h)
	return h
}

func (s *stage) resume(w *worker, h *hold, ttl time.Duration, opts ...redislock.AcquireOption) (resumed *hold) {
	if h == nil {
		return nil
	}
	c := s.checker.beginResume(w, h, ttl)
	_ = s.call(w, "Resume", func(ctx context.Context) error {
		lock, err := w.locker.Resume(ctx, stageName, h.lock.Token(), c.ttl, opts...)
		if err == nil {
			resumed = s.checker.acquired(c, lock)
		}
		return err
	})
	return resumed
}

func (s *stage) once(w *worker) (ran bool, err error) {
	c := s.checker.begin(w, "Once", s.complete(request{}))
	err = s.call(w, "Once", func(ctx context.Context) error {
		ran, err = w.locker.Once(ctx, stageName, s.began, c.ttl, func(_ context.Context, lock *redislock.Lock) error {
			s.checker.leaving(s.checker.acquired(c, lock))
			return nil
		}, c.options()...)
		return err
	})
	if !ran {
		s.checker.failed(c, err)
	}
	return ran, err
}
