// Printscript prints a script as Redis runs it, so that a line number in an error
// can be found. Run it in the root of the checkout:
//
//	make script NAME=quorum/acquire
package main

import (
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/redislock/redislock/internal/protocol"
)

func main() {
	os.Exit(run(os.DirFS("."), os.Args[1:], os.Stdout, os.Stderr))
}

// run returns the exit status: 1 for a broken script, and 2 for a wrong name.
func run(root fs.FS, args []string, stdout, stderr io.Writer) int {
	scripts := protocol.Load(root)
	if len(args) != 1 || scripts[args[0]] == nil {
		fmt.Fprintln(stderr, "printscript: name one of these scripts:")
		for _, name := range slices.Sorted(maps.Keys(scripts)) {
			if _, err := protocol.Expand(root, name); err != nil { // Digest would panic
				fmt.Fprintf(stderr, "%s is broken: %v\n", name, err)
				continue
			}
			fmt.Fprintln(stderr, scripts[name].Digest(), name)
		}
		return 2
	}
	lines, err := protocol.Expand(root, args[0])
	if err != nil {
		fmt.Fprintln(stderr, "printscript:", err)
		return 1
	}
	for i, line := range lines {
		fmt.Fprintf(stdout, "%3d  %-30s %s", i+1, fmt.Sprint(line.File, ":", line.Number), line.Text)
	}
	return 0
}
