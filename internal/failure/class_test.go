package failure

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"testing"
	"time"

	"github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"
)

var errWork = errors.New("work failed")

type serverError string

func (e serverError) Error() string { return string(e) }
func (serverError) RedisError()     {}

// parts is a multiError.
type parts []error

func (p parts) Error() string     { return errors.Join(p...).Error() }
func (p parts) Unwrap() []error   { return p }
func (p parts) Parts() []error    { return p }
func (parts) MaybeExecuted() bool { return true }
func (parts) Transient() bool     { return false }
func (parts) Outage() bool        { return true }

func TestErrorClassification(t *testing.T) {
	for _, c := range []struct {
		err                      error
		transient, maybeExecuted bool
		outage, timeout          bool
	}{
		{io.EOF, true, true, true, false},
		{io.ErrUnexpectedEOF, true, true, true, false},
		{&net.OpError{Op: "read", Err: errWork}, true, true, true, false},
		{&net.OpError{Op: "write", Err: errWork}, true, true, true, false},
		{&net.OpError{Op: "dial", Err: errWork}, true, false, true, false},
		{fmt.Errorf("wrapped: %w", &net.OpError{Op: "dial", Err: errWork}), true, false, true, false},
		{NoReply(time.Second), true, true, true, true},
		{Unwritten(time.Second, "", false), true, true, true, true},
		{Unwritten(time.Second, "", true), true, false, true, true},
		{redis.ErrPoolTimeout, true, false, true, false},
		{redis.ErrClosed, false, false, false, false},
		{serverError("LOADING x"), true, false, true, false},
		{serverError("ERR prefix: -READONLY x"), true, false, true, false},
		{serverError("WRONGTYPE x"), false, false, false, false},
		{serverError("OOM x"), false, false, false, false},
		{serverError("NOPERM x"), false, false, false, false},
		{serverError("NOAUTH x"), false, false, true, false},
		{serverError("ERR attempt to compare nil with number script: 2597, on @user_script:1."), false, false, false, false},
		{serverError("ERR unfamiliar"), false, true, false, false},
		{serverError("ERR upstream failure"), true, true, true, false},
		{Unconfirmed(serverError("MOVED 1 x")), true, true, true, false},
		{NotSent(io.EOF), true, false, true, false},
		{NotSent(redis.ErrClosed), false, false, false, false},
		{NotSent(context.DeadlineExceeded), true, false, true, true},
		{NotReplicated("0 of 1", Refused), false, false, false, false},
		{ErrReplaced, true, true, true, false},
		{newPanicError("oh"), false, true, false, false},
		{context.DeadlineExceeded, true, true, true, true},
		{context.Canceled, true, true, true, false},
		{fmt.Errorf("wrapped: %w", NotSent(io.EOF)), true, false, true, false},
		{parts{NotSent(io.EOF), serverError("NOAUTH x")}, false, true, true, false},
		{parts{NotSent(io.EOF), NoReply(time.Second)}, false, true, true, true},
	} {
		require.Equal(t, c.transient, IsTransient(c.err), "transient: %v", c.err)
		require.Equal(t, c.maybeExecuted, MaybeExecuted(c.err), "maybe executed: %v", c.err)
		require.Equal(t, c.outage, IsOutage(c.err), "outage: %v", c.err)
		require.Equal(t, c.timeout, IsTimeout(c.err), "timeout: %v", c.err)
	}
	require.False(t, MaybeExecuted(nil))
}

func TestOnlyAlertsAboutTheCertificateAreRejections(t *testing.T) {
	const badRecordMAC, internalError = 20, 80
	for _, alert := range []tls.AlertError{badRecordMAC, 40, 42, 43, 44, 45, 46, 48, 49, 51, internalError, 116} {
		err := &net.OpError{Op: "remote error", Err: alert}
		passes := alert == badRecordMAC || alert == internalError
		require.Equal(t, !passes, IsRejected(err), "%v", err)
		require.Equal(t, passes, MaybeExecuted(err), "%v", err)
	}
}

func TestMaybeCollateral(t *testing.T) {
	for _, err := range []error{io.EOF, errWork, &net.OpError{Op: "read", Err: errWork}} {
		require.True(t, MaybeCollateral(err), "%v", err)
	}
	for _, err := range []error{
		nil, context.Canceled, NoReply(time.Second), ErrReplaced, redis.ErrPoolTimeout, redis.ErrClosed,
		&net.OpError{Op: "dial", Err: errWork}, serverError("ERR x"), parts{io.EOF},
	} {
		require.False(t, MaybeCollateral(err), "%v", err)
	}
}

