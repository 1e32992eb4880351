package lease

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestDerivedContextsEndBeforeEndReturns(t *testing.T) {
	var e Ending
	before, cancel := e.Derive(t.Context())
	defer cancel()
	require.NoError(t, before.Err())
	require.True(t, e.End(errExpired))
	after, cancel := e.Derive(t.Context())
	defer cancel()
	for _, ctx := range []context.Context{before, after, e.Context()} {
		require.Equal(t, errExpired, context.Cause(ctx))
	}
}

func TestEndingForgetsCanceledContexts(t *testing.T) {
	var e Ending
	ctx, cancel := e.Derive(t.Context())
	require.Equal(t, 1, e.listeners.Len())
	cancel()
	cancel()
	require.Zero(t, e.listeners.Len())
	require.Equal(t, context.Canceled, context.Cause(ctx))
	require.NoError(t, e.Err())
}
