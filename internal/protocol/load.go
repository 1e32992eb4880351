package protocol

import (
	"io/fs"
	"path"
	"strings"

	"github.com/redislock/redislock/internal/transport"
)

// Scripts holds the scripts by their path in lua/, without the extension.
type Scripts map[string]*transport.Script

// Load reads lua/*.lua and lua/quorum/*.lua from fsys.
//
// Redis 6 has no libraries, so Load replaces each "-- include: x" line with
// lua/lib/x.lua or lua/x.lua, including a file at most once per script. It panics
// if a file is missing, since the files are part of the program.
func Load(fsys fs.FS) Scripts {
	files, _ := fs.Glob(fsys, "lua/*.lua") // the pattern is valid
	quorum, _ := fs.Glob(fsys, "lua/quorum/*.lua")
	all := make(Scripts)
	for _, file := range append(files, quorum...) {
		seen := make(map[string]bool)
		var source string
		if path.Dir(file) == "lua" && file != "lua/inspect.lua" && file != "lua/check.lua" {
			source = expand(fsys, "lua/lib/reply.lua", seen) +
				"return answer(ARGV[1], (function()\n" + expand(fsys, file, seen) + "end)())\n"
		} else {
			source = expand(fsys, file, seen)
		}
		script := transport.NewScript(source)
		script.Name = strings.TrimSuffix(path.Base(file), ".lua")
		all[strings.TrimSuffix(strings.TrimPrefix(file, "lua/"), ".lua")] = script
	}
	return all
}

func expand(fsys fs.FS, file string, seen map[string]bool) string {
	if seen[file] {
		return ""
	}
	seen[file] = true
	source, err := fs.ReadFile(fsys, file)
	if err != nil {
		panic(err)
	}
	var b strings.Builder
	for line := range strings.Lines(string(source)) {
		if name, ok := strings.CutPrefix(strings.TrimSpace(line), "-- include: "); ok {
			included := "lua/lib/" + name + ".lua"
			if _, err := fs.Stat(fsys, included); err != nil {
				included = "lua/" + name + ".lua"
			}
			line = expand(fsys, included, seen)
		}
		b.WriteString(line)
	}
	return b.String()
}
