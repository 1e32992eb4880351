package diagnose

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

// A service that hides a setting may answer without an error.
func TestOtherRepliesHoldNoSetting(t *testing.T) {
	for _, reply := range []any{
		nil, "OK", []any{}, []any{"appendfsync"}, []any{"appendfsync", nil}, []any{"save", "no"}, []any{[]any{}, "no"},
		map[any]any{}, map[any]any{"appendfsync": int64(1)}, map[any]any{"save": "no"},
	} {
		assert.Empty(t, settingIn(reply, "appendfsync"), "%v", reply)
	}
}

func TestVersionsThatReplayAsDefaultUser(t *testing.T) {
	for _, version := range []string{"7.0.15", "7.2.4", "7.4.7", "8.0.0", "8.4.1"} {
		assert.Regexp(t, replaysAsDefaultUser, version)
	}
	for _, version := range []string{"", "6.2.7", "8.6.0", "8.10.0", "9.0.0", "17.0.0"} {
		assert.NotRegexp(t, replaysAsDefaultUser, version)
	}
}
