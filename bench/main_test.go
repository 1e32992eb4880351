package main

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"io"
	"math"
	"net"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestMain(m *testing.M) {
	// Faulty locks, which the measurements must expose.
	for id, acquire := range map[string]func() error{
		"test-overlap": func() error { return nil },
		"test-starve":  func() error { select {} },
		"test-fail":    func() error { return errors.New("injected") },
	} {
		adapters[id] = adapter{title: id, open: func(spec) (locker, error) {
			return locker{acquire: func(context.Context, []string) (lock, error) {
				return releaseFunc(func(context.Context) error { return nil }), acquire()
			}}, nil
		}}
	}
	runIfWorker()
	m.Run()
}

func testRunner(t *testing.T) *runner {
	t.Helper()
	if testing.Short() {
		t.Skip("skipped with -short")
	}
	r, err := newRunner(t.Context())
	if errors.Is(err, exec.ErrNotFound) && os.Getenv("CI") == "" {
		t.Skip(err)
	}
	require.NoError(t, err)
	t.Cleanup(r.close)
	return r
}

// eventually calls try with longer and longer durations until it succeeds,
// which is quick on an idle machine and reliable on a busy one.
func eventually(t *testing.T, try func(duration time.Duration) bool) {
	t.Helper()
	for duration := 50 * time.Millisecond; !try(duration); duration *= 3 {
		require.Less(t, duration, 4*time.Second, "condition not met")
	}
}

func TestEveryScenarioFillsItsColumns(t *testing.T) {
	r := testRunner(t)
	for _, sc := range scenarios {
		t.Run(sc.id, func(t *testing.T) {
			sc.rounds, sc.rows = 1, []spec{sc.rows[0], sc.rows[len(sc.rows)-1]}
			eventually(t, func(duration time.Duration) bool {
				for i := range sc.rows {
					s := &sc.rows[i]
					s.WarmUp, s.Duration = 0, duration
					s.Processes, s.Count = min(s.Processes, 2), min(s.Count, 20)
				}
				var out strings.Builder
				require.NoError(t, r.report(t.Context(), &out, []scenario{sc}))
				require.Contains(t, out.String(), "| "+label(sc.rows[1])+" | ")
				return !strings.Contains(out.String(), "–") && !strings.Contains(out.String(), "failed")
			})
		})
	}
}

func TestFaultyLocksAreExposed(t *testing.T) {
	r := testRunner(t)
	for id, exposed := range map[string]func(sample, error) bool{
		"test-overlap": func(_ sample, err error) bool { return errors.Is(err, errOverlap) },
		"test-starve":  func(m sample, _ error) bool { return m[throughput] == 0 && m[worstWait] > 25 },
		"test-fail":    func(sample, error) bool { return strings.Contains(strings.Join(r.warnings, ""), "injected") },
	} {
		t.Run(id, func(t *testing.T) {
			eventually(t, func(duration time.Duration) bool {
				s := spec{Processes: 2, Contended: true, Hold: 5 * time.Millisecond, Pause: time.Millisecond, Duration: duration}
				return exposed(r.measure(t.Context(), r.self, s.rows(id)[0]))
			})
		})
	}
}

// Every adapter must pay the network's delay, and must list exactly the
// commands that MONITOR attributes to its client rather than to scripts.
func TestAdaptersAreMeasuredAlike(t *testing.T) {
	const delay = 5 * time.Millisecond
	entry := regexp.MustCompile(`^\S+ \[\d+ (\S+)\] "([^"]+)"`)
	setup := []string{"hello", "client", "command", "cluster", "info", "flushall"}
	r := testRunner(t)
	for id, a := range adapters {
		if strings.HasPrefix(id, "test-") {
			continue
		}
		t.Run(id, func(t *testing.T) {
			conn, err := net.Dial("tcp", r.servers[0].addr)
			require.NoError(t, err)
			defer conn.Close()
			require.NoError(t, conn.SetDeadline(time.Now().Add(time.Minute)))
			// The runner disconnects every client that is not a subscriber.
			send(t, conn, "HELLO 3\r\nSUBSCRIBE keep\r\nMONITOR\r\n")
			log := bufio.NewScanner(conn)
			for log.Text() != "+OK" {
				require.True(t, log.Scan())
			}
			eventually(t, func(duration time.Duration) bool {
				s := spec{Network: network{Min: delay, Max: delay}, Processes: 2, Contended: true, Duration: 2 * duration}
				if id == "redislock-shared" {
					s.Limit = s.Processes
				}
				m, err := r.measure(t.Context(), r.self, s.rows(id)[0])
				require.NoError(t, err)
				require.Less(t, m[throughput], 3/delay.Seconds())
				return m[throughput] > 0 && m[commands] > 0
			})
			require.NoError(t, r.servers[0].admin.Echo(t.Context(), "end").Err())
			counted := slices.Concat(commonCommands, a.commands)
			for {
				require.True(t, log.Scan())
				m := entry.FindStringSubmatch(strings.ToLower(log.Text()))
				require.NotNil(t, m)
				switch source, command := m[1], m[2]; {
				case command == "echo":
					return
				case source == "lua":
					require.NotContains(t, counted, command)
				case !slices.Contains(setup, command):
					require.Contains(t, counted, command)
				}
			}
		})
	}
}

