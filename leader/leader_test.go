package leader_test

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	_ "github.com/redislock/redislock/internal/test/onethread"
	"github.com/redislock/redislock/leader"
)

const ttl = 10 * time.Second

var errLead = errors.New("lead failed")

// A candidate leads until its term ends or it receives a result to return.
type candidate struct {
	*leader.Election
	terms  chan int64
	result chan error
	done   chan error
	stop   context.CancelFunc
}

func start(t *testing.T, lk *redislock.Locker, opts ...redislock.AcquireOption) *candidate {
	ctx, stop := context.WithCancel(t.Context())
	c := &candidate{leader.New(lk, "a", ttl, opts...), make(chan int64, 10), make(chan error), make(chan error, 1), stop}
	go func() {
		c.done <- c.Run(ctx, func(ctx context.Context, term int64) error {
			c.terms <- term
			select {
			case err := <-c.result:
				return err
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		})
	}()
	time.Sleep(time.Second)
	return c
}

func (c *candidate) awaitTerm(t *testing.T) (term int64) {
	t.Helper()
	select {
	case term = <-c.terms:
	case err := <-c.done:
		t.Fatalf("Run returned %v", err)
	case <-time.After(2 * ttl):
		t.Fatal("not elected")
	}
	return term
}

func TestCandidatesTakeTurns(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		const rtt = 10 * time.Millisecond
		ctx := t.Context()
		r.SetRTT(rtt)
		a := start(t, redislock.New(r.Connect()), redislock.WithMetadata("host-a"))
		b := start(t, redislock.New(r.Connect()))
		first := a.awaitTerm(t)
		time.Sleep(3 * ttl)
		require.Zero(t, fakeredis.Elapsed(func() {
			require.NoError(t, a.IsLeader(ctx))
			require.Equal(t, leader.ErrNotLeader, b.IsLeader(ctx))
		}))
		info, err := b.Leader(ctx)
		require.NoError(t, err)
		require.Equal(t, "host-a", info.Metadata)
		require.Equal(t, first, info.Fence)

		a.result <- nil
		second := b.awaitTerm(t)
		require.Greater(t, second, first)
		require.Error(t, a.IsLeader(ctx))

		time.Sleep(time.Second)
		b.stop()
		require.Error(t, b.IsLeader(ctx))
		require.LessOrEqual(t, fakeredis.Elapsed(func() { require.Greater(t, a.awaitTerm(t), second) }), 2*rtt)
		require.Equal(t, context.Canceled, <-b.done)

		a.result <- redislock.ErrLost // of some other lock
		require.Equal(t, redislock.ErrLost, <-a.done)
		r.RequireFree("a")
	})
}

func TestRunSurvivesOutagesAndLosses(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		r.Net.Down()
		c := start(t, redislock.New(r.Client))
		for range 2 {
			time.Sleep(2 * ttl)
			require.Error(t, c.IsLeader(t.Context()))
			r.Net.Up()
			c.awaitTerm(t)
			r.Net.Down()
		}
		r.Net.Up()
		r.Del("lock:a")
		c.result <- errLead // before the loss is noticed
		c.awaitTerm(t)
	})
}

func TestRunWarnsOncePerSeriesOfFailures(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		r.Net.Down()
		c := start(t, redislock.New(r.Client, redislock.WithLogger(slog.New(r.Log))))
		for series := 1; series <= 2; series++ {
			time.Sleep(5 * ttl)
			require.Len(t, r.Logged("WARN redislock: a campaign fails; trying again key=lock:a error="), series)
			r.Net.Up()
			c.awaitTerm(t)
			r.Net.Down()
		}
	})
}

func TestRunIsSilentWhileAnotherLeads(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		start(t, redislock.New(r.Client))
		for _, wait := range []time.Duration{0, time.Second, time.Hour} {
			c := start(t, redislock.New(r.Connect(), redislock.WithLogger(slog.New(r.Log))), redislock.WithWait(wait))
			time.Sleep(ttl)
			c.stop()
			require.Equal(t, context.Canceled, <-c.done)
		}
		require.Empty(t, r.Logged(""))
	})
}

