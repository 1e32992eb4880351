package docs

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/leader"
	"github.com/redislock/redislock/redislocktest"
	"github.com/redislock/redislock/schedule"
)

// docs/scheduling.md quotes the functions below and those in examples/schedulers.

func runExport(ctx context.Context, locker *redislock.Locker, host string, export func(ctx context.Context, upTo time.Time) error) error {
	daily := schedule.CatchUp(schedule.Every(24*time.Hour), 6*time.Hour)
	job := func(ctx context.Context, tick time.Time, _ *redislock.Lock) error {
		ctx, cancel := context.WithTimeout(ctx, 50*time.Minute)
		defer cancel()
		for attempt := 1; ; attempt++ {
			err := export(ctx, tick)
			if err == nil || attempt == 5 {
				return err
			}
			select {
			case <-time.After(time.Minute):
			case <-ctx.Done():
				return err
			}
		}
	}
	return schedule.Run(ctx, locker, "export", daily, 30*time.Second, job,
		redislock.WithMaxHold(time.Hour), redislock.WithMetadata(host))
}

func checkExport(ctx context.Context, locker *redislock.Locker) error {
	last, err := locker.LastTick(ctx, "export")
	if err == nil && time.Since(last).Abs() > 26*time.Hour { // a future tick blocks the job
		return fmt.Errorf("the last export was for %v", last)
	}
	return err
}

func makeUpToday(ctx context.Context, locker *redislock.Locker, job Job) (ran bool, err error) {
	tick := time.Now().Truncate(24 * time.Hour) // the last midnight UTC
	return locker.Once(ctx, "export", tick, 30*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
		return job(ctx, tick, lock)
	})
}

type Job = func(ctx context.Context, tick time.Time, lock *redislock.Lock) error

func recovering(job Job) Job {
	return func(ctx context.Context, tick time.Time, lock *redislock.Lock) (err error) {
		defer func() {
			if p := recover(); p != nil {
				err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
			}
		}()
		return job(ctx, tick, lock)
	}
}

func exclusively(locker *redislock.Locker, job Job) Job {
	return func(ctx context.Context, tick time.Time, _ *redislock.Lock) error {
		var jobErr error
		err := locker.WithLock(ctx, "db", 30*time.Second, func(ctx context.Context, db *redislock.Lock) error {
			jobErr = job(ctx, tick, db)
			return jobErr
		})
		if errors.Is(err, redislock.ErrNotReleased) && !errors.Is(err, redislock.ErrNotRun) {
			return jobErr // a failed release must not repeat the tick
		}
		return err
	}
}

func runInLargeFleet(ctx context.Context, locker *redislock.Locker, report Job) error {
	ticks := schedule.CatchUp(schedule.Every(10*time.Minute), 10*time.Minute)
	election := leader.New(locker, "scheduler", 30*time.Second)
	return election.Run(ctx, func(ctx context.Context, _ int64) error {
		return schedule.Run(ctx, locker, "report", ticks, 30*time.Second, report)
	})
}

// The first day has a short fault, and the second fails for good.
func TestRecipeScheduledJob(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		time.Sleep(5 * time.Hour)
		began, spans := time.Now(), make(chan string, 10)
		require.Error(t, checkExport(t.Context(), r.Locker()), "it has never run")
		var from time.Time // the position in the database
		go runExport(t.Context(), r.Locker(), "host-1", func(_ context.Context, to time.Time) error {
			if time.Since(began) < time.Second || to.UTC().Day() == 2 {
				return errors.New("the database is away")
			}
			spans <- from.Format(time.DateOnly) + " " + to.UTC().Format(time.DateOnly)
			from = to.UTC()
			return nil
		})
		require.Equal(t, "0001-01-01 2000-01-01", <-spans)
		time.Sleep(20 * time.Hour)
		require.NoError(t, checkExport(t.Context(), r.Locker()), "the second run may still be going on")
		time.Sleep(2 * time.Hour)
		require.ErrorContains(t, checkExport(t.Context(), r.Locker()), "the last export was for 2000-01-01")
		require.Equal(t, "2000-01-01 2000-01-03", <-spans)
		time.Sleep(time.Minute)
		require.NoError(t, checkExport(t.Context(), r.Locker()))
	})
}

