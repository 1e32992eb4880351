package schedule

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	_ "github.com/redislock/redislock/internal/test/onethread"
)

const (
	period = time.Minute
	ttl    = 10 * time.Second
)

var errJob = errors.New("disk full")

type jobFunc = func(ctx context.Context, tick time.Time, lock *redislock.Lock) error

// A fleet is a set of hosts in a bubble, whose time starts at a midnight.
type fleet struct {
	*fakeredis.Redis
	began    time.Time
	schedule Schedule
	first    jobFunc // if set, it replaces the job in the first run
	password string
	defaults []redislock.AcquireOption

	mu   sync.Mutex
	runs []string // "tick@start", both relative to began
}

func inFleet(t *testing.T, test func(t *testing.T, f *fleet)) {
	t.Helper()
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		test(t, &fleet{Redis: r, began: time.Now(), schedule: Every(period)})
	})
}

// A host is a call of Run with its own client and clock.
type host struct {
	skew atomic.Int64
	stop context.CancelFunc
	done chan error
}

func (f *fleet) start(skew time.Duration, opts ...redislock.AcquireOption) *host {
	ctx, stop := context.WithCancel(f.T.Context())
	h := &host{stop: stop, done: make(chan error, 1)}
	h.skew.Store(int64(skew))
	client := f.Connect(func(o *redis.Options) { o.Password = f.password })
	r := runner{
		locker: redislock.New(client, redislock.WithLogger(slog.New(f.Log)), redislock.WithDefaults(f.defaults...)),
		name:   "a", schedule: f.schedule, ttl: ttl, job: f.job, opts: opts,
		clock: func() time.Time { return time.Now().Add(time.Duration(h.skew.Load())) },
	}
	go func() { h.done <- r.run(ctx) }()
	synctest.Wait()
	return h
}

func (f *fleet) job(ctx context.Context, tick time.Time, lock *redislock.Lock) error {
	f.mu.Lock()
	f.runs = append(f.runs, fmt.Sprint(tick.Sub(f.began), "@", time.Since(f.began).Truncate(time.Second)))
	first := len(f.runs) == 1
	f.mu.Unlock()
	if first && f.first != nil {
		return f.first(ctx, tick, lock)
	}
	return nil
}

// runsAt sleeps until the given time and returns the runs so far.
func (f *fleet) runsAt(at time.Duration) []string {
	time.Sleep(at - time.Since(f.began))
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Clone(f.runs)
}

// takes returns a job that succeeds after d.
func takes(d time.Duration) jobFunc {
	return func(ctx context.Context, _ time.Time, _ *redislock.Lock) error {
		select {
		case <-time.After(d):
			return nil
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func TestEachTickRunsOnceDespiteSkew(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.first = takes(25 * time.Second)
		hosts := []*host{f.start(5 * time.Second), f.start(0), f.start(0)}
		time.Sleep(55 * time.Second)
		hosts = append(hosts, f.start(-40*time.Second))
		require.Equal(t, []string{"1m0s@55s", "2m0s@1m55s", "3m0s@2m55s"}, f.runsAt(3*period+50*time.Second))
		for _, h := range hosts {
			require.Zero(t, fakeredis.Elapsed(func() {
				h.stop()
				require.Equal(t, context.Canceled, <-h.done)
			}))
		}
		require.Empty(t, f.Logged(""))
		f.RequireFree("a")
	})
}

func TestEarlierTicksAreNotMadeUp(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		time.Sleep(10*period + time.Second)
		f.start(0)
		require.Equal(t, []string{"11m0s@11m0s"}, f.runsAt(11*period))
	})
}

