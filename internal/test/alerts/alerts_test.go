package alerts

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/retry"
	"github.com/redislock/redislock/internal/test/fakeredis"
	"github.com/redislock/redislock/leader"
	"github.com/redislock/redislock/schedule"
)

const (
	rulesFile = "../../../prometheus/alerts.yml"
	ttl       = time.Minute
	faultTime = 5*time.Minute + 5*time.Second
)

// A workload is what each host does until ctx ends.
type workload func(ctx context.Context, lk *redislock.Locker) error

func work(ctx context.Context, d time.Duration) error {
	retry.Sleep(ctx, d)
	return ctx.Err()
}

// job runs once a minute on one host, and takes d.
func job(d time.Duration) workload {
	return func(ctx context.Context, lk *redislock.Locker) error {
		return schedule.Run(ctx, lk, "a", schedule.Every(time.Minute), ttl,
			func(ctx context.Context, _ time.Time, _ *redislock.Lock) error { return work(ctx, d) })
	}
}

// terms makes each leader step down after d.
func terms(d time.Duration) workload {
	return func(ctx context.Context, lk *redislock.Locker) error {
		return leader.New(lk, "a", ttl).Run(ctx, func(ctx context.Context, _ int64) error { return work(ctx, d) })
	}
}

// sections makes every host hold the lock for d, at the start of each minute.
func sections(d time.Duration) workload {
	return func(ctx context.Context, lk *redislock.Locker) error {
		for work(ctx, time.Until(schedule.Every(time.Minute).Next(time.Now()))) == nil {
			err := lk.WithLock(ctx, "a", ttl, func(ctx context.Context, _ *redislock.Lock) error { return work(ctx, d) })
			if err != nil {
				return err
			}
		}
		return ctx.Err()
	}
}

type scenario struct {
	name     string
	workload workload
	length   time.Duration
	interval time.Duration          // of scrapes and evaluations; a minute by default
	quorum   bool                   // there are two more servers, which stay well
	oneHost  bool                   // only the first host uses the server that fails
	options  []redislock.Option     // of each Locker
	setup    func(*fakeredis.Redis) // runs before the hosts start
	fault    func(*fakeredis.Redis) // strikes at faultTime
	fires    string                 // the only alert that does, if any
	named    bool                   // the alert has the label name
}

func (s scenario) scrapeInterval() time.Duration { return cmp.Or(s.interval, time.Minute) }

var scenarios = []scenario{
	{name: "healthy job", workload: job(12 * time.Second), length: 2 * time.Hour},
	{name: "healthy election", workload: terms(4 * time.Minute), length: 30 * time.Minute},
	{name: "lasting leader", workload: terms(24 * time.Hour), length: 70 * time.Minute},
	{name: "short waits", workload: sections(time.Second), length: 30 * time.Minute},
	{name: "long waits", workload: sections(12 * time.Second), length: 30 * time.Minute, fires: "RedislockWaitsLong", named: true},
	{name: "hung job", workload: job(24 * time.Hour), length: 70 * time.Minute, fires: "RedislockJobHangs", named: true},
	{
		name: "deleted lock", workload: job(12 * time.Second), length: 15 * time.Minute, fires: "RedislockLost", named: true,
		fault: func(r *fakeredis.Redis) { r.Del("lock:a") },
	},
	{
		name: "outage", workload: job(time.Second), length: 15 * time.Minute, fires: "RedislockUnavailable",
		fault: func(r *fakeredis.Redis) { r.Net.Down() },
	},
	{
		name: "lost server", quorum: true, workload: terms(24 * time.Hour), length: 8 * time.Minute, fires: "RedislockServerFails",
		fault: func(r *fakeredis.Redis) { r.Net.Down() },
	},
	{
		name: "every other renewal fails", workload: terms(24 * time.Hour), length: 15 * time.Minute, fires: "RedislockRenewalsFail",
		fault: func(r *fakeredis.Redis) {
			var renewals atomic.Int32
			r.FailWith(func(op string) string {
				if op == "extend" && renewals.Add(1)%2 == 0 {
					return "BUSY Redis is busy running a script"
				}
				return ""
			})
		},
	},
	{
		name: "no channels", workload: job(2 * time.Second), length: 30 * time.Minute, fires: "RedislockPolls",
		setup: func(r *fakeredis.Redis) {
			r.OnCommand(func(cmd string, _ ...string) string {
				if cmd == "SUBSCRIBE" {
					return "NOPERM this user has no permissions to access one of the channels used as arguments"
				}
				return ""
			})
		},
	},
}

