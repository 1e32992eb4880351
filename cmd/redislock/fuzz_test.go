package main

import (
	"math/rand/v2"
	"strings"
	"testing"
	"time"
	"unicode"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock"
)

// FuzzURLs checks that no message reveals the password of a malformed URL.
func FuzzURLs(f *testing.F) {
	for _, rest := range []string{"localhost:6379", "localhost:6379/1", "localhost:x", "[::1", "", "%zz", "localhost/x?db=y", "localhost?read_timeout=x", "localhost?dial_timeout=1h&x=y", "a b", "\x7f"} {
		for _, scheme := range []string{"redis", "rediss", "unix", "http", "", "1"} {
			f.Add(scheme, "user", "", "", rest)
			f.Add(scheme, "", "/", "#", rest)
			f.Add(scheme, "%", "%zz", "?", rest)
		}
	}
	const secret = "tops3cret"
	f.Fuzz(func(t *testing.T, scheme, user, before, after, rest string) {
		for _, part := range []string{scheme, user, before, after, rest} {
			if strings.Contains(part, secret) {
				return
			}
		}
		text := scheme + "://" + user + ":" + before + secret + after + "@" + rest
		var messages []string
		for _, s := range []*servers{{}, {cluster: true}, {sentinel: "primary"}} {
			err := s.configure(text)
			if err != nil {
				messages = append(messages, err.Error())
			} else if len(s.addresses) == 1 && s.addresses[0].network() == "tcp" {
				messages = append(messages, s.String())
			}
		}
		for _, message := range messages {
			require.NotContains(t, message, secret, "%q", text)
		}
	})
}

// FuzzTable checks that text from Redis stays on one line and cannot control
// the terminal.
func FuzzTable(f *testing.F) {
	for _, text := range []string{"", "a", "a\nb", "\x1b[2J", "a\tb", "\xff", "\u202e", "ü 锁", "\u0085", "\v"} {
		f.Add(text, "pod 7", int64(time.Minute), int64(0), false, false)
		f.Add("a", text, int64(-1), int64(1_800_000_000_000_000), true, true)
	}
	f.Fuzz(func(t *testing.T, name, metadata string, ttl, since int64, kept, revoked bool) {
		info := redislock.Info{Name: name, Metadata: metadata, TTL: time.Duration(ttl), Kept: kept, Revoked: revoked, Held: true, Queue: []string{metadata}}
		info.Holders, info.HeldBy, info.Shared = 1, []string{metadata}, ttl < 0
		if since > 0 {
			info.Since = time.UnixMicro(since)
		}
		lines := tableLines([]redislock.Info{info}, time.Now())
		require.Len(t, lines, 2)
		var page strings.Builder
		require.NoError(t, printDetails(&page, info, time.Now()))
		lines = append(lines, strings.Split(page.String(), "\n")...)
		for _, line := range append(lines, describeLock(info)) {
			for _, r := range line {
				require.True(t, unicode.IsPrint(r), "%q", line)
			}
		}
		require.LessOrEqual(t, strings.Count(page.String(), "\n"), 8)
	})
}

// addRandomSeeds adds reproducible random concatenations of parts, so that a
// plain go test checks the target's property on many inputs.
func addRandomSeeds(f *testing.F, parts ...string) {
	random := rand.New(rand.NewPCG(1, 2))
	for range 300 {
		var text strings.Builder
		for range 1 + random.IntN(6) {
			text.WriteString(parts[random.IntN(len(parts))])
		}
		f.Add(text.String())
	}
}