func TestAnotherHostTakesOver(t *testing.T) {
	for name, c := range map[string]struct {
		first    jobFunc
		takeover string
	}{
		"failure": {func(context.Context, time.Time, *redislock.Lock) error { return errJob }, "1m0s@1m1s"},
		"error of another lock": {func(context.Context, time.Time, *redislock.Lock) error {
			return errors.Join(redislock.ErrInvalidName, redislock.ErrNotRun, redislock.ErrNotAcquired)
		}, "1m0s@1m1s"},
		"no renewal": {func(_ context.Context, _ time.Time, lock *redislock.Lock) error {
			lock.Detach()
			time.Sleep(2 * ttl)
			return errJob
		}, "1m0s@1m10s"},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				f.first = c.first
				time.Sleep(time.Second)
				f.start(0)
				f.start(-time.Second)
				require.Equal(t, []string{"1m0s@1m0s", c.takeover, "2m0s@2m0s"}, f.runsAt(2*period))
				require.Len(t, f.Logged("a scheduled job failed key=lock:a tick="+f.began.Add(period).String()), 1)
			})
		})
	}
}

func TestHungRunLeavesNoBacklog(t *testing.T) {
	for _, hosts := range []int{1, 3} {
		inFleet(t, func(t *testing.T, f *fleet) {
			f.first = takes(20*period + period/2)
			for range hosts {
				f.start(0)
			}
			require.Equal(t, []string{"1m0s@1m0s", "21m0s@21m30s", "22m0s@22m0s"}, f.runsAt(22*period))
			require.Len(t, f.Logged("is behind"), hosts)
			require.Len(t, f.Logged(""), hosts)
		})
	}
}

func TestStaleTickIsNotTakenOver(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.first = func(context.Context, time.Time, *redislock.Lock) error {
			time.Sleep(2*period + period/2)
			return errJob
		}
		f.start(0)
		f.start(0)
		require.Equal(t, []string{"1m0s@1m0s", "3m0s@3m30s", "4m0s@4m0s"}, f.runsAt(4*period))
	})
}

func TestLongWaitOverridesDefaultWait(t *testing.T) {
	for name, c := range map[string]struct {
		option redislock.AcquireOption
		want   []string
	}{
		"default":    {nil, []string{"1m0s@1m0s"}},
		"overridden": {redislock.WithWait(period), []string{"1m0s@1m0s", "1m0s@1m20s"}},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				f.defaults, f.first = []redislock.AcquireOption{redislock.WithWait(time.Second)}, takes(period/2)
				old := f.start(0, c.option)
				f.runsAt(period + time.Second)
				f.schedule = CatchUp(f.schedule, period)
				f.start(0, c.option)
				f.runsAt(period + 20*time.Second)
				old.stop()
				require.Equal(t, c.want, f.runsAt(2*period-time.Second))
			})
		})
	}
}

func TestDefaultWaitThatGivesUpATickWarnsOnce(t *testing.T) {
	for name, c := range map[string]struct {
		byDefault time.Duration
		option    redislock.AcquireOption
		warnings  int
	}{
		"short default":       {time.Second, nil, 1},
		"no wait by default":  {0, nil, 1},
		"until the next tick": {time.Hour, nil, 0},
		"chosen for the job":  {time.Second, redislock.WithWait(time.Second), 0},
	} {
		t.Run(name, func(t *testing.T) {
			inFleet(t, func(t *testing.T, f *fleet) {
				f.first = takes(4 * period)
				f.start(time.Second)
				f.defaults = []redislock.AcquireOption{redislock.WithWait(c.byDefault)}
				f.start(0, c.option)
				f.runsAt(4 * period)
				require.Len(t, f.Logged("WithWait"), c.warnings)
			})
		})
	}
}

func TestWithWaitForgoesTakeover(t *testing.T) {
	for wait, runs := range map[time.Duration]int{0: 1, time.Second: 1, time.Hour: 2} {
		inFleet(t, func(t *testing.T, f *fleet) {
			f.first = func(context.Context, time.Time, *redislock.Lock) error { time.Sleep(ttl); return errJob }
			f.start(0, redislock.WithWait(wait))
			f.start(0, redislock.WithWait(wait))
			require.Len(t, f.runsAt(2*period-1), runs)
			require.Len(t, f.Logged(""), 1, "only the failure is logged")
		})
	}
}

