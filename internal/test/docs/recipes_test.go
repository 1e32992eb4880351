package docs

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
	"github.com/redislock/redislock/redislocktest"
)

// docs/recipes.md quotes the functions below and those in examples/recipes.

func exportUnlessBusy(ctx context.Context, locker *redislock.Locker, export func(ctx context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute) // or a hung export silently stops all others
	defer cancel()
	_, err := locker.TryWithLock(ctx, "export", 30*time.Second, func(ctx context.Context, _ *redislock.Lock) error {
		return export(ctx)
	})
	return err
}

func handOver(ctx context.Context, locker *redislock.Locker, lock *redislock.Lock, send func(ctx context.Context, name, token string) error) error {
	token := lock.Detach() // unlike Token, it stops the watchdog
	if token == "" {
		return lock.Err()
	}
	// Inside WithLock, Detach has canceled ctx.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 10*time.Second)
	defer cancel()
	err := send(ctx, lock.Name(), token)
	if err != nil { // free the lock, unless the receiver already has it
		_ = takeOver(context.WithoutCancel(ctx), locker, lock.Name(), token, func(context.Context) error { return nil })
	}
	return err
}

func takeOver(ctx context.Context, locker *redislock.Locker, name, token string, work func(context.Context) error) (err error) {
	lock, err := locker.Resume(ctx, name, token, 30*time.Second, redislock.WithNewToken(), redislock.WithWatchdog())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, lock.Release(context.WithoutCancel(ctx))) }()
	held, cancel := lock.Context(ctx)
	defer cancel()
	return work(held)
}

// inVirtualTime runs the test of a recipe in a synctest bubble.
func inVirtualTime(t *testing.T, test func(t *testing.T, r *redislocktest.Redis)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) { test(t, redislocktest.New(t)) })
}

func requireFree(t *testing.T, r *redislocktest.Redis, name string) {
	t.Helper()
	info, err := r.Locker().Inspect(t.Context(), name)
	require.NoError(t, err)
	require.False(t, info.Held)
}

func TestRecipeSkipIfBusy(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		here, there := r.Locker(), redislock.New(r.Client()) // two processes
		exports := 0
		require.NoError(t, exportUnlessBusy(t.Context(), here, func(ctx context.Context) error {
			exports++
			time.Sleep(5 * time.Minute)
			return exportUnlessBusy(ctx, there, func(context.Context) error {
				return errors.New("concurrent exports")
			})
		}))
		require.NoError(t, exportUnlessBusy(t.Context(), there, func(context.Context) error { exports++; return nil }))
		require.Equal(t, 2, exports)
		r.Hold("archive")
		require.ErrorIs(t, exportUnlessBusy(t.Context(), here, func(ctx context.Context) error {
			return here.WithLock(ctx, "archive", time.Minute, func(context.Context, *redislock.Lock) error { return nil }, redislock.WithWait(0))
		}), redislock.ErrNotAcquired, "a busy lock inside the job is a failure")
		r.Down()
		require.Error(t, exportUnlessBusy(t.Context(), here, nil), "an outage is not contention")
	})
}

// hang blocks until ctx ends, and then needs three seconds to stop.
func hang(ctx context.Context) error {
	<-ctx.Done()
	time.Sleep(3 * time.Second)
	return context.Cause(ctx)
}

func TestRecipeHungExportIsNotSkippedForever(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		require.ErrorIs(t, exportUnlessBusy(ctx, r.Locker(), hang), context.DeadlineExceeded)
		require.NoError(t, ctx.Err(), "only the caller has ended the export")
		requireFree(t, r, "export")
	})
}

