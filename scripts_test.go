package redislock

import (
	"bytes"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"
	"github.com/yuin/gopher-lua/parse"

	"github.com/redislock/redislock/internal/protocol"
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
		out[file] = regexp.MustCompile(`(?m)^\s*--.*\n`).ReplaceAllString(string(text), "")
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
		text := scripts[name].Source()
		for _, def := range function.FindAllStringSubmatch(text, -1) {
			require.Equal(t, 1, strings.Count(text, "function "+def[1]+"("), "%s: %s is included twice", name, def[1])
		}
		require.NotContains(t, text, "include", name)
	}
	broken := protocol.Load(fstest.MapFS{"lua/a.lua": {Data: []byte("-- include: nothing")}})
	require.Panics(t, func() { broken["a"].Source() }, "at its first use")
}

// The code before an include must be complete, or the include is inside a block.
func TestScriptIncludesStandAtTheTopLevel(t *testing.T) {
	for file := range luaFiles(t) {
		text, err := sources.ReadFile(file)
		require.NoError(t, err)
		for _, at := range regexp.MustCompile(`-- include: \w+`).FindAllIndex(text, -1) {
			_, err := parse.Parse(bytes.NewReader(text[:at[0]]), file)
			require.NoError(t, err, "%s: %s", file, text[at[0]:at[1]])
		}
	}
	_, err := protocol.Expand(fstest.MapFS{
		"lua/a.lua":     {Data: []byte("do\n  -- include: b\nend\n")},
		"lua/lib/b.lua": {},
	}, "a")
	require.ErrorContains(t, err, "lua/a.lua:2")
}

// make script relies on this to explain a line number in an error.
func TestScriptLinesLeadBackToTheirFiles(t *testing.T) {
	for _, name := range scriptNames(t) {
		lines, err := protocol.Expand(sources, name)
		require.NoError(t, err)
		sent := slices.Collect(strings.Lines(scripts[name].Source()))
		require.Len(t, lines, len(sent), name)
		for i, line := range lines {
			text, err := sources.ReadFile(line.File)
			require.NoError(t, err)
			written := strings.SplitAfter(string(text), "\n")[line.Number-1]
			require.Equal(t, namedKey.Split(written, -1), numberedKey.Split(sent[i], -1), "%s:%d", name, i+1)
		}
	}
}

func TestScriptsNameEachArgumentOnce(t *testing.T) {
	naming := regexp.MustCompile(`^\s*(local [\w, ]+|\w+) = `)
	for file, text := range luaFiles(t) {
		if strings.HasPrefix(file, "lua/lib/") {
			require.NotContains(t, text, "ARGV", "%s: pass the argument on", file)
		}
		named := make(map[string]bool)
		for line := range strings.Lines(text) {
			for _, use := range regexp.MustCompile(`ARGV(\[\d+\])?`).FindAllString(line, -1) {
				require.Regexp(t, naming, line, file)
				require.True(t, use != "ARGV" && !named[use], "%s: %s", file, line)
				named[use] = true
			}
		}
	}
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
		cmd.Stdin = strings.NewReader(scripts[name].Source())
		output, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", output)
	}
}

var (
	redisCall   = regexp.MustCompile(`redis\.p?call\(\s*([^,)]*)(?:,\s*([^,)]*))?`)
	namedKey    = regexp.MustCompile(`KEYS\.[a-z]+`)
	numberedKey = regexp.MustCompile(`KEYS\[[1-9]\]`)
	keysMention = regexp.MustCompile(`\bKEYS\b`)
	literalName = regexp.MustCompile(`^'[A-Z]+'$`)
	literalKey  = regexp.MustCompile(`^KEYS\.[a-z]+$`)
)

// keyless are the commands that take no key.
var keyless = []string{"'TIME'", "'PUBLISH'", "'PUBSUB'"}

func TestScriptsUseKeysLiterally(t *testing.T) {
	for file, text := range luaFiles(t) {
		for _, call := range redisCall.FindAllStringSubmatch(text, -1) {
			require.Regexp(t, literalName, call[1], "%s: %s: the command must be a literal", file, call[0])
			if !slices.Contains(keyless, call[1]) {
				require.Regexp(t, literalKey, call[2], "%s: %s: the key must be a literal KEYS.name", file, call[0])
			}
		}
		require.Len(t, namedKey.FindAllString(text, -1), len(keysMention.FindAllString(text, -1)),
			"%s: write every key as KEYS.name", file)
	}
}

func TestScriptKeysAreNumbered(t *testing.T) {
	expand := func(text string) ([]protocol.Line, error) {
		return protocol.Expand(fstest.MapFS{"lua/a.lua": {Data: []byte(text)}}, "a")
	}
	lines, err := expand("return #KEYS.lock, KEYS.holders")
	require.NoError(t, err)
	require.Equal(t, "return #KEYS[1], KEYS[5]", lines[0].Text)

	for _, key := range []string{"KEYS.lease", "KEYS.locks", "KEYS.lock_2", "KEYS."} {
		_, err := expand("\nreturn KEYS.lock, " + key + "\n")
		require.EqualError(t, err, "lua/a.lua:2: unknown key "+key)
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
		require.Len(t, s.Digest(), 40, op)
	}
}

// Redis builds a script's functions anew on each run, which took an eighth of the
// instructions of a free cycle.
func TestCommonCasesComeBeforeAnyFunction(t *testing.T) {
	for _, name := range []string{"acquire", "extend", "release", "shared/release", "quorum/release"} {
		before, _, _ := strings.Cut(scripts[name].Source(), "function")
		require.Contains(t, before, "return ", name)
	}
}

// Git may convert a vendored copy, where our .gitattributes has no effect.
func TestScriptsAreTheSameProgramsWithCRLF(t *testing.T) {
	converted := make(fstest.MapFS)
	for file := range luaFiles(t) {
		text, err := sources.ReadFile(file)
		require.NoError(t, err)
		converted[file] = &fstest.MapFile{Data: regexp.MustCompile(`\r?\n`).ReplaceAll(text, []byte("\r\n"))}
	}
	vendored := protocol.Load(converted)
	for _, name := range scriptNames(t) {
		want, err := parse.Parse(strings.NewReader(scripts[name].Source()), name)
		require.NoError(t, err)
		got, err := parse.Parse(strings.NewReader(vendored[name].Source()), name)
		require.NoError(t, err)
		require.True(t, reflect.DeepEqual(want, got), "%s has another syntax tree", name)
	}
}