func TestPoolLimitsNoCaller(t *testing.T) {
	t.Setenv("GOMAXPROCS", "1") // makes the default pool of the workers small
	r := testRunner(t)
	s := free(network{Min: 20 * time.Millisecond, Max: 20 * time.Millisecond}, 64).rows("bsm")[0]
	eventually(t, func(duration time.Duration) bool {
		s.Duration = duration
		m, err := r.measure(t.Context(), r.self, s)
		require.NoError(t, err)
		return m[openConns] >= float64(s.Goroutines)
	})
}

func TestCompare(t *testing.T) {
	r := testRunner(t)
	selected, err := config{base: "..", scenarios: []string{"hot"}, rounds: 1}.selection()
	require.NoError(t, err)
	var out strings.Builder
	require.NoError(t, r.compare(t.Context(), &out, r.self, selected))
	require.Regexp(t, "`hot` redislock .* → ", out.String())
	require.NotContains(t, out.String(), "bsm")

	_, err = r.buildAgainst(t.Context(), t.TempDir())
	require.ErrorContains(t, err, "go.mod", "the build must use the given checkout")
}

func TestBadFlags(t *testing.T) {
	for args, want := range map[string]string{
		"-scenario hot,nope":               `unknown name "nope"`,
		"-adapters nope":                   `unknown name "nope"`,
		"-rounds -1":                       "-rounds",
		"-duration 1h":                     "-duration",
		"-scenario quorum -adapters bsm":   "no rows",
		"-chart wait.txt":                  ".svg or .png",
		"-chart wait.svg -scenario hot":    "needs the scenario",
		"-chart wait.svg -base ..":         "cannot be combined",
		"-chart missing/wait.svg":          "missing",
		"-scenario fence -base ..":         "compares speed",
		"-scenario hot,semaphore -base ..": "semaphore has no rows",
	} {
		var c config
		flags := c.flags(flag.ContinueOnError)
		flags.SetOutput(io.Discard)
		err := flags.Parse(strings.Fields(args))
		if err == nil {
			err = run(t.Context(), c, io.Discard)
		}
		require.ErrorContains(t, err, want, args)
	}
}

func TestStatistics(t *testing.T) {
	res := result{Sections: []float64{100, 0}, Finished: 80, Mallocs: 7}
	for i := range 100 {
		res.Waits = append(res.Waits, time.Duration(100-i)*time.Second)
	}
	require.Equal(t, sample{
		throughput: 50, finished: 40, cycleTime: 20000, commands: 3, serverTime: 10, connections: 2,
		callerTime: 40, redisCPU: 5000,
		allocations: 7, fairness: 0.5, medianWait: 50000, p99Wait: 99000, worstWait: 100000,
	}, newSample(res, usage{commands: 300, micros: 1000, connections: 4, cpu: 0.5}, 2*time.Second))

	rounds := series{{throughput: 8, worstWait: 1}, {throughput: 1, worstWait: 9}, {throughput: 2, worstWait: 2}}
	require.Equal(t, 2.0, rounds.summary(throughput))
	require.Equal(t, 9.0, rounds.summary(worstWait))
	require.Equal(t, "2.00 (0.50 to 4.00)", formatSpeed(spec{}, rounds, slices.Repeat(series{{throughput: 4}}, 3)))
	require.Equal(t, "3.00 (3.00 to 3.00)", formatSpeed(spec{Rate: 1}, series{{medianWait: 6}}, series{{medianWait: 2}}))
}

func TestFormatNumber(t *testing.T) {
	for v, want := range map[float64]string{
		0: "0", 1.234: "1.23", 12.34: "12.3", -123: "-123", 999.9: "1,000", 1234567: "1,234,567", math.Inf(1): "–",
	} {
		require.Equal(t, want, formatNumber(v))
	}
}
