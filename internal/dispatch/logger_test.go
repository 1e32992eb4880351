package dispatch

import (
	"fmt"
	"log/slog"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/fakeredis"
	_ "github.com/redislock/redislock/internal/test/onethread"
)

func TestLoggerPreservesOrderAndTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, start := &fakeredis.Log{}, time.Now()
		var times []time.Duration
		logger := NewLogger(log.Logger(func(r slog.Record) {
			times = append(times, r.Time.Sub(start)) // handler calls do not overlap
			time.Sleep(time.Second)
		}))
		for i := range 100 {
			logger.Warn("line", "number", i)
			time.Sleep(10 * time.Millisecond)
		}
		time.Sleep(100 * time.Second)
		synctest.Wait()
		require.Equal(t, 100, log.Count())
		for i, line := range log.Lines {
			require.Equal(t, fmt.Sprintf("WARN line number=%d", i), line)
			require.Equal(t, time.Duration(i)*10*time.Millisecond, times[i], "a record should carry the time of the call")
		}
		require.Empty(t, fakeredis.LibraryGoroutines())
	})
}

// A handler that panics or calls Goexit loses only the current record.
func TestLoggerSurvivesHandlerPanic(t *testing.T) {
	for name, fail := range map[string]func(){"panic": func() { panic("handler failed") }, "Goexit": runtime.Goexit} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				log, n := &fakeredis.Log{}, 0
				logger := NewLogger(log.Logger(func(slog.Record) {
					if n++; n == 2 {
						fail()
					}
				}))
				for i := range 3 {
					logger.Warn("line", "number", i)
				}
				synctest.Wait()
				require.Equal(t, []string{"WARN line number=0", "WARN line number=2"}, log.Lines)
				logger.Warn("line", "number", 3)
				synctest.Wait()
				require.Len(t, log.Lines, 3)
				require.Empty(t, fakeredis.LibraryGoroutines())
			})
		})
	}
}

func TestLoggerBacklogIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &fakeredis.Log{}
		logger := NewLogger(log.Logger(func(slog.Record) { time.Sleep(time.Millisecond) }))
		for i := range Capacity + 1 + 7 {
			logger.Warn("line", "number", i)
			if i == 0 {
				synctest.Wait() // let the handler take the first record
			}
		}
		time.Sleep((Capacity + 10) * time.Millisecond)
		synctest.Wait()
		require.Len(t, log.Lines, Capacity+2)
		require.Contains(t, log.Lines[Capacity+1], "lines=7")
		require.Empty(t, fakeredis.LibraryGoroutines())
	})
}
