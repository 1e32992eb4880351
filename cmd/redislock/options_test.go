package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestLastModeFlagWins(t *testing.T) {
	type mode struct {
		shared bool
		limit  int
	}
	for line, want := range map[string]mode{
		"-limit 2 -s":            {true, 2},
		"-limit 2 -x":            {},
		"-limit 2 -shared=false": {},
		"-x -limit 2":            {true, 2},
		"-s -x=false":            {true, 0},
		"-x=false":               {},
	} {
		o := newOptions()
		run, _ := findSubcommand("run")
		flags := run.flagSet(o)
		require.NoError(t, flags.Parse(strings.Fields(line)))
		require.Equal(t, want, mode{o.shared, o.limit}, line)
	}
}