func TestRecipeHandOver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		here, there := r.Locker(), redislock.New(r.Client()) // two processes
		lock, err := here.Acquire(t.Context(), "order:42", 30*time.Second, redislock.WithWatchdog())
		require.NoError(t, err)
		done := make(chan error, 1)
		require.NoError(t, handOver(t.Context(), here, lock, func(_ context.Context, name, token string) error {
			go func() {
				time.Sleep(15 * time.Second) // in a queue
				done <- takeOver(t.Context(), there, name, token, func(ctx context.Context) error {
					time.Sleep(5 * time.Minute)
					_, err := here.TryAcquire(ctx, name, time.Minute)
					if !errors.Is(err, redislock.ErrNotAcquired) {
						return fmt.Errorf("not locked: %w", err)
					}
					return nil
				})
			}()
			return nil
		}))
		require.NoError(t, <-done)
		requireFree(t, r, "order:42")
	})
}

func TestRecipeHandOverInsideWithLock(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		handOverWith := func(send func(ctx context.Context, name, token string) error) error {
			return r.Locker().WithLock(t.Context(), "order:42", 30*time.Second, func(ctx context.Context, lock *redislock.Lock) error {
				return handOver(ctx, r.Locker(), lock, send)
			})
		}
		require.NoError(t, handOverWith(func(ctx context.Context, name, token string) error {
			time.Sleep(time.Second)
			return takeOver(ctx, redislock.New(r.Client()), name, token, context.Cause)
		}))
		require.ErrorIs(t, handOverWith(func(ctx context.Context, _, _ string) error { return hang(ctx) }), context.DeadlineExceeded)
		requireFree(t, r, "order:42")
	})
}

func TestRecipeHandOverReleasesUnsentLock(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		locker := r.Locker()
		lock, err := locker.Acquire(t.Context(), "order:42", 30*time.Second)
		require.NoError(t, err)
		full := errors.New("the queue is full")
		var token string
		require.ErrorIs(t, handOver(t.Context(), locker, lock, func(_ context.Context, _, sent string) error {
			token = sent
			return full
		}), full)
		requireFree(t, r, "order:42")
		require.ErrorIs(t, takeOver(t.Context(), locker, "order:42", token, nil), redislock.ErrNotHeld, "a late delivery")

		lock, err = locker.Acquire(t.Context(), "order:42", 30*time.Second)
		require.NoError(t, err)
		time.Sleep(time.Minute)
		require.ErrorIs(t, handOver(t.Context(), locker, lock, nil), redislock.ErrLost)
	})
}

func TestRecipeHandOverHasOneReceiver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		lock, err := r.Locker().Acquire(t.Context(), "order:42", 30*time.Second)
		require.NoError(t, err)
		results := make(chan error, 2)
		require.Error(t, handOver(t.Context(), r.Locker(), lock, func(_ context.Context, name, token string) error {
			for range cap(results) {
				go func() {
					results <- takeOver(t.Context(), redislock.New(r.Client()), name, token, func(ctx context.Context) error {
						time.Sleep(time.Minute)
						return ctx.Err()
					})
				}()
			}
			time.Sleep(time.Second)
			return errors.New("delivered twice, but not acknowledged")
		}))
		require.ErrorIs(t, <-results, redislock.ErrNotHeld)
		require.NoError(t, <-results)
	})
}

// Three hosts run one tick of a job that hands a lock to a quick worker.
func TestRecipeHandOverInsideOnce(t *testing.T) {
	for name, wantRuns := range map[string]int{"the job's lock": 3, "a second name": 1} {
		inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
			tick, worker, runs := time.Now(), redislock.New(r.Client()), 0
			send := func(ctx context.Context, name, token string) error {
				return takeOver(ctx, worker, name, token, func(context.Context) error { runs++; return nil })
			}
			for range 3 {
				host := redislock.New(r.Client(), redislock.WithLogger(nil))
				_, err := host.Once(t.Context(), "report", tick, 30*time.Second, func(ctx context.Context, lock *redislock.Lock) (err error) {
					if name == "a second name" {
						if lock, err = host.Acquire(ctx, "report:work", 30*time.Second); err != nil {
							return err
						}
					}
					return handOver(ctx, host, lock, send)
				})
				require.Equal(t, wantRuns == 1, err == nil, "%s: %v", name, err)
			}
			require.Equal(t, wantRuns, runs, name)
		})
	}
}

