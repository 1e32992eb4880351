package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPausedWorkerIsRefusedAndEveryOrderChargedOnce(t *testing.T) {
	var out strings.Builder
	require.NoError(t, run(t.Context(), &out))
	require.Equal(t, `worker 1 is paused while it holds order 42
worker 2 gets the lock and finds order 42 not charged
worker 1 wakes up: the database rejects its fence, and WithLock returns ErrNotHeld
4 of 4 orders were charged exactly once
`, out.String())
}
