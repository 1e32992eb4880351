package compat_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestChangelogNamesEveryRelease(t *testing.T) {
	text, err := os.ReadFile(filepath.Join(repoRoot, "CHANGELOG.md"))
	require.NoError(t, err)
	opening, _, _ := strings.Cut(string(text), "\n## ")
	var named []version
	for _, commit := range regexp.MustCompile(`\b[0-9a-f]{7,40}\b`).FindAllString(opening, -1) {
		named = append(named, version(commit))
	}
	require.Equal(t, releases, named, "the changelog's opening differs from .ci/versions")
}
