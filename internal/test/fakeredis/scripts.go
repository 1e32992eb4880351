package fakeredis

import (
	"os"
	"path/filepath"

	"github.com/redislock/redislock/internal/protocol"
	"github.com/redislock/redislock/internal/transport"
)

// Scripts holds the checkout's scripts. See [protocol.Scripts].
var Scripts = protocol.Load(os.DirFS(RepoRoot()))

// scriptFor returns the script with the given digest or source, or nil.
func scriptFor(text string) *transport.Script {
	for _, s := range Scripts {
		if text == s.Digest() || text == s.Source() {
			return s
		}
	}
	return nil
}

// RepoRoot returns the root of the checkout that contains the working
// directory. It panics if there is none.
func RepoRoot() string {
	dir, err := os.Getwd()
	if err != nil {
		panic(err)
	}
	for {
		if _, err := os.Stat(filepath.Join(dir, "lua", "acquire.lua")); err == nil {
			return dir
		}
		parent := filepath.Dir(dir)
		if parent == dir {
			panic("fakeredis: the working directory is outside the checkout")
		}
		dir = parent
	}
}
