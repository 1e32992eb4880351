package failure

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"slices"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/own"
)

// Common returns the part of err that any other request for the same key would
// also get, such as a refused dial or OOM, or nil if there is none.
func Common(err error) error {
	if !Classify(err).Has(common) {
		return nil
	}
	return Shareable(err)
}

// These replace an error that cannot be shown to other callers.
var (
	errUnanswered = errors.New("no reply to the last request")
	errRefused    = errors.New("an error in reply to the last request")
)

// Shareable returns the part of one caller's error that other callers may see:
// what happened to the connection, without anything that a hook added.
func Shareable(err error) error {
	var t *timeout
	var op *net.OpError
	var reply redis.Error
	var certificate *tls.CertificateVerificationError
	switch {
	case own.As(err, &t):
		return t
	case own.As(err, &op):
		return ExplainDial(op)
	case own.As(err, &certificate):
		return certificate
	case own.As(err, &reply) && (Classify(err).Has(common) || !IsServerReply(reply)):
		return reply
	case reply != nil: // it may quote the request
		return errRefused
	}
	plain := []error{redis.ErrClosed, redis.ErrPoolTimeout, io.EOF, io.ErrUnexpectedEOF}
	if i := slices.IndexFunc(plain, func(target error) bool { return own.Is(err, target) }); i >= 0 {
		return plain[i]
	}
	return errUnanswered
}
