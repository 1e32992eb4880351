package transport

import (
	"context"
	"net"
	"slices"
	"strings"

	"github.com/redislock/redislock/internal/own"
)

// Redis answers only small commands with NOAUTH. Before authentication it
// treats more than ten arguments, or a long one, as a protocol error, and may
// close the connection without a reply if the request or its batch is large.

// errNoAuth replaces that protocol error.
var errNoAuth error = replyError("NOAUTH Authentication required.")

// A replyError is a redis.Error.
type replyError string

func (e replyError) Error() string { return string(e) }
func (replyError) RedisError()     {}

// nameMissingPassword gives NOAUTH to the commands that failed for lack of a
// password. It asks the server why it hung up only if no request has ever
// succeeded, so that an outage causes no extra traffic.
func (s *sender) nameMissingPassword(ctx context.Context, cmds []NoRetryCmd) {
	asked, missing := false, false
	for i := range cmds {
		switch err := cmds[i].err; {
		case err == nil:
			s.served.Store(true)
		case HasState(err, "Protocol error: unauthenticated"):
			cmds[i].err = errNoAuth
		case isHangUp(err) && !s.served.Load():
			if !asked {
				asked, missing = true, HasState(s.client.Process(ctx, NewNoRetryCmd(ctx, "ping")), "NOAUTH")
			}
			if missing {
				cmds[i].err = errNoAuth
			}
		}
	}
}

// certificateAlerts are parts of the TLS alerts with which a server refuses a
// client's certificate. TLS 1.2 reports a missing one as a handshake failure, and
// a wrong signature is a decryption error. crypto/tls exports only their text.
var certificateAlerts = []string{"certificate", "handshake failure", "error decrypting message", "access denied"}

// IsCertificateRefused reports whether a server has refused the certificate of the
// client. Some attempts see only a reset, which looks like an outage.
func IsCertificateRefused(err error) bool {
	var op *net.OpError
	return own.As(err, &op) && op.Op == "remote error" &&
		slices.ContainsFunc(certificateAlerts, func(alert string) bool { return strings.Contains(op.Error(), alert) })
}
