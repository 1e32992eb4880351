package protocol

import (
	"fmt"
	"io/fs"
	"path"
	"strings"
	"unicode"

	"github.com/redislock/redislock/internal/transport"
)

// Scripts holds the scripts by their path in lua/, without the extension.
type Scripts map[string]*transport.Script

// Load lists the scripts in lua/, lua/shared and lua/quorum of fsys. Each is
// expanded at its first use, since most programs need only a few. That panics
// where [Expand] fails, because the files are part of the program.
func Load(fsys fs.FS) Scripts {
	all := make(Scripts)
	for _, dir := range []string{"lua", "lua/shared", "lua/quorum"} {
		files, _ := fs.Glob(fsys, dir+"/*.lua") // the pattern is valid
		for _, file := range files {
			name := strings.TrimSuffix(strings.TrimPrefix(file, "lua/"), ".lua")
			all[name] = transport.LazyScript(path.Base(name), func() string { return mustExpand(fsys, name) })
		}
	}
	return all
}

func mustExpand(fsys fs.FS, name string) string {
	lines, err := Expand(fsys, name)
	if err != nil {
		panic(err)
	}
	var source strings.Builder
	for _, line := range lines {
		source.WriteString(line.Text)
	}
	return source.String()
}

// A Line is one line of a script, and where it was written.
type Line struct {
	Text   string // with the newline
	File   string
	Number int
}

// Expand returns the lines of the named script as Redis runs it, without comments
// and blank lines.
//
// Redis 6 has no libraries, so a line "-- include: x" stands for lua/lib/x.lua or
// else lua/x.lua. A file is included at most once per script. An include within a
// block would hide the file from the code after it, and is an error.
//
// The files name their keys, as in KEYS.lock, and Expand numbers them.
func Expand(fsys fs.FS, name string) ([]Line, error) {
	e := expansion{fsys: fsys, seen: make(map[string]bool)}
	if err := e.add("lua/" + name + ".lua"); err != nil {
		return nil, err
	}
	return e.lines, nil
}

type expansion struct {
	fsys  fs.FS
	seen  map[string]bool
	lines []Line
}

func (e *expansion) add(file string) error {
	if e.seen[file] {
		return nil
	}
	e.seen[file] = true
	source, err := fs.ReadFile(e.fsys, file)
	if err != nil {
		return err
	}
	number := 0
	for text := range strings.Lines(string(source)) {
		number++
		code := strings.TrimSpace(text)
		name, isInclude := strings.CutPrefix(code, "-- include: ")
		switch {
		case isInclude && !strings.HasPrefix(text, code):
			return fmt.Errorf("%s:%d: an include must stand at the top level", file, number)
		case isInclude:
			if err := e.add(e.locate(name)); err != nil {
				return fmt.Errorf("%s:%d: %w", file, number, err)
			}
		case code != "" && !strings.HasPrefix(code, "--"):
			text, err := numberKeys(text)
			if err != nil {
				return fmt.Errorf("%s:%d: %w", file, number, err)
			}
			e.lines = append(e.lines, Line{Text: text, File: file, Number: number})
		}
	}
	return nil
}

func (e *expansion) locate(name string) string {
	library := "lua/lib/" + name + ".lua"
	if _, err := fs.Stat(e.fsys, library); err == nil {
		return library
	}
	return "lua/" + name + ".lua"
}

// keyNumbers holds the position of each key in a request. The tick takes the place
// of the fence, which tick.lua does not use.
var keyNumbers = map[string]int{
	"lock": 1, "fence": 2, "tick": 2, "queue": 3, "leases": 4, "holders": 5, "waiters": 6, "turn": 7,
}

// numberKeys replaces each KEYS.name in line with KEYS[n]. Lua would read an
// unknown name as nil, which the scripts take for a key that was left out.
func numberKeys(line string) (string, error) {
	for {
		before, rest, found := strings.Cut(line, "KEYS.")
		if !found {
			return line, nil
		}
		after := strings.TrimLeftFunc(rest, func(r rune) bool { return r == '_' || unicode.In(r, unicode.Letter, unicode.Digit) })
		name := strings.TrimSuffix(rest, after)
		n, ok := keyNumbers[name]
		if !ok {
			return "", fmt.Errorf("unknown key KEYS.%s", name)
		}
		line = fmt.Sprintf("%sKEYS[%d]%s", before, n, after)
	}
}
