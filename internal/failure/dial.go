package failure

import (
	"net"

	"github.com/redislock/redislock/internal/own"
)

// A dialTimeout is the error of a dial or a DNS lookup that has used up the
// client's DialTimeout. Package net makes that error match
// context.DeadlineExceeded, so it would pass for the end of a request's own
// context, and be replaced. A dialTimeout shows it only through its text and As.
type dialTimeout struct{ err error }

func (e *dialTimeout) Error() string { return e.err.Error() }
func (e *dialTimeout) Timeout() bool { return true }

func (e *dialTimeout) As(target any) bool {
	switch target := target.(type) {
	case **net.OpError:
		return own.As(e.err, target)
	case **net.DNSError:
		return own.As(e.err, target)
	case *net.Error:
		return own.As(e.err, target)
	}
	return false
}

// ExplainDial replaces the errors of a failed dial that would be misread, and
// returns any other error unchanged.
func ExplainDial(err error) error {
	if err == nil {
		return nil
	}
	err = nameUnknownMaster(err)
	if IsContextError(err) && IsTimeout(err) && (IsDialError(err) || own.As(err, new(*net.DNSError))) {
		return &dialTimeout{err}
	}
	return err
}

// SlotNotServed is the reply of a node that was removed from its cluster, but is
// still running.
const SlotNotServed = "CLUSTERDOWN Hash slot not served"

// IsTurnedAway reports whether err is how a node that has left its cluster fails
// a request at once. A proxy in front of that node hangs up on a new connection.
func IsTurnedAway(err error) bool {
	if err == nil || IsTimeout(err) || IsContextError(err) || MaybeDeadConn(err) {
		return false
	}
	return IsDialError(err) || IsHangUp(err) || HasState(err, SlotNotServed)
}
