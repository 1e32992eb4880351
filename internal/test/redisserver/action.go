package redisserver

// An Action is the fault that a Rule injects: one of the constants below, or
// the result of ReplyWith.
type Action interface {
	// plan returns the handling of a request. Rule.Release closes released.
	plan(released <-chan struct{}) plan
}

const (
	// SwallowReply lets the server execute the request but withholds the reply
	// and all later ones. The connection stays open.
	SwallowReply builtinAction = iota
	// SwallowRequest discards the request and stalls the connection. The client
	// cannot distinguish it from SwallowReply.
	SwallowRequest
	// DropReply lets the server execute the request, then closes the connection
	// instead of delivering the reply. Earlier replies are delivered.
	DropReply
	// DropRequest discards the request and all later ones, and closes the
	// connection once earlier replies are delivered.
	DropRequest
	// HoldReply lets the server execute the request but delays the reply and
	// later ones until Rule.Release.
	HoldReply
)

// ReplyWith discards the request and replies with raw RESP, such as
// "-ERR no\r\n". The reply keeps its position in a pipeline.
func ReplyWith(raw string) Action { return canned(raw) }

type builtinAction int

type canned string

// A plan describes how to handle one request and its reply. The zero value
// forwards both.
type plan struct {
	local       bool   // the relay replies instead of the server
	stopReading bool   // nothing more is read from the client
	reply       packet // delivery of the reply, and its data if local
}

// never is never closed.
var never = make(chan struct{})

func (a builtinAction) plan(released <-chan struct{}) plan {
	switch a {
	case SwallowReply:
		return plan{reply: packet{hold: never}}
	case SwallowRequest:
		return plan{local: true, reply: packet{hold: never}}
	case DropReply:
		return plan{reply: packet{last: true}}
	case DropRequest:
		return plan{local: true, stopReading: true, reply: packet{last: true}}
	default: // HoldReply
		return plan{reply: packet{hold: released}}
	}
}

func (c canned) plan(<-chan struct{}) plan {
	return plan{local: true, reply: packet{data: []byte(c)}}
}

// affectsReply reports whether the fault takes effect only when the server
// replies.
func (p plan) affectsReply() bool {
	return !p.local && (p.reply.hold != nil || p.reply.last)
}
