package docs

import (
	"bytes"
	"log/slog"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/alicebob/miniredis/v2"
	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
	"github.com/redislock/redislock/internal/test/redisserver"
)

// A Go block is either a program, which must run, or an excerpt from a Go file,
// where the compiler checks it.
func TestPageSnippets(t *testing.T) {
	compiled := unindent(sources(t, func(string) bool { return true }))
	found := 0
	for page, text := range readFiles(t, ".md") {
		assert.Zero(t, strings.Count(text, "\n```")%2, "%s: unclosed code block", page)
		for _, block := range codeBlocks("go", text) {
			found++
			if strings.HasPrefix(block, "package main\n") {
				t.Run(page, func(t *testing.T) { runProgram(t, block) })
			} else if !strings.Contains(compiled, unindent(block)) {
				t.Errorf("%s: no Go file contains this block:\n%s", page, block)
			}
		}
	}
	require.Greater(t, found, 10)
}

func unindent(code string) string {
	var b strings.Builder
	b.WriteString("\n")
	for line := range strings.Lines(code) {
		b.WriteString(strings.TrimSpace(line) + "\n")
	}
	return b.String()
}

// runProgram runs a program with a miniredis in place of each Redis address.
func runProgram(t *testing.T, program string) {
	t.Helper()
	redisserver.SkipIfShort(t)
	gotool, err := exec.LookPath("go")
	if err != nil {
		t.Skipf("cannot build the program: %v", err)
	}
	var servers []*miniredis.Miniredis
	program = regexp.MustCompile(`"[\w.]+:\d{4}"`).ReplaceAllStringFunc(program, func(string) string {
		m := miniredis.RunT(t)
		servers = append(servers, m)
		return `"` + m.Addr() + `"`
	})
	require.NotEmpty(t, servers)
	file := filepath.Join(t.TempDir(), "main.go")
	require.NoError(t, os.WriteFile(file, []byte(program), 0o600))

	out, err := exec.CommandContext(t.Context(), gotool, "run", file).CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Regexp(t, `^holding order:42, fence \d+\n$`, string(out))
	for _, m := range servers {
		require.False(t, m.Exists("lock:order:42"), "the program left its lock behind")
	}
}

func TestPageLinks(t *testing.T) {
	pages := readFiles(t, ".md")
	for page, text := range pages {
		for _, link := range captures(`\]\(([^)\s]+)\)`, text) {
			if strings.Contains(link, "://") {
				continue
			}
			file, anchor, hasAnchor := strings.Cut(link, "#")
			target := page
			if file != "" {
				target = path.Join(path.Dir(page), file)
			}
			_, err := os.Stat(target)
			if err != nil || hasAnchor && !slices.Contains(anchors(pages[target]), anchor) {
				t.Errorf("%s: broken link to %s", page, link)
			}
		}
	}
}

// Comments and tests name pages by their path from the root.
func TestSourcesNamePagesThatExist(t *testing.T) {
	found := 0
	for _, suffix := range []string{".go", ".lua", ".yml"} {
		for file, text := range readFiles(t, suffix) {
			for _, page := range captures(`\b(docs/[\w/]+\.md)`, text) {
				found++
				assert.FileExists(t, page, "named in %s", file)
			}
		}
	}
	require.NotZero(t, found)
}

// anchors returns the fragment identifiers that GitHub derives from headings.
func anchors(text string) (ids []string) {
	punctuation := regexp.MustCompile(`[^\w\- ]`)
	for _, heading := range captures(`(?m)^#+ (.+)$`, text) {
		words := strings.ToLower(punctuation.ReplaceAllString(heading, ""))
		ids = append(ids, strings.ReplaceAll(words, " ", "-"))
	}
	return ids
}

// The directories, tests and make targets in shell blocks must exist.
func TestPageCommands(t *testing.T) {
	tests, makefile := sources(t, isTest), readPage(t, "Makefile")
	for page, text := range readFiles(t, ".md") {
		for line := range strings.Lines(strings.Join(codeBlocks("sh", text), "")) {
			command, _, _ := strings.Cut(line, "#")
			words, dir := strings.Fields(command), "."
			for i := 1; i < len(words); i++ {
				switch previous, word := words[i-1], words[i]; {
				case previous == "-C":
					dir = word
					assert.DirExists(t, dir, "%s: %s", page, line)
				case previous == "-run" || previous == "-fuzz":
					for _, name := range captures(`^'?\^?(\w+)`, word) {
						assert.True(t, strings.Contains(tests, "func "+name), "%s: %s", page, line)
					}
				case previous == "make":
					assert.Contains(t, makefile, "\n"+word+":", "%s: %s", page, line)
				case words[0] == "go" && strings.HasPrefix(word, "./") && !strings.HasSuffix(word, "..."):
					assert.DirExists(t, filepath.Join(dir, word), "%s: %s", page, line)
				}
			}
		}
	}
}