func TestRecipeHungJobIsTakenOver(t *testing.T) {
	redisserver.SkipIfShort(t)
	for name, ignoresContext := range map[string]bool{"slow to stop": false, "ignores its context": true} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
				began := time.Now()
				var working atomic.Bool
				var first sync.WaitGroup
				defer first.Wait()
				running, stop := context.WithTimeout(t.Context(), 2*time.Hour)
				defer stop()
				first.Go(func() {
					_ = runExport(running, r.Locker(), "host-1", func(ctx context.Context, _ time.Time) error {
						working.Store(true)
						defer working.Store(false)
						if ignoresContext {
							return hang(running)
						}
						return hang(ctx)
					})
				})
				time.Sleep(time.Minute)
				info, err := r.Locker().Inspect(t.Context(), "export")
				require.NoError(t, err)
				require.Equal(t, "host-1", info.Metadata)

				require.Equal(t, context.Canceled, runExport(running, redislock.New(r.Client()), "host-2", func(context.Context, time.Time) error {
					assert.Equal(t, ignoresContext, working.Load(), "whether both hosts work")
					earliest := began.Add(50 * time.Minute)
					if ignoresContext {
						earliest = began.Add(time.Hour)
					}
					assert.WithinRange(t, time.Now(), earliest, earliest.Add(31*time.Second))
					stop()
					return nil
				}))
			})
		})
	}
}

func TestRecipeRecoveringJob(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, cancel := context.WithTimeout(t.Context(), 150*time.Second)
		defer cancel()
		var log strings.Builder
		locker := redislock.New(r.Client(), redislock.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		job := func(context.Context, time.Time, *redislock.Lock) error { panic("bad row") }
		require.Equal(t, context.DeadlineExceeded, schedule.Run(ctx, locker, "report", schedule.Every(time.Minute), 30*time.Second, recovering(job)))
		synctest.Wait()
		require.Equal(t, 2, strings.Count(log.String(), "panic: bad row"))
		require.Contains(t, log.String(), "scheduling_test.go")
	})
}

func TestRecipeOncePerTick(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		for i := range 7 {
			ran, err := makeUpToday(t.Context(), r.Locker(), func(context.Context, time.Time, *redislock.Lock) error { return nil })
			require.NoError(t, err)
			require.Equal(t, i%3 == 0, ran)

			deployed, stop := context.WithTimeout(t.Context(), time.Hour)
			_ = runExport(deployed, r.Locker(), "host-1", func(context.Context, time.Time) error {
				t.Error("the deploy has repeated the tick")
				return nil
			})
			stop()
			time.Sleep(7 * time.Hour)
		}
	})
}

func TestRecipeTwoJobsKeptApart(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, cancel := context.WithTimeout(t.Context(), 270*time.Second)
		defer cancel()
		var inside atomic.Int32
		var jobs sync.WaitGroup
		for name, minutes := range map[string]int{"sync": 1, "backup": 2} {
			jobs.Go(func() {
				locker, runs := redislock.New(r.Client()), 0
				job := func(context.Context, time.Time, *redislock.Lock) error {
					assert.EqualValues(t, 1, inside.Add(1), "the jobs overlap")
					defer inside.Add(-1)
					time.Sleep(time.Second)
					runs++
					return nil
				}
				_ = schedule.Run(ctx, locker, name, schedule.Every(time.Duration(minutes)*time.Minute), time.Minute, exclusively(locker, job))
				assert.Equal(t, 4/minutes, runs, name)
			})
		}
		jobs.Wait()
	})
}

// Redis is away for ten seconds from the end of the job, so the common lock
// cannot be released.
func TestRecipeCommonLockLeavesTheTickToTheJob(t *testing.T) {
	for name, result := range map[string]error{
		"success":                nil,
		"failure":                errors.New("the database is away"),
		"error of a nested lock": redislock.ErrNotReleased,
	} {
		t.Run(name, func(t *testing.T) {
			inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
				_, _ = makeUpToday(t.Context(), r.Locker(), exclusively(r.Locker(), func(context.Context, time.Time, *redislock.Lock) error {
					r.Down()
					time.AfterFunc(10*time.Second, r.Up)
					return result
				}))
				time.Sleep(time.Minute)
				last, err := r.Locker().LastTick(t.Context(), "export")
				require.NoError(t, err)
				require.Equal(t, result == nil, !last.IsZero(), "whether the tick is complete")
			})
		})
	}
}

