package own_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/redislock/redislock/internal/own"
)

func canceledBy(cause error) error {
	ctx, cancel := context.WithCancelCause(context.Background())
	cancel(cause)
	return own.ContextError(ctx)
}

func TestOnlyTheCallerSeesTheCause(t *testing.T) {
	theirs, ours := &net.OpError{Op: "dial", Err: io.EOF}, &net.OpError{Op: "read", Err: syscall.EACCES}
	err := fmt.Errorf("%w after %w", canceledBy(theirs), ours)

	var op *net.OpError
	require.ErrorIs(t, err, io.EOF)
	require.ErrorAs(t, err, &op)
	require.Same(t, theirs, op)
	require.EqualError(t, err, "context canceled: dial: EOF after read: permission denied")

	require.False(t, own.Is(err, io.EOF))
	require.True(t, own.Is(err, context.Canceled))
	require.True(t, own.Is(err, fs.ErrPermission), "other errors keep their Is method")
	require.True(t, own.As(err, &op))
	require.Same(t, ours, op)
	require.Equal(t, "context canceled after read: permission denied", own.Text(err))
}

func TestCauseThatIsACancellationAddsNoText(t *testing.T) {
	require.NoError(t, own.ContextError(t.Context()))
	require.Equal(t, context.Canceled, canceledBy(nil))
	err := canceledBy(errors.Join(context.Canceled, io.EOF))
	require.EqualError(t, err, "context canceled")
	require.ErrorIs(t, err, io.EOF)
}