func TestOnlyTheCallersBareNumbersAreLogged(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.schedule = ticks{f.began.Add(period), f.began.Add(period + time.Microsecond)}
		require.NoError(t, <-f.start(0).done)
		require.Empty(t, f.Logged(""))

		f.schedule = Every(time.Hour)
		f.start(0, redislock.WithWait(5))
		require.Len(t, f.Logged("option=WithWait duration=5ns"), 1, "the warning must not wait for the first tick")
		require.Contains(t, f.runsAt(time.Hour), "1h0m0s@1h0m0s")
		require.Len(t, f.Logged(""), 1)
	})
}

func TestTickOutlastsOutageUntilNextIsDue(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		outage := func(from, to time.Duration) {
			f.runsAt(from)
			f.FailWith(func(string) string { return "LOADING dataset" })
			f.runsAt(to)
			f.FailWith(nil)
		}
		f.start(0)
		outage(period/2, period+20*time.Second)
		outage(period+30*time.Second, 5*period+20*time.Second)
		require.Equal(t, []string{"1m0s@1m20s", "5m0s@5m20s", "6m0s@6m0s"}, f.runsAt(6*period))
		require.Len(t, f.Logged("cannot start"), 2)
		require.Len(t, f.Logged(""), 2)
	})
}

func TestWrongAddressShowsBeforeFirstTick(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.Net.Down()
		f.start(0)
		require.Empty(t, f.runsAt(period/2))
		require.Len(t, f.Logged("cannot start"), 1)
		f.Net.Up()
		require.Equal(t, []string{"1m0s@1m0s"}, f.runsAt(period))
	})
}

func TestOnlyCredentialsThatHaveWorkedAreRetried(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.password = "secret"
		f.RequirePassword("secret")
		admitted := f.start(0)
		f.RequirePassword("other")
		f.Net.Cut()
		require.ErrorContains(t, <-f.start(0).done, "WRONGPASS")
		require.Less(t, time.Since(f.began), time.Second)

		require.Empty(t, f.runsAt(period+2*time.Second))
		f.RequirePassword("secret")
		require.Equal(t, []string{"1m0s@1m2s"}, f.runsAt(period+ttl))
		require.Empty(t, admitted.done)
		require.Len(t, f.Logged("WRONGPASS"), 1)
	})
}

func TestRunStopsAtPermanentErrors(t *testing.T) {
	for want, fault := range map[string]func(*fleet){
		"NOPERM":     func(f *fleet) { f.FailWith(func(string) string { return "NOPERM no permissions" }) },
		"not a time": func(f *fleet) { require.NoError(f.T, f.Set("{lock:a}:tick:fence:queue", "yesterday")) },
	} {
		inFleet(t, func(t *testing.T, f *fleet) {
			h := f.start(0)
			fault(f)
			require.Empty(t, f.runsAt(period+time.Second))
			require.Len(t, h.done, 1)
			require.ErrorContains(t, <-h.done, want)
		})
	}
}

func TestRunFollowsClockSteps(t *testing.T) {
	const year = 365 * 24 * time.Hour
	inFleet(t, func(t *testing.T, f *fleet) {
		f.schedule = Every(time.Hour)
		h := f.start(year)
		h.skew.Store(0)
		require.Equal(t, []string{"1h0m0s@1h0m0s"}, f.runsAt(time.Hour))
		h.skew.Store(int64(5 * time.Hour)) // as after a suspension
		require.Equal(t, []string{"1h0m0s@1h0m0s", "6h0m0s@1h1m0s"}, f.runsAt(time.Hour+clockCheck))
		h.skew.Store(int64(4*time.Hour + 30*time.Minute))
		require.Len(t, f.runsAt(2*time.Hour), 2, "a completed tick ran again")
	})
}

func TestRunEndsAfterLastTick(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.schedule = ticks{f.began.Add(period)}
		f.first = func(context.Context, time.Time, *redislock.Lock) error { time.Sleep(period); return errJob }
		a, b := f.start(0), f.start(0)
		require.NoError(t, errors.Join(<-a.done, <-b.done))
		require.Equal(t, []string{"1m0s@1m0s", "1m0s@2m0s"}, f.runsAt(2*period))
		f.RequireNoCommands(func() { require.NoError(t, <-f.start(0).done) })
		require.Len(t, f.Logged("has no ticks"), 1, "only a host that never had a tick warns")
	})
}

