package docs

import (
	"errors"
	"go/ast"
	"go/constant"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// limits maps each row of the table in docs/usage.md to the constants behind
// its numbers, in order. Each is written as directory/name.
var limits = map[string][]string{
	"`MinTTL`":                            {"MinTTL"},
	"Longest TTL (more is capped)":        {"internal/protocol/MaxLease"},
	"`MaxName`":                           {"MaxName"},
	"`MaxNames`":                          {"MaxNames"},
	"`MaxPattern`":                        {"MaxPattern"},
	"`MaxMetadata`":                       {"MaxMetadata"},
	"Default fence retention":             {"defaultFenceRetention"},
	"Default poll interval":               {"defaultPollInterval"},
	"Attempts before reporting an outage": {"internal/transport/MaxAttempts"},
	"Reply timeout":                       {"internal/backend/minReplyTimeout", "internal/backend/maxReplyTimeout"},
	"Default node timeout":                {"internal/redlock/nodeTimeoutsPerTTL", "internal/redlock/minNodeTimeout", "internal/redlock/maxNodeTimeout"},
	"Retries after a majority missed that timeout":     {"internal/redlock/retryTimeouts", "internal/redlock/lastTryTimeouts"},
	"`WithLock` release timeout":                       {"finishGrace", "finishLimit"},
	"Wait for a reply after the `WithWait` limit":      {"replyGrace"},
	"Wait for a withdrawal":                            {"withdrawGrace"},
	"Repeats of a release after an unanswered request": {"internal/cleanup/RepeatPeriod"},
	"Wait for a call's own log record":                 {"internal/dispatch/waitLimit"},
	"Backlog of log records":                           {"internal/dispatch/Capacity"},
	"Backlog of events":                                {"maxEventBacklog"},
	"Requests of a set in flight":                      {"internal/window/Size", "internal/window/QuorumSize"},
}

func TestPageLimits(t *testing.T) {
	rows := tableRows("Value", readPage(t, "docs/usage.md"))
	require.Len(t, rows, len(limits))
	scopes, imports := make(map[string]*types.Scope), timeImporter{importer.ForCompiler(token.NewFileSet(), "source", nil)}
	for _, row := range rows {
		require.Contains(t, limits, row[0])
		var want []int64
		for _, ref := range limits[row[0]] {
			dir, name := path.Split(ref)
			if scopes[dir] == nil {
				scopes[dir] = packageScope(t, dir, imports)
			}
			c, ok := scopes[dir].Lookup(name).(*types.Const)
			require.True(t, ok, "%s is not a constant", ref)
			value, ok := constant.Int64Val(c.Val())
			require.True(t, ok, "cannot evaluate %s", ref)
			want = append(want, value)
		}
		assert.Equal(t, want, quantities(t, row[1]), row[0])
	}
}

// quantities returns the numbers in text, with durations in nanoseconds and
// sizes in bytes.
func quantities(t *testing.T, text string) (values []int64) {
	t.Helper()
	units := map[string]int64{
		"KiB":   1 << 10,
		"MiB":   1 << 20,
		"ms":    int64(time.Millisecond),
		"s":     int64(time.Second),
		"h":     int64(time.Hour),
		"years": int64(365 * 24 * time.Hour),
	}
	for _, m := range regexp.MustCompile(`(\d[\d,]*) ?(\pL*)`).FindAllStringSubmatch(text, -1) {
		n, err := strconv.ParseInt(strings.ReplaceAll(m[1], ",", ""), 10, 64)
		require.NoError(t, err)
		values = append(values, n*max(units[m[2]], 1))
	}
	return values
}

// packageScope type-checks the package in dir to reach its unexported
// constants. It ignores the errors that missing imports cause elsewhere.
func packageScope(t *testing.T, dir string, imports types.Importer) *types.Scope {
	t.Helper()
	paths, err := filepath.Glob(dir + "*.go")
	require.NoError(t, err)
	fset := token.NewFileSet()
	var files []*ast.File
	for _, name := range slices.DeleteFunc(paths, isTest) {
		file, err := parser.ParseFile(fset, name, nil, parser.SkipObjectResolution)
		require.NoError(t, err)
		files = append(files, file)
	}
	config := types.Config{Importer: imports, IgnoreFuncBodies: true, Error: func(error) {}}
	pkg, _ := config.Check(dir, fset, files, nil)
	return pkg.Scope()
}

// A timeImporter loads only package time, which is all that the limits need.
type timeImporter struct{ types.Importer }

func (i timeImporter) Import(name string) (*types.Package, error) {
	if name != "time" {
		return nil, errors.ErrUnsupported
	}
	return i.Importer.Import(name)
}
