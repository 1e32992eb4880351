package main

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

func read(t *testing.T, file string) []byte {
	t.Helper()
	text, err := os.ReadFile(file)
	require.NoError(t, err)
	return text
}

type rule struct {
	Alert       string            `yaml:"alert,omitempty"`
	Record      string            `yaml:"record,omitempty"`
	Expr        string            `yaml:"expr"`
	Annotations map[string]string `yaml:"annotations,omitempty"`
}

type group struct {
	Name  string `yaml:"name"`
	Rules []rule `yaml:"rules"`
}

type rules struct {
	Groups []group `yaml:"groups"`
}

func alerts(t *testing.T) []rule {
	t.Helper()
	var file rules
	require.NoError(t, yaml.Unmarshal(read(t, "../alerts.yml"), &file))
	require.Len(t, file.Groups, 1)
	return file.Groups[0].Rules
}

// queries returns the dashboard's queries as rules, with legends as
// annotations.
func queries(t *testing.T) (all []rule) {
	t.Helper()
	var dashboard struct {
		Panels []struct {
			Targets []struct{ Expr, LegendFormat string }
		}
	}
	require.NoError(t, json.Unmarshal(read(t, "../dashboard.json"), &dashboard))
	variables := strings.NewReplacer("$__rate_interval", "1m", "$__range", "1h", "$job", ".*", "$name", ".*")
	for _, panel := range dashboard.Panels {
		require.NotEmpty(t, panel.Targets)
		for _, target := range panel.Targets {
			all = append(all, rule{
				Record: "query", Expr: variables.Replace(target.Expr), Annotations: map[string]string{"legend": target.LegendFormat},
			})
		}
	}
	return all
}

// samples holds the label values in a scrape, by metric and label name.
type samples map[string]map[string][]string

var (
	sample = regexp.MustCompile(`(?m)^(\w+)(?:\{(.*)\})? `)
	// otelLabel matches a label as OpenTelemetry spells it.
	otelLabel = regexp.MustCompile(`\bredislock_(name|outcome|reason|via)\b`)
	selector  = regexp.MustCompile(`\b(redislock_\w+)(?:\{([^}]*)\})?`)
	matcher   = regexp.MustCompile(`(\w+)(?:=~|!~|!=|=)"([^"]*)"`)
	grouping  = regexp.MustCompile(`\bby \(([^)]*)\)`)
	template  = regexp.MustCompile(`(?:\$labels\.|\{\{)(\w+)`)
)

func parse(scrape string) samples {
	all := make(samples)
	for _, m := range sample.FindAllStringSubmatch(scrape, -1) {
		if all[m[1]] == nil {
			all[m[1]] = map[string][]string{"job": nil, "instance": nil} // Prometheus adds them
		}
		for _, label := range matcher.FindAllStringSubmatch(m[2], -1) {
			all[m[1]][label[1]] = append(all[m[1]][label[1]], label[2])
		}
	}
	return all
}

// requireKnown checks that s contains every metric, label and label value that
// r refers to.
func (s samples) requireKnown(t *testing.T, r rule) {
	t.Helper()
	r.Expr = otelLabel.ReplaceAllString(r.Expr, "$1")
	labels := make(map[string]bool)
	metrics := selector.FindAllStringSubmatch(r.Expr, -1)
	require.NotEmpty(t, metrics, r.Expr)
	for _, m := range metrics {
		require.Contains(t, s, m[1], r.Expr)
		for label := range s[m[1]] {
			labels[label] = true
		}
		for _, match := range matcher.FindAllStringSubmatch(m[2], -1) {
			require.Contains(t, s[m[1]], match[1], r.Expr)
			for value := range strings.SplitSeq(match[2], "|") {
				require.True(t, value == ".*" || slices.Contains(s[m[1]][match[1]], value), "%s: %s", r.Expr, value)
			}
		}
	}
	groups := make(map[string]bool)
	for _, m := range grouping.FindAllStringSubmatch(r.Expr, -1) {
		for label := range strings.SplitSeq(m[1], ", ") {
			require.True(t, labels[label], "%s: %s", r.Expr, label)
			groups[label] = true
		}
	}
	for _, text := range r.Annotations {
		for _, m := range template.FindAllStringSubmatch(text, -1) {
			require.True(t, groups[m[1]], "%s: %s", text, m[1])
		}
	}
}

// The dashboard, alerts and docs must match the exported metrics.
func TestQueriesMatchExportedMetrics(t *testing.T) {
	url := start(t)
	var text string
	require.EventuallyWithT(t, func(c *assert.CollectT) {
		text = scrape(c, url)
		require.Contains(c, text, `name="order"`)
	}, 2*time.Minute, 200*time.Millisecond)
	served := parse(text)
	for _, r := range slices.Concat(alerts(t), queries(t)) {
		served.requireKnown(t, r)
	}

	page := string(read(t, "../../docs/telemetry.md"))
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (\w+) `).FindAllStringSubmatch(text, -1) {
		require.Contains(t, page, "`"+m[1]+"`")
	}
	for _, alert := range alerts(t) {
		require.Contains(t, page, "`"+alert.Alert+"`")
	}
}

func TestAlertTestsCoverBothStates(t *testing.T) {
	var file struct {
		Tests []struct {
			Cases []struct {
				Alert    string `yaml:"alertname"`
				Expected []any  `yaml:"exp_alerts"`
			} `yaml:"alert_rule_test"`
		}
	}
	require.NoError(t, yaml.Unmarshal(read(t, "../alerts_test.yml"), &file))
	seen := make(map[string]map[bool]bool)
	for _, test := range file.Tests {
		for _, c := range test.Cases {
			if seen[c.Alert] == nil {
				seen[c.Alert] = make(map[bool]bool)
			}
			seen[c.Alert][len(c.Expected) > 0] = true
		}
	}
	for _, alert := range alerts(t) {
		require.Len(t, seen[alert.Alert], 2, alert.Alert)
	}
	require.Len(t, seen, len(alerts(t)), "a test refers to an unknown alert")
}

// promtool parses every expression and runs the alert tests.
func TestPromtoolAcceptsRules(t *testing.T) {
	promtool, err := exec.LookPath("promtool")
	if err != nil {
		t.Skipf("cannot check the rules: %v (Debian: prometheus)", err)
	}
	all := queries(t)
	for i := range all {
		all[i].Annotations = nil // recording rules have none
	}
	text, err := yaml.Marshal(rules{Groups: []group{{Name: "dashboard", Rules: all}}})
	require.NoError(t, err)
	dashboard := filepath.Join(t.TempDir(), "dashboard.yml")
	require.NoError(t, os.WriteFile(dashboard, text, 0o600))
	for _, arguments := range [][]string{
		{"check", "rules", dashboard},
		{"check", "rules", "../alerts.yml"},
		{"test", "rules", "../alerts_test.yml"},
	} {
		out, err := exec.CommandContext(t.Context(), promtool, arguments...).CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
}
