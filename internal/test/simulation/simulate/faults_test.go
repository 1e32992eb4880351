package main

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
)

// A change to the library must not leave a fault without its anchor.
func TestFaultPatchesApply(t *testing.T) {
	for _, f := range slices.Concat(faults, searchFaults) {
		o := overlay{dir: t.TempDir(), Replace: make(map[string]string)}
		assert.NoError(t, o.apply("../../../..", f.patches), f.name)
	}
}
