package transport

import (
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/redis/go-redis/v9"
)

// A state is the code or phrase that begins an error reply; see HasState.

// transientStates are the states of a server that cannot serve yet.
// The codes are the same in Redis 6.2 to 8.8 and Valkey 8.0 and 9.1, although
// the text after them differs.
//
// MISCONF and OOM are omitted because they last until an operator steps in.
// UNBLOCKED can only answer WAIT, and Valkey's REDIRECT is opt-in. UNKILLABLE,
// NOTBUSY, NOGOODSLAVE, INPROG, NOMASTERLINK, IOERR and EXECABORT answer
// commands that this package does not send.
var transientStates = []string{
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
}

// nonLocal is how a cluster replica refuses a script's write in Valkey 9.1.
const nonLocal = "Attempted to access a non local key"

// commonStates depend only on the server, the key and the user, and not on the
// arguments of the request.
var commonStates = append([]string{"WRONGTYPE", "NOPERM", "NOAUTH", "WRONGPASS", "OOM", "MISCONF"}, transientStates...)

// refusals begin the error replies to a request that was not executed.
var refusals = append([]string{
	"NOSCRIPT", "MOVED", "ASK", "CROSSSLOT", "DENIED", "unknown command", "wrong number of arguments",
}, commonStates...)

// proxyFailures begin the error replies of a proxy that cannot reach the server
// or has lost its reply. They are treated like a dropped connection.
var proxyFailures = []string{
	// Envoy.
	"upstream failure", "no upstream host", "upstream protocol error",
	// twemproxy forwards the text of strerror, which varies with the C library.
	"Connection refused", "Connection reset", "Connection timed out", "Operation timed out",
	"Connection aborted", "Software caused connection abort", "Broken pipe",
	"Host is down", "Host is unreachable", "No route to host",
	"Network is down", "Network is unreachable", "Network unreachable",
	// Predixy, in its own spelling.
	"no server avaliable", "no server connection avaliable", "server connection close", "deliver request fail",
	// Codis.
	"handle response,",
}

// statePrefix matches what can precede the state in an error reply: "ERR", the
// wrapping of script errors up to Redis 6.2, and a proxy's "name:". Anything
// else is free text, which may quote a key or metadata.
var statePrefix = regexp.MustCompile(`^(?:-?ERR |Error (?:running|compiling) script(?: \([^)]*\))?: |[\w@.-]*:(?: ?\d+:)? )*-?`)

// HasState reports whether err is an error reply that begins with one of
// states. If err combines the errors of several servers, any of them may match.
func HasState(err error, states ...string) bool {
	var multi multiError
	if errors.As(err, &multi) {
		return slices.ContainsFunc(multi.Parts(), func(part error) bool { return HasState(part, states...) })
	}
	var reply redis.Error
	if !errors.As(err, &reply) {
		return false
	}
	text := reply.Error()
	text = text[len(statePrefix.FindString(text)):]
	return slices.ContainsFunc(states, func(state string) bool {
		rest, found := strings.CutPrefix(text, state)
		return found && !startsWithLetter(rest) // BUSYKEY is not BUSY
	})
}

func startsWithLetter(s string) bool { return s != "" && s[0]|0x20 >= 'a' && s[0]|0x20 <= 'z' }

// IsServerReply reports whether err is an error reply that shows the server to
// be reachable, as opposed to a failure of the network or of a proxy.
func IsServerReply(err error) bool {
	var reply redis.Error
	return errors.As(err, &reply) && !isProxyFailure(reply)
}

// IsFromReplica reports whether err is a replica's refusal to write.
func IsFromReplica(err error) bool { return HasState(err, "READONLY", nonLocal) }

func isProxyFailure(err error) bool { return HasState(err, proxyFailures...) }

func isNoScript(err error) bool { return err != nil && HasState(err, "NOSCRIPT") }

func isRedirect(err error) bool { return err != nil && HasState(err, "MOVED", "ASK") }

// isSplit reports whether a request was refused because a slot migration has
// split its keys between two nodes.
func isSplit(err error) bool {
	if err == nil {
		return false // avoid the allocation for errors.As
	}
	var multi multiError // the servers of a quorum are not a cluster
	return !errors.As(err, &multi) && HasState(err, "TRYAGAIN")
}

// isRefusal reports whether reply proves that the request had no effect. That
// includes errors raised in a script, since the scripts check before they write
// or roll back. An unfamiliar reply proves nothing: it may come from a proxy.
func isRefusal(reply redis.Error) bool {
	return HasState(reply, refusals...) || strings.Contains(reply.Error(), "user_script")
}

// setupReplies begin the error replies to a connection handshake, as found in
// server.c, acl.c and networking.c of Redis 5 to 8 and Valkey 8.
var setupReplies = []string{
	"NOAUTH", "WRONGPASS", "ERR invalid password", "ERR Client sent AUTH", "ERR AUTH ", "ERR DB index",
}

// setupCommands are sent only during the handshake, so a NOPERM reply that
// names one of them is a setup error.
var setupCommands = []string{"hello", "auth", "select", "client", "readonly"}

// setupSteps are the prefixes that go-redis adds to the handshake errors of
// subscriptions. For other connections it returns the bare reply.
var setupSteps = []string{
	"failed to authenticate: ", "failed to initialize connection options: ", "failed to enable maintnotifications: ",
}

// isSetupError reports whether the server rejected the connection rather than
// the command, as it does while a password or an ACL is being changed. It matches
// the text. A writeProbe in every command would be exact, but would show client
// hooks an argument that is not a string.
func isSetupError(err error) bool {
	var reply redis.Error
	if !errors.As(err, &reply) {
		return false
	}
	text := reply.Error()
	return slices.ContainsFunc(setupReplies, func(prefix string) bool { return strings.HasPrefix(text, prefix) }) ||
		strings.HasPrefix(text, "NOPERM") && slices.ContainsFunc(setupCommands, func(command string) bool {
			return strings.Contains(text, "run the '"+command+"'") || strings.Contains(text, "run the '"+command+"|")
		}) ||
		slices.ContainsFunc(setupSteps, func(step string) bool { return strings.Contains(err.Error(), step) })
}
