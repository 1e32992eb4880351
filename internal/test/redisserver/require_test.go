package redisserver

import (
	"flag"
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
)

// A verdict is a testing.TB that records the first call that would end a test.
type verdict struct {
	testing.TB
	text string
}

func (v *verdict) Fatalf(format string, args ...any) { v.end("fail: "+format, args) }

func (v *verdict) Skipf(format string, args ...any) { v.end("skip: "+format, args) }

func (v *verdict) end(format string, args []any) {
	if v.text == "" {
		v.text = fmt.Sprintf(format, args...)
	}
}

// setShort overrides -short until the test ends. The test must not be parallel.
func setShort(t *testing.T, short bool) {
	set := func(v bool) { require.NoError(t, flag.Set("test.short", strconv.FormatBool(v))) }
	was := testing.Short()
	t.Cleanup(func() { set(was) })
	set(short)
}

// CI relies on the failure, or it would pass without running a server test.
func TestMissingServerSkipsUnlessRequired(t *testing.T) {
	setShort(t, false)
	t.Setenv("PATH", "")
	t.Setenv(EnvBinary, "")
	for required, want := range map[string]string{"": "skip", "1": "fail"} {
		t.Setenv(EnvRequire, required)
		v := &verdict{TB: t}
		Binary(v)
		require.Regexp(t, "^"+want+": .*no redis-server.*install it", v.text)
	}
}

func TestShortSkipsServersAndSlowTests(t *testing.T) {
	t.Setenv(EnvBinary, os.Args[0])
	t.Setenv(EnvRequire, "1")
	t.Setenv(EnvLong, "1")
	gates := map[string]func(testing.TB){"SkipIfShort": SkipIfShort, "Long": Long}
	if signals {
		gates["Binary"] = func(t testing.TB) { Binary(t) }
	}
	for short, want := range map[bool]string{false: "", true: "skip: skipped with -short"} {
		setShort(t, short)
		for name, gate := range gates {
			v := &verdict{TB: t}
			gate(v)
			require.Equal(t, want, v.text, name)
		}
	}
}
