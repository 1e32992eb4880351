package main

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
)

func TestRun(t *testing.T) {
	root := fstest.MapFS{
		"lua/good.lua":    {Data: []byte("-- include: one\nreturn one\n")},
		"lua/typo.lua":    {Data: []byte("local two = 2\n-- include: eno\nreturn one\n")},
		"lua/lib/one.lua": {Data: []byte("local one = 1\n")},
	}
	for name, want := range map[string]struct {
		status         int
		stdout, stderr string
	}{
		"good":    {0, `^  1  lua/lib/one.lua:1 +local one = 1\n  2  lua/good.lua:2 +return one\n$`, `^$`},
		"typo":    {1, `^$`, `^printscript: lua/typo.lua:2: .*eno`},
		"unknown": {2, `^$`, `\n\w{40} good\ntypo is broken: lua/typo.lua:2: `},
	} {
		var stdout, stderr strings.Builder
		assert.Equal(t, want.status, run(root, []string{name}, &stdout, &stderr), name)
		assert.Regexp(t, want.stdout, stdout.String(), name)
		assert.Regexp(t, want.stderr, stderr.String(), name)
	}
}