func TestNoReplyRoundsToMilliseconds(t *testing.T) {
	require.EqualError(t, NoReply(323_480_742), "no reply from Redis within 323ms")
	require.EqualError(t, NoReply(1), "no reply from Redis within 1ms")
}

func TestCommonAndShareable(t *testing.T) {
	dial := &net.OpError{Op: "dial", Err: errWork}
	silent := NoReply(time.Second)
	for _, c := range []struct{ err, common, shareable error }{
		{fmt.Errorf("hook: %w", dial), dial, dial},
		{fmt.Errorf("hook: %w", serverError("OOM x")), serverError("OOM x"), serverError("OOM x")},
		{fmt.Errorf("hook: %w", silent), nil, silent},
		{serverError("ERR x"), nil, errRefused},
		{errWork, nil, errUnanswered},
		{Unconfirmed(serverError("MOVED 1 x")), nil, errUnanswered},
		{redis.ErrClosed, redis.ErrClosed, redis.ErrClosed},
		{fmt.Errorf("hook: %w", io.EOF), nil, io.EOF},
		{parts{serverError("OOM x")}, nil, errRefused},
	} {
		require.Equal(t, c.common, Common(c.err), "%v", c.err)
		require.Equal(t, c.shareable, Shareable(c.err), "%v", c.err)
	}
	require.True(t, HasState(parts{io.EOF, serverError("OOM x")}, "OOM"), "any part may match")
}

func TestSetupErrors(t *testing.T) {
	for _, err := range []error{
		errors.New("failed to authenticate: hook"),
		serverError("NOPERM this user has no permissions to access one of the channels used as arguments"),
		serverError("ERR unknown command 'NOAUTH'"),
		fmt.Errorf("traced: %w", serverError("NOPERM x")),
		serverError("NOPERM this user has no permissions to run the 'evalsha' command"),
		serverError("NOPERM ACL failure in script: User u has no permissions to run the 'set' command"),
	} {
		require.False(t, Classify(err).Has(rejected), err)
	}
	for _, text := range []string{
		"NOPERM this user has no permissions to run the 'select' command or its subcommand", // Redis 6
		"NOPERM this user has no permissions to run the 'client|setname' command",           // Redis 7.0
		"NOPERM User u has no permissions to run the 'select' command",                      // Valkey 8
		"ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration is correct?",
		"ERR DB index is out of range",
	} {
		require.True(t, IsOutage(serverError(text)), text)
		require.False(t, IsTransient(serverError(text)), text)
	}
	require.False(t, IsOutage(serverError("NOPERM x")))
	require.False(t, IsOutage(redis.ErrClosed))
	require.True(t, IsOutage(fmt.Errorf("traced: %w", fmt.Errorf("failed to initialize connection options: %w", serverError("NOPERM x")))))
	require.True(t, IsOutage(serverError("LOADING x")))
}

func TestPermanentErrors(t *testing.T) {
	script := "ERR Error running script (call to f_2597): @user_script:1: @user_script: 1: "
	for _, err := range []error{
		redis.ErrClosed, NotSent(&tls.CertificateVerificationError{Err: errWork}),
		serverError("NOPERM x"), serverError("NOAUTH x"), serverError("WRONGPASS x"), serverError("WRONGTYPE x"),
		serverError("CROSSSLOT x"), serverError("DENIED x"), serverError("ERR DB index is out of range"),
		serverError("ERR unknown command 'evalsha'"), serverError("unsupported command 'evalsha'"),
		serverError("ERR ACL failure in script: User u has no permissions to run the 'time' command"),
		serverError("ERR The user executing the script can't run this command or subcommand"),
		serverError(script + "The user executing the script can't run this command or subcommand"),
		NotReplicated("x", Permanent), parts{io.EOF, serverError("NOPERM x")},
	} {
		require.True(t, Classify(err).Has(Permanent), "%v", err)
		require.False(t, IsTransient(err), "%v", err)
	}
	for _, err := range []error{
		nil, io.EOF, errors.New("held by NOPERM"), serverError("OOM x"), serverError("LOADING x"),
		serverError("ERR unfamiliar"), serverError("ERR wrong key 'NOAUTH'"), NotReplicated("0 of 1", Refused),
		newPanicError(redis.ErrClosed), parts{io.EOF, serverError("OOM x")},
	} {
		require.False(t, Classify(err).Has(Permanent), "%v", err)
	}
}