// Every cited test must exist, and every cell of a Test column must cite one.
func TestPageTests(t *testing.T) {
	const citation = "`((?:Test|Fuzz)[A-Z]\\w*)`"
	declared := captures(`(?m)^func (\w+)\(`, sources(t, isTest))
	rows := 0
	for page, text := range readFiles(t, ".md") {
		for _, name := range captures(citation, text) {
			if !slices.Contains(declared, name) {
				t.Errorf("%s: %s does not exist", page, name)
			}
		}
		for _, row := range tableRows("Test", text) {
			rows++
			assert.Regexp(t, citation, row[len(row)-1], "%s: %s", page, row[0])
		}
	}
	require.NotZero(t, rows)
}

// Options and errors without a package qualifier must be the library's.
func TestPageNames(t *testing.T) {
	declared := captures(`(?m)^(?:func |\t|var )(?:\(lk \*Locker\) )?((?:With|Err)\w+)`, sources(t, isLibrary))
	found := 0
	for page, text := range readFiles(t, ".md") {
		for _, name := range captures("`((?:With|Err)[A-Z][A-Za-z]*)[`(]", text) {
			found++
			if !slices.Contains(declared, name) {
				t.Errorf("%s: %s does not exist", page, name)
			}
		}
	}
	require.Greater(t, found, 50)
}

func TestPageLogMessages(t *testing.T) {
	var listed []string
	for _, row := range tableRows("When", readPage(t, "docs/operations.md")) {
		listed = append(listed, strings.Trim(row[0], "`"))
	}
	logged := captures(`(?:\b(?:[wW]arn\w*|log\w*|Debug|Info|Error)\(|, |\n\t\w+ = )"(redislock: [^"]+)"`, sources(t, isLibrary))
	require.NotEmpty(t, logged)
	slices.Sort(logged)
	require.ElementsMatch(t, slices.Compact(logged), listed)
}

// The documented user must be able to lock, queue and hand off without warnings.
func TestPageACL(t *testing.T) {
	line := regexp.MustCompile(`(?m)^user app on >secret .+$`).FindString(readPage(t, "docs/deployments.md"))
	require.NotEmpty(t, line)
	rules := strings.Fields(line)[1:]
	command := []any{"ACL", "SETUSER"}
	for _, rule := range rules {
		command = append(command, rule)
	}
	server := redisserver.Start(t)
	server.Do(t, command...)
	t.Run("as a command", func(t *testing.T) { handOffAsApp(t, server) })
	server.RestartWith(redisserver.WithConfig("user", rules...))
	t.Run("after a restart", func(t *testing.T) { handOffAsApp(t, server) })
}

func handOffAsApp(t *testing.T, server *redisserver.Server) {
	client := server.Client(t, func(o *redis.Options) { o.Username, o.Password = "app", "secret" })
	var log bytes.Buffer // read only after both Lockers are idle
	logger := slog.New(slog.NewTextHandler(&log, nil))
	here, there := redislock.New(client, redislock.WithLogger(logger)), redislock.New(client, redislock.WithLogger(logger))

	lock, err := here.Acquire(t.Context(), "a", time.Minute)
	require.NoError(t, err)
	require.NoError(t, lock.Extend(t.Context(), time.Minute))
	granted := make(chan error, 1)
	go func() {
		lock, err := there.Acquire(t.Context(), "a", time.Minute)
		if err == nil {
			err = lock.Release(t.Context())
		}
		granted <- err
	}()
	require.Eventually(t, func() bool {
		info, err := here.Inspect(t.Context(), "a")
		return err == nil && info.Waiters == 1
	}, 10*time.Second, time.Millisecond)
	require.NoError(t, lock.Release(t.Context()))
	require.NoError(t, <-granted)
	require.Empty(t, log.String())
}
