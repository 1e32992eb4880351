package alerts

import (
	"encoding/json"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/test/fakeredis"
)

func TestDashboardShowsTheSameByOTLP(t *testing.T) {
	text, err := os.ReadFile("../../../prometheus/dashboard.json")
	require.NoError(t, err)
	var dashboard struct {
		Panels []struct{ Targets []struct{ Expr string } }
	}
	require.NoError(t, json.Unmarshal(text, &dashboard))
	require.NotEmpty(t, dashboard.Panels)

	s := scenario{workload: job(12 * time.Second), length: 8 * time.Minute, fault: func(r *fakeredis.Redis) { r.Del("lock:a") }}
	var checks []object
	for _, panel := range dashboard.Panels {
		for _, target := range panel.Targets {
			query := func(route string) string {
				return strings.NewReplacer("$__rate_interval", "5m", "$__range", "1h", "$job", route, "$name", ".*").Replace(target.Expr)
			}
			// The order of a sum varies, and a quantile without samples is NaN.
			differences := fmt.Sprintf("abs((%[1]s) - (%[2]s)) > 1e-6 or ((%[1]s) unless (%[2]s)) or ((%[2]s) unless (%[1]s))",
				query("otel"), query("otlp"))
			checks = append(checks, s.expectation(differences, "", false))
		}
	}
	s.evaluate(t, checks...)
}
