package transport

import (
	"encoding"
	"errors"
	"io"
	"testing"

	"github.com/stretchr/testify/require"
)

var errWork = errors.New("work failed")

// A hook can fail a pipeline without setting the errors of its commands.
func TestCommandWithoutResultGetsPipelineError(t *testing.T) {
	reply, err := NewNoRetryCmd(t.Context(), "x").result(errWork)
	require.Empty(t, reply)
	require.Equal(t, errWork, err)
}

// A hook that logs a batch may marshal its arguments after the round trip.
func TestLateMarshalingKeepsLostReply(t *testing.T) {
	cmd := NewNoRetryCmd(t.Context(), "evalsha", "digest")
	cmd.recordWrites(false)
	cmd.SetErr(io.EOF)
	_, err := cmd.Args()[1].(encoding.BinaryMarshaler).MarshalBinary()
	require.NoError(t, err)

	_, err = cmd.result(replyError("WRONGTYPE for the first command"))
	require.Equal(t, io.EOF, err)
}
