package redislock

import (
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// luaFiles returns the text of every file under lua/, without comments.
func luaFiles(t *testing.T) map[string]string {
	out := map[string]string{}
	require.NoError(t, fs.WalkDir(sources, "lua", func(file string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := sources.ReadFile(file)
		require.False(t, strings.HasPrefix(string(text), "#!"), "%s: a shebang breaks Redis 6", file)
		out[file] = transport.NewScript(string(text)).Source
		return err
	}))
	require.NotEmpty(t, out)
	return out
}

// scriptNames returns the sorted names of all scripts.
func scriptNames(t *testing.T) (names []string) {
	names = slices.Sorted(maps.Keys(scripts))
	require.NotEmpty(t, names)
	return names
}

func TestScriptIncludesAreResolvedOnce(t *testing.T) {
	function := regexp.MustCompile(`(?m)^local function (\w+)`)
	for _, name := range scriptNames(t) {
		text := scripts[name].Source
		for _, def := range function.FindAllStringSubmatch(text, -1) {
			require.Equal(t, 1, strings.Count(text, "function "+def[1]+"("), "%s: %s is included twice", name, def[1])
		}
		require.NotContains(t, text, "include", name)
	}
	require.Panics(t, func() { protocol.Load(fstest.MapFS{"lua/a.lua": {Data: []byte("-- include: nothing")}}) })
}

// luacheck finds undefined names, which Redis reports only when a script
// reaches them.
func TestScriptsPassLuacheck(t *testing.T) {
	check, err := exec.LookPath("luacheck")
	if err != nil {
		if os.Getenv("REDISLOCK_REQUIRE_REDIS") != "" {
			t.Fatal("luacheck is not installed, and REDISLOCK_REQUIRE_REDIS is set")
		}
		t.Skip("luacheck is not installed (Debian: apt-get install lua-check)")
	}
	for _, name := range scriptNames(t) {
		cmd := exec.Command(check, "--config", ".luacheckrc", "--filename", name+".lua", "-")
		cmd.Stdin = strings.NewReader(scripts[name].Source)
		output, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", output)
	}
}

var (
	redisCall   = regexp.MustCompile(`redis\.p?call\(\s*([^,)]*)(?:,\s*([^,)]*))?`)
	keysIndex   = regexp.MustCompile(`KEYS\s*\[([^\]]*)\]`)
	keysMention = regexp.MustCompile(`\bKEYS\b`)
	literalName = regexp.MustCompile(`^'[A-Z]+'$`)
	literalKey  = regexp.MustCompile(`^KEYS\[[1-9]\]$`)
)

// keyless are the commands that take no key.
var keyless = []string{"'TIME'", "'PUBLISH'", "'PUBSUB'"}

func TestScriptsUseKeysLiterally(t *testing.T) {
	for file, text := range luaFiles(t) {
		for _, call := range redisCall.FindAllStringSubmatch(text, -1) {
			require.Regexp(t, literalName, call[1], "%s: %s: the command must be a literal", file, call[0])
			if !slices.Contains(keyless, call[1]) {
				require.Regexp(t, literalKey, call[2], "%s: %s: the key must be a literal KEYS[n]", file, call[0])
			}
		}
		for _, index := range keysIndex.FindAllStringSubmatch(text, -1) {
			require.Regexp(t, `^[1-9]$`, index[1], "%s: %s", file, index[0])
		}
		require.Len(t, keysIndex.FindAllString(text, -1), len(keysMention.FindAllString(text, -1)),
			"%s: KEYS may only be indexed", file)
	}
}

func TestScriptsUseRelativeExpiryOnly(t *testing.T) {
	for file, text := range luaFiles(t) {
		for _, word := range []string{"EXPIREAT", "PXAT", "EXAT", "KEEPTTL", "PERSIST"} {
			require.NotContains(t, strings.ToUpper(text), word, file)
		}
		for line := range strings.Lines(text) {
			if strings.Contains(line, "call('SET'") && file != "lua/tick.lua" { // the record of Once is permanent
				require.Contains(t, line, "'PX'", "%s: every key needs an expiry", file)
			}
		}
	}
}

func TestScriptsAvoidUnboundedLoopsAndRestrictedCommands(t *testing.T) {
	for file, text := range luaFiles(t) {
		for _, word := range []string{"while", "repeat", "goto", "CONFIG", "CLIENT", "notify-keyspace", "loadstring", "math.random"} {
			require.NotRegexp(t, `\b`+word+`\b`, text, file)
		}
	}
}

func TestScriptsAreSentWithoutComments(t *testing.T) {
	for file, text := range luaFiles(t) {
		require.NotContains(t, text, "--", "%s: a comment must be on its own line", file)
	}
	for op, s := range scripts {
		require.Len(t, s.Digest, 40, op)
	}
}
