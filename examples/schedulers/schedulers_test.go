package schedulers

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/go-co-op/gocron/v2"
	"github.com/google/uuid"
	"github.com/robfig/cron/v3"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/leader"
	"github.com/redislock/redislock/redislocktest"
)

const period = 5 * time.Minute

func startGocron(t *testing.T, opt gocron.SchedulerOption) gocron.Scheduler {
	s, err := gocron.NewScheduler(opt)
	require.NoError(t, err)
	s.Start()
	t.Cleanup(func() { require.NoError(t, s.Shutdown()) })
	return s
}

// schedulers maps each library to a function that schedules job to start late
// by delay.
var schedulers = map[string]func(t *testing.T, lk *redislock.Locker, delay time.Duration, job Job){
	"gocron": func(t *testing.T, lk *redislock.Locker, delay time.Duration, job Job) {
		late := gocron.WithEventListeners(gocron.BeforeJobRuns(func(uuid.UUID, string) { time.Sleep(delay) }))
		_, err := AddToGocron(startGocron(t, gocron.WithGlobalJobOptions(late)), lk, job)
		require.NoError(t, err)
	},
	"cron": func(t *testing.T, lk *redislock.Locker, delay time.Duration, job Job) {
		c := cron.New(cron.WithChain(func(j cron.Job) cron.Job {
			return cron.FuncJob(func() { time.Sleep(delay); j.Run() })
		}))
		_, err := AddToCron(t.Context(), c, lk, job)
		require.NoError(t, err)
		c.Start()
		t.Cleanup(func() { <-c.Stop().Done() })
	},
}

func TestEachTickCompletesOnce(t *testing.T) {
	for name, start := range schedulers {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := redislocktest.New(t)
				var started, completed atomic.Int32
				causes := make(chan error, 1)
				for i := range time.Duration(3) {
					start(t, redislock.New(r.Client()), i*period/6, func(ctx context.Context, _ *redislock.Lock) error {
						if started.Add(1) == 4 {
							r.Lose("report")
							<-ctx.Done()
							causes <- context.Cause(ctx)
							return ctx.Err()
						}
						completed.Add(1)
						return nil
					})
				}
				time.Sleep(period / 2)
				for tick := 1; tick <= 10; tick++ {
					time.Sleep(period)
					require.EqualValues(t, tick, completed.Load())
				}
				require.ErrorIs(t, <-causes, redislock.ErrLost)
			})
		})
	}
}

func TestElectionIsGocronElector(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := redislocktest.New(t)
		var runs atomic.Int32
		for range 3 {
			e := leader.New(redislock.New(r.Client()), "scheduler", time.Minute)
			go e.Run(t.Context(), func(ctx context.Context, _ int64) error { <-ctx.Done(); return nil })
			_, err := startGocron(t, gocron.WithDistributedElector(e)).NewJob(gocron.DurationJob(time.Second), gocron.NewTask(func() { runs.Add(1) }))
			require.NoError(t, err)
		}
		time.Sleep(10500 * time.Millisecond)
		require.EqualValues(t, 10, runs.Load())
	})
}
