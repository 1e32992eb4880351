// Printscript prints a script as Redis runs it, so that a line number in an error
// can be found. Run it in the root of the checkout:
//
//	make script NAME=quorum/acquire
package main

import (
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/redislock/redislock/internal/protocol"
)

func main() {
	root := os.DirFS(".")
	scripts := protocol.Load(root)
	if len(os.Args) != 2 || scripts[os.Args[1]] == nil {
		fmt.Fprintln(os.Stderr, "printscript: name one of these scripts:")
		for _, name := range slices.Sorted(maps.Keys(scripts)) {
			fmt.Fprintln(os.Stderr, scripts[name].Digest(), name)
		}
		os.Exit(2)
	}
	lines, _ := protocol.Expand(root, os.Args[1]) // Load has done the same
	for i, line := range lines {
		fmt.Printf("%3d  %-28s %s", i+1, fmt.Sprint(line.File, ":", line.Number), line.Text)
	}
}