func TestRecipeFailedWorkNeedsNewHandOver(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *redislocktest.Redis) {
		locker, failed := r.Locker(), errors.New("the work failed")
		lock, err := locker.Acquire(t.Context(), "order:42", 30*time.Second)
		require.NoError(t, err)
		token := lock.Detach()
		require.ErrorIs(t, takeOver(t.Context(), locker, "order:42", token, func(context.Context) error { return failed }), failed)
		requireFree(t, r, "order:42")
		require.ErrorIs(t, takeOver(t.Context(), locker, "order:42", token, nil), redislock.ErrNotHeld)
	})
}

// Unlike dash, bash would run an EXIT trap after a signal too.
func TestPageShellRecipe(t *testing.T) {
	for _, shell := range []string{"sh", "bash"} {
		for _, flags := range []string{"-c", "-euc"} {
			t.Run(shell+" "+flags, func(t *testing.T) { testShellRecipe(t, shell, flags) })
		}
	}
}

func testShellRecipe(t *testing.T, shell, flags string) {
	cli, err := exec.LookPath("redis-cli")
	if err != nil {
		t.Skipf("no redis-cli: %v", err)
	}
	script := regexp.MustCompile("(?s)```sh\n(#!/bin/sh\n.*?)```").FindStringSubmatch(readPage(t, filepath.Join("docs", "recipes.md")))
	require.NotNil(t, script)
	server := redisserver.Start(t)
	_, port, err := net.SplitHostPort(server.Addr())
	require.NoError(t, err)
	folder := t.TempDir()
	for name, text := range map[string]string{
		"deploy.sh": script[1],
		"redis-cli": "#!/bin/sh\nexec " + cli + " -p " + port + " \"$@\"\n",
		"deploy":    "#!/bin/sh\nredis-cli EXISTS lock:deploy\neval \"$THEN\"\n",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(folder, name), []byte(text), 0o700))
	}
	run := func(then string) (string, int) {
		cmd := exec.CommandContext(t.Context(), shell, flags, "export SCRIPT=$$; . ./deploy.sh")
		cmd.Dir, cmd.Env = folder, append(os.Environ(), "THEN="+then, "PATH="+folder+string(os.PathListSeparator)+os.Getenv("PATH"))
		out, _ := cmd.CombinedOutput()
		return strings.TrimSpace(string(out)), cmd.ProcessState.ExitCode()
	}
	locker := redislock.New(server.Client(t))

	out, status := run("")
	require.Equal(t, "1", out, "the command ran without the lock")
	require.Zero(t, status)
	lock, err := locker.TryAcquire(t.Context(), "deploy", time.Minute)
	require.NoError(t, err, "the script kept the lock")

	out, status = run("")
	require.Equal(t, 75, status, out)
	require.NoError(t, lock.Release(t.Context()), "the script released another holder's lock")

	for then, want := range map[string]struct {
		status int
		held   bool
	}{
		"exit 1":       {1, false},
		"exit 3":       {3, false},
		"exit 255":     {255, false}, // as from ssh
		"kill $$":      {143, true},
		"exit 124":     {124, true}, // as after a timeout
		"kill $SCRIPT": {-1, true},
	} {
		server.Do(t, "DEL", "lock:deploy")
		_, status = run(then)
		require.Equal(t, want.status, status, then)
		info, err := locker.Inspect(t.Context(), "deploy")
		require.NoError(t, err)
		require.Equal(t, want.held, info.Held, then)
	}

	server.Do(t, "DEL", "lock:deploy")
	out, status = run("redis-cli SHUTDOWN NOSAVE; exit 0")
	require.Zero(t, status, "a failed release hid that the deploy is done: %s", out)
	out, status = run("")
	require.Equal(t, 75, status, out)
}
