package failure

import (
	"crypto/tls"
	"net"
	"strings"

	"github.com/redis/go-redis/v9"

	"github.com/redislock/redislock/internal/own"
)

// A Class is the set of facts that are known about a failure. Success has none.
type Class uint8

const (
	// maybeExecuted: the request may have run, or may at any later time. Not even a
	// hang-up ends it, since a proxy may still be sending it.
	maybeExecuted Class = 1 << iota
	// Transient: a prompt retry may succeed.
	Transient
	// Outage: Redis is known not to serve for now.
	Outage
	// Permanent: the setup is wrong, and somebody has to correct it. An
	// unfamiliar error is not permanent, since giving up by mistake costs more
	// than retrying.
	Permanent
	// Unfamiliar: nothing says whether the failure will pass. Each server and
	// version has its own words for an outage.
	Unfamiliar
	// Collateral: another request in the batch may be to blame, by making a hook
	// reject the batch or the connection drop. Slow failures are left out,
	// because retrying them one by one would delay other requests.
	Collateral
	// common: any other request for the same key would fail likewise.
	common
)

// Has reports whether c includes all of facts.
func (c Class) Has(facts Class) bool { return c&facts == facts }

// MaybeExecuted reports whether the request may have run, or may still.
func (c Class) MaybeExecuted() bool { return c.Has(maybeExecuted) }

// The kinds of failure.
const (
	// The server did not get the request, or cannot serve yet.
	unavailable = Transient | Outage
	// The request may have arrived, but its reply did not.
	replyLost = unavailable | maybeExecuted
	// The connection broke, or a hook failed.
	dropped = replyLost | Collateral
	// The server rejected the connection rather than the command. A first
	// request reports that at once, but one that follows a success waits, since a
	// password or an ACL may be in the middle of a change.
	rejected = Permanent | Outage | common
	// Refused: the server understood the request and did nothing.
	Refused Class = 0
	// The reply proves nothing, since it may come from a proxy.
	unfamiliar = Unfamiliar | maybeExecuted
)

// replies classifies error replies by their state; see HasState. The codes are
// the same in Redis 6.2 to 8.8 and Valkey 8.0 and 9.1, although the text after
// them differs. Codes that answer only commands which we do not send are left
// out, and so is Valkey's REDIRECT, which is opt-in.
var replies = []struct {
	class  Class
	states []string
}{
	{unavailable | common, []string{
		"LOADING",     // starting, or syncing from a primary
		"BUSY",        // running a long script or module command
		"READONLY",    // demoted to a replica
		"MASTERDOWN",  // a replica without a primary (replica-serve-stale-data no)
		"NOREPLICAS",  // below min-replicas-to-write
		"CLUSTERDOWN", // the cluster is down or the slot is not served
		"TRYAGAIN",    // the slot is migrating
		nonLocal,
		"max number of clients reached",
		"max number of clients + cluster connections reached",
	}},
	{rejected, []string{"NOAUTH", "WRONGPASS", "invalid password", "Client sent AUTH", "AUTH", "DB index"}},
	{Refused | common, []string{"OOM", "MISCONF"}}, // outlast a prompt retry
	{Refused | common | Permanent, []string{"WRONGTYPE", "NOPERM"}},
	{Refused | Permanent, []string{
		"CROSSSLOT", "DENIED", "unknown command", "unsupported command",
		"ACL failure", "The user executing the script", // NOPERM inside a script
	}},
	{Refused, []string{"NOSCRIPT", "MOVED", "ASK", "wrong number of arguments"}},
	{dropped, proxyFailures},
}

// Classify returns what is known about a request that ended with err.
func Classify(err error) Class {
	if err == nil {
		return 0
	}
	class := classOfCause(err)
	if IsContextError(err) || IsTimeout(err) {
		// One caller's context or TTL can cause these.
		class &^= common | Collateral
	}
	return class
}

func classOfCause(err error) Class {
	err = nameUnknownMaster(err)
	var f Error
	var reply redis.Error
	switch {
	case own.As(err, &f):
		return classOfFailure(f)
	case own.As(err, &reply) && isHandshake(err, reply):
		return rejected
	case own.As(err, &reply):
		return classOfReply(reply.Error())
	case own.As(err, new(*tls.CertificateVerificationError)), IsCertificateRefused(err):
		return rejected
	case own.Is(err, redis.ErrClosed):
		return Permanent | common
	case own.Is(err, redis.ErrPoolTimeout), own.Is(err, redis.ErrPoolExhausted):
		return unavailable
	case IsDialError(err):
		return unavailable | common
	}
	return dropped
}

func classOfReply(text string) Class {
	state := stateOf(text)
	for _, row := range replies {
		if beginsWithAny(state, row.states) {
			return row.class
		}
	}
	if strings.Contains(text, "user_script") {
		return Refused | Unfamiliar // scripts check before they write, or roll back
	}
	return unfamiliar
}

func classOfFailure(f Error) (class Class) {
	switch f := f.(type) {
	case interface{ known() Class }:
		return f.known()
	case multiError:
		for _, part := range f.Parts() {
			class |= Classify(part) & Permanent
		}
	case interface{ Unwrap() error }:
		class = Classify(f.Unwrap()) & Permanent
	}
	if f.MaybeExecuted() {
		class |= maybeExecuted
	}
	if f.Transient() { // then at most a minority is set up wrongly
		class = class&^Permanent | Transient
	}
	if f.Outage() {
		class |= Outage
	}
	return class
}

// MaybeExecuted reports whether err leaves open that its request has run, or will.
func MaybeExecuted(err error) bool { return Classify(err).Has(maybeExecuted) }

// MaybeCollateral reports whether err is of the class [Collateral].
func MaybeCollateral(err error) bool { return Classify(err).Has(Collateral) }

// IsTransient reports whether err is of the class [Transient].
func IsTransient(err error) bool { return Classify(err).Has(Transient) }

// IsOutage reports whether err is of the class [Outage].
func IsOutage(err error) bool { return Classify(err).Has(Outage) }

// EndsWait reports whether waiting is known not to cure err. Whoever has
// something at stake, such as a place in the queue or a finished tick, retries
// any other. This differs from [Permanent]: OOM ends a wait although it may pass,
// and a rejected password does not, although somebody has to correct it.
func EndsWait(err error) bool { return Classify(err)&(Outage|Unfamiliar) == 0 }

// IsRejected reports whether the server or the client rejected the handshake,
// for example because of a password or a certificate. Such an error is both
// [Permanent] and an [Outage].
func IsRejected(err error) bool { return Classify(err).Has(Permanent | Outage) }

// IsTimeout reports whether err is a timeout in the sense of net.Error.
func IsTimeout(err error) bool {
	var timeout interface{ Timeout() bool }
	return own.As(err, &timeout) && timeout.Timeout()
}

func IsDialError(err error) bool {
	var op *net.OpError
	return own.As(err, &op) && op.Op == "dial"
}