func TestOnlyCredentialsThatHaveWorkedAreRetried(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		join := func(opts ...redislock.AcquireOption) *candidate {
			return start(t, redislock.New(r.Connect(func(o *redis.Options) { o.Password = "secret" })), opts...)
		}
		r.RequirePassword("secret")
		first, polling, queued := join(), join(redislock.WithWait(0)), join(redislock.WithWait(ttl))
		first.awaitTerm(t)
		r.RequirePassword("other")
		r.Net.Cut()
		require.ErrorContains(t, <-join().done, "WRONGPASS")

		time.Sleep(2 * ttl)
		require.Empty(t, polling.done)
		require.Empty(t, queued.done)
		polling.stop()
		queued.stop()
		r.RequirePassword("secret")
		first.awaitTerm(t)
	})
}

func TestPauseGrowsAfterShortTerms(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		var terms atomic.Int32
		fakeredis.Concurrently(3, func(int) {
			_ = leader.New(redislock.New(r.Connect()), "a", ttl).Run(ctx, func(context.Context, int64) error { terms.Add(1); return nil })
		})
		require.InDelta(t, 55, terms.Load(), 25)

		c := start(t, redislock.New(r.Client))
		for range 10 {
			c.awaitTerm(t)
			c.result <- nil
		}
		c.awaitTerm(t)
		time.Sleep(ttl)
		c.result <- nil
		require.LessOrEqual(t, fakeredis.Elapsed(func() { c.awaitTerm(t) }), 10*time.Millisecond, "a real term resets the pause")
	})
}

func TestEventsMarkTerms(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		events := make(chan redislock.Event, 10)
		start(t, redislock.New(r.Client, redislock.WithObserver(func(_ context.Context, e redislock.Event) { events <- e })))
		require.Equal(t, redislock.PurposeTerm, (<-events).Purpose)
	})
}

func TestRunStopsOnlyAtPermanentReplies(t *testing.T) {
	for reply, permanent := range map[string]bool{
		"NOPERM no permissions": true, "WRONGTYPE wrong kind": true, "WRONGPASS invalid": true,
		"ERR unknown command 'evalsha'": true, "ERR The user executing the script can't run this command": true,
		"LOADING dataset": false, "READONLY replica": false, "OOM not allowed": false, "no upstream host": false,
	} {
		t.Run(reply, func(t *testing.T) {
			fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
				r.FailWith(func(string) string { return reply })
				c := start(t, redislock.New(r.Client))
				if permanent {
					require.Len(t, c.done, 1)
					require.ErrorContains(t, <-c.done, reply)
					return
				}
				require.Less(t, r.Requests("acquire"), 40)
				r.FailWith(nil)
				c.awaitTerm(t)
			})
		})
	}
}

func TestRunToleratesMisconfiguredMinority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b, c := fakeredis.New(t), fakeredis.New(t), fakeredis.New(t)
		lk, err := redislock.NewQuorum([]redislock.Client{a.Client, b.Client, c.Client})
		require.NoError(t, err)
		a.FailWith(func(string) string { return "NOPERM no permissions" })
		b.Net.Down()
		candidate := start(t, lk)
		b.Net.Up()
		candidate.awaitTerm(t)
	})
}

func TestRunRejectsInvalidArguments(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		lk := redislock.New(r.Client)
		for e, want := range map[*leader.Election]error{
			leader.New(lk, "", ttl):                          redislock.ErrInvalidName,
			leader.New(lk, "a", 0):                           redislock.ErrInvalidTTL,
			leader.New(lk, "a", ttl, redislock.WithShared()): errors.ErrUnsupported,
			leader.New(lk, "a", ttl, redislock.WithLimit(2)): errors.ErrUnsupported,
		} {
			r.RequireNoCommands(func() {
				require.ErrorIs(t, e.Run(t.Context(), func(context.Context, int64) error { return errLead }), want)
				require.Panics(t, func() { _ = e.Run(t.Context(), nil) })
			})
		}
		require.Panics(t, func() { leader.New(nil, "a", ttl) })
	})
}

func TestRunStepsDownAfterPanicOrFailedShutdown(t *testing.T) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		e := leader.New(redislock.New(r.Client), "a", ttl)
		require.Panics(t, func() { _ = e.Run(ctx, func(context.Context, int64) error { panic("lead") }) })
		require.Error(t, e.IsLeader(ctx))
		r.RequireFree("a")

		err := e.Run(ctx, func(context.Context, int64) error { cancel(); return errLead })
		require.ErrorIs(t, err, errLead)
		require.ErrorIs(t, err, context.Canceled)
		r.RequireFree("a")
	})
}