func newLocker(t *testing.T, servers []*fakeredis.Redis, opts []redislock.Option) *redislock.Locker {
	if len(servers) == 1 {
		return redislock.New(servers[0].Connect(), opts...)
	}
	var clients []redislock.Client
	for _, r := range servers {
		clients = append(clients, r.Connect())
	}
	lk, err := redislock.NewQuorum(clients, opts...)
	require.NoError(t, err)
	return lk
}

// run returns the series that three hosts produce.
func (s scenario) run(t *testing.T) (series []map[string]string) {
	fakeredis.Run(t, func(t *testing.T, r *fakeredis.Redis) {
		ctx, stop := context.WithCancel(t.Context())
		var hosts sync.WaitGroup
		defer hosts.Wait()
		defer stop()
		if s.setup != nil {
			s.setup(r)
		}
		servers := []*fakeredis.Redis{r}
		if s.quorum {
			servers = append(servers, fakeredis.New(t), fakeredis.New(t))
		}
		scraper := newScraper(t)
		for i := range 3 {
			if s.oneHost && i == 1 {
				servers = []*fakeredis.Redis{fakeredis.New(t)}
			}
			lk := newLocker(t, servers, append(scraper.addHost(i), s.options...))
			hosts.Go(func() {
				if err := s.workload(ctx, lk); ctx.Err() == nil {
					t.Errorf("host %d stopped: %v", i, err)
				}
			})
		}
		if s.fault != nil {
			time.AfterFunc(faultTime, func() { s.fault(r) })
		}
		time.Sleep(time.Second / 2) // scrape while the jobs run
		for range s.length/s.scrapeInterval() + 1 {
			scraper.scrape()
			time.Sleep(s.scrapeInterval())
		}
		series = scraper.inputSeries()
	})
	return series
}

type object = map[string]any

// expectation returns a promtool test that expr yields 1 for each route, with
// the given further labels, or that it yields nothing.
func (s scenario) expectation(expr, labels string, present bool) object {
	var samples []object
	for _, route := range routes {
		if present {
			samples = append(samples, object{"labels": fmt.Sprintf("{job=%q,%s}", route, labels), "value": 1})
		}
	}
	return object{"expr": expr, "eval_time": s.length.String(), "exp_samples": samples}
}

// evaluate runs the scenario and has promtool check the expectations.
func (s scenario) evaluate(t *testing.T, expectations ...object) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skipf("cannot evaluate the rules: %v (Debian: prometheus)", err)
	}
	rules, err := filepath.Abs(rulesFile)
	require.NoError(t, err)
	hasSamples := s.expectation(`group by (job) (redislock_locks_acquired_total > 0)`, "", true)
	text, err := json.Marshal(object{ // JSON is YAML
		"rule_files": []string{rules}, "evaluation_interval": s.scrapeInterval().String(),
		"tests": []object{{
			"interval": s.scrapeInterval().String(), "input_series": s.run(t),
			"promql_expr_test": append(expectations, hasSamples),
		}},
	})
	require.NoError(t, err)
	file := filepath.Join(t.TempDir(), "test.yml")
	require.NoError(t, os.WriteFile(file, text, 0o600))
	out, err := exec.CommandContext(t.Context(), promtool, "test", "rules", file).CombinedOutput()
	require.NoError(t, err, "%s", out)
}

const everFired = `group by (job, alertname, name) (count_over_time(ALERTS{alertstate="firing"}[1d]))`

func TestAlertsFireOnlyForTrouble(t *testing.T) {
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			labels := fmt.Sprintf("alertname=%q", s.fires)
			if s.named {
				labels += `,name="a"`
			}
			s.evaluate(t, s.expectation(everFired, labels, s.fires != ""))
		})
	}
}

func TestEveryAlertHasScenario(t *testing.T) {
	rules, err := os.ReadFile(rulesFile)
	require.NoError(t, err)
	alerts := regexp.MustCompile(`- alert: (\w+)`).FindAllStringSubmatch(string(rules), -1)
	require.NotEmpty(t, alerts)
	for _, m := range alerts {
		require.True(t, slices.ContainsFunc(scenarios, func(s scenario) bool { return s.fires == m[1] }), m[1])
	}
}