// FuzzAddress checks that go-redis connects to the host that the text names.
func FuzzAddress(f *testing.F) {
	addRandomSeeds(f, "//", "//host", "host", ":", ":7001", "7001", "@", "#", "?", "/", "[::1]", ",")
	f.Add("//:7001")
	f.Fuzz(func(t *testing.T, rest string) {
		text := "redis:" + rest
		a, err := parseAddress(text, "redis")
		if err != nil {
			return
		}
		if all, err := clientOptions([]address{a}, redis.ParseURL); err == nil {
			require.Equal(t, a.String(), all[0].Addr)
			host, _, _ := strings.Cut(a.url.Hostname(), "%") // a zone is escaped in text
			portOnly := host == "localhost" && (strings.Contains(text, "//:") || strings.Contains(text, "@:"))
			if !portOnly {
				require.Contains(t, text, host)
			}
		}
	})
}

// FuzzDuration checks parseDuration against time.ParseDuration.
func FuzzDuration(f *testing.F) {
	addRandomSeeds(f, "1", "30", ".", "5d", "d", "2h", "s", "-", "999999")
	f.Fuzz(func(t *testing.T, text string) {
		got, err := parseDuration(text)
		if want, stdErr := time.ParseDuration(text); stdErr == nil {
			require.NoError(t, err)
			require.Equal(t, want, got)
		} else if err == nil && strings.Contains(text, "d") {
			asHours, err := time.ParseDuration(strings.Replace(text, "d", "h", 1))
			require.NoError(t, err)
			require.GreaterOrEqual(t, got, asHours, "overflow")
		}
	})
}

// FuzzShellWords checks that splitWords undoes quoteForBash.
func FuzzShellWords(f *testing.F) {
	addRandomSeeds(f, "a", " ", "'", `"`, `\`, "$", ";", "锁", "`", "!")
	f.Fuzz(func(t *testing.T, text string) {
		words, _ := splitWords(text)
		require.NotEmpty(t, words)
		text = sanitize(text)
		for quote, line := range map[rune]string{0: "show ", '"': `show "`, '\'': "show '"} {
			if quoted, ok := quoteForBash(text, quote); ok {
				words, open := splitWords(line + quoted)
				require.Equal(t, []string{"show", text}, words)
				require.Equal(t, quote, open)
			}
		}
	})
}

// FuzzLockFile checks that a token comes from the file, that Windows line ends
// do not matter, and that no error quotes the file.
func FuzzLockFile(f *testing.F) {
	addRandomSeeds(f, sampleLockFile, "LOCK_TOKEN=", sampleToken, "LOCK_FENCE=1", "A=b", "\n", "\r\n", "#", " ", "\ufeff", "\xff\xfe", "\x00",
		"\r", "export ", `"`, "'", " # ")
	f.Fuzz(func(t *testing.T, text string) {
		token, err := parseLockFile(text)
		if err != nil {
			require.Regexp(t, `^(line \d+ is not NAME=VALUE|line \d+ has a second LOCK_TOKEN|`+
				`it lacks a valid LOCK_TOKEN or LOCK_FENCE: LOCK_(TOKEN|FENCE) is (missing or empty|malformed))$`, err.Error())
			return
		}
		require.Len(t, token, len(sampleToken))
		require.Regexp(t, `LOCK_TOKEN=["']?`+token, strings.ReplaceAll(text, "\x00", ""))
		for _, same := range []string{strings.ReplaceAll(text, "\n", "\r\n"), strings.ReplaceAll(text, "\n", "\r"), formatLockFile(token, 1)} {
			again, err := parseLockFile(same)
			require.NoError(t, err)
			require.Equal(t, token, again)
		}
	})
}

// FuzzArguments checks that the words after -- reach the command unchanged.
func FuzzArguments(f *testing.F) {
	addRandomSeeds(f, " -", " --", " a", "x", "n", " -w", "5", " -try", "=", " -c")
	f.Fuzz(func(t *testing.T, text string) {
		c, _ := findSubcommand("run")
		line := strings.Fields(text)
		if args, err := parseArguments(c.flagSet(newOptions()), line); err == nil && args.dashes {
			require.Equal(t, line[len(line)-len(args.command)-1:], append([]string{"--"}, args.command...))
			require.Subset(t, line, args.positional)
		}
	})
}