func TestRecipeLargeFleetFollowersSendNothingForATick(t *testing.T) {
	redisserver.SkipIfShort(t)
	requestsForJob := func(hosts int) int32 {
		var requests, runs atomic.Int32
		fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
			r.OnCommand(func(_ string, args ...string) string {
				if slices.ContainsFunc(args, func(arg string) bool { return strings.Contains(arg, "lock:report") }) {
					requests.Add(1)
				}
				return ""
			})
			ctx, cancel := context.WithTimeout(t.Context(), 11*time.Minute)
			defer cancel()
			fakeredis.Concurrently(hosts, func(int) {
				err := runInLargeFleet(ctx, redislock.New(r.Connect()), func(context.Context, time.Time, *redislock.Lock) error {
					if runs.Add(1) == 1 {
						requests.Store(0) // the first tick also loads the scripts
					}
					return nil
				})
				assert.Equal(t, context.DeadlineExceeded, err)
			})
			time.Sleep(time.Minute) // subscriptions end
		})
		require.EqualValues(t, 2, runs.Load())
		return requests.Load()
	}
	alone := requestsForJob(1)
	require.Positive(t, alone)
	require.Equal(t, alone, requestsForJob(8))
}

// The job takes a minute, and its ticks are at minutes 0, 10 and 20.
func TestRecipeLargeFleetCompletesEachTickOnceAcrossLeaders(t *testing.T) {
	redisserver.SkipIfShort(t)
	for name, at := range map[string]time.Duration{
		"just before a tick": 10*time.Minute - time.Second,
		"during the job":     10*time.Minute + 30*time.Second,
		"after the job":      12 * time.Minute,
	} {
		for _, event := range []string{"shutdown", "crash", "revocation"} {
			t.Run(event+" "+name, func(t *testing.T) {
				fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
					ctx, cancel := context.WithTimeout(t.Context(), 25*time.Minute)
					defer cancel()
					completed := make(chan string, 10)
					var hosts sync.WaitGroup
					start := func(ctx context.Context, host string, client redislock.Client) {
						hosts.Go(func() {
							_ = runInLargeFleet(ctx, redislock.New(client, redislock.WithLogger(nil)),
								func(ctx context.Context, tick time.Time, _ *redislock.Lock) error {
									select {
									case <-time.After(time.Minute):
										completed <- fmt.Sprint(tick.UTC().Minute(), host)
										return nil
									case <-ctx.Done():
										return ctx.Err()
									}
								})
						})
						synctest.Wait()
					}
					first, stop := context.WithCancel(ctx)
					defer stop()
					client := r.Connect()
					start(first, "a", client)
					start(ctx, "b", r.Connect())

					time.Sleep(at)
					switch event {
					case "crash":
						require.NoError(t, client.Close()) // so that it releases nothing
						stop()
					case "shutdown":
						stop()
					case "revocation":
						_, err := redislock.New(r.Client).Revoke(ctx, "scheduler")
						require.NoError(t, err)
					}
					hosts.Wait()
					close(completed)
					var got []string
					for run := range completed {
						got = append(got, run)
					}
					want := []string{"0a", "10b", "20b"}
					if name == "after the job" {
						want[1] = "10a"
					}
					require.Equal(t, want, got)
					time.Sleep(time.Minute) // subscriptions end
				})
			})
		}
	}
}

func TestCheckExportNoticesTickInFuture(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		_, err := r.Locker().Once(t.Context(), "export", time.Now().AddDate(1, 0, 0), time.Minute,
			func(context.Context, *redislock.Lock) error { return nil })
		require.NoError(t, err)
		require.ErrorContains(t, checkExport(t.Context(), r.Locker()), "2001-01-01")
	})
}