func TestJobCutShortByShutdownIsLogged(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.first = takes(time.Hour)
		h := f.start(0)
		f.runsAt(period)
		h.stop()
		require.Equal(t, context.Canceled, <-h.done)
		require.Equal(t, 1, f.Log.Count(), "the warning must be written before Run returns")
		require.Len(t, f.Logged("a scheduled job failed"), 1)
		f.RequireFree("a")
	})
}

func TestRunReleasesAfterPanic(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		f.first = func(context.Context, time.Time, *redislock.Lock) error { panic("job") }
		require.PanicsWithValue(t, "job", func() { _ = Run(t.Context(), redislock.New(f.Client), "a", f.schedule, ttl, f.job) })
		f.RequireFree("a")
	})
}

func TestRunRejectsInvalidArguments(t *testing.T) {
	inFleet(t, func(t *testing.T, f *fleet) {
		ctx, lk := t.Context(), redislock.New(f.Client)
		f.RequireNoCommands(func() {
			for _, c := range []struct {
				s    Schedule
				want string
			}{
				{nil, "is nil"}, {(*ticks)(nil), "is nil"}, {nextFunc(nil), "is nil"},
				{Every(0), "must be positive"}, {Every(-period), "must be positive"},
				{Every(60), "time.Duration"}, {Every(time.Millisecond - 1), "below a millisecond"},
				{CatchUp(nil, period), "is nil"}, {CatchUp(Every(60), period), "time.Duration"},
				{CatchUp(f.schedule, -period), "must be positive"}, {CatchUp(f.schedule, 3600), "time.Duration"},
				{CatchUp(nextFunc(func(t time.Time) time.Time { return t.Add(period) }), time.Hour), "use schedule.Every"},
				{nextFunc(func(t time.Time) time.Time { return t }), "does not advance"},
				{nextFunc(func(t time.Time) time.Time { return t.Add(period) }), "use schedule.Every"},
			} {
				require.ErrorContains(t, Run(ctx, lk, "a", c.s, ttl, f.job), c.want)
			}
			require.ErrorIs(t, Run(ctx, lk, "", f.schedule, ttl, f.job), redislock.ErrInvalidName)
			require.ErrorIs(t, Run(ctx, lk, "a", f.schedule, 0, f.job), redislock.ErrInvalidTTL)
			require.ErrorIs(t, Run(ctx, lk, "a", f.schedule, ttl, f.job, redislock.WithMinHold(-1)), redislock.ErrInvalidTTL)
			shared := redislock.New(f.Client, redislock.WithDefaults(redislock.WithShared()))
			require.ErrorIs(t, Run(ctx, shared, "a", f.schedule, ttl, f.job), errors.ErrUnsupported)
			require.Panics(t, func() { _ = Run(ctx, nil, "a", f.schedule, ttl, f.job) })
			require.Panics(t, func() { _ = Run(ctx, lk, "a", f.schedule, ttl, nil) })
		})
		require.Zero(t, time.Since(f.began))

		stuck := nextFunc(func(time.Time) time.Time { return f.began.Add(period) })
		require.ErrorContains(t, Run(ctx, lk, "a", stuck, ttl, f.job), "does not advance")
	})
}

func TestDefaultLoggerHearsOfFailuresButNotOfDeploys(t *testing.T) {
	for atShutdown, lines := range map[error]int{nil: 1, errJob: 2} {
		inFleet(t, func(t *testing.T, f *fleet) {
			f.CaptureDefaultLog()
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			runs := 0
			require.Equal(t, context.Canceled, Run(ctx, redislock.New(f.Client), "a", CatchUp(f.schedule, period), ttl,
				func(ctx context.Context, _ time.Time, _ *redislock.Lock) error {
					if runs++; runs == 1 {
						return errJob
					}
					stop()
					return errors.Join(ctx.Err(), atShutdown)
				}))
			require.Len(t, f.Logged(errJob.Error()), lines)
			require.Len(t, f.Logged(""), lines)
		})
	}
}
