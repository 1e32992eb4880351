package protocol

import "time"

// A Spec describes the lock that one token asks for.
type Spec struct {
	Keys     Keys
	Token    Token
	Metadata string
	TTL      time.Duration
	Limit    int // the most holders of a shared lock; 0 means no limit
}

// LockSpec returns s, so that an interface can expose an embedded Spec.
func (s *Spec) LockSpec() *Spec { return s }

// Value returns what the lock key holds for the token, as a script argument.
func (s *Spec) Value() any {
	if s.Metadata == "" {
		return s.Token.arg
	}
	return s.Token.Text + " " + s.Metadata
}

// TicketFor returns the ticket whose grant is pushed to inbox.
func (s *Spec) TicketFor(inbox string) *Ticket {
	return &Ticket{inbox: inbox, ttl: s.TTL, limit: s.Limit, metadata: s.Metadata}
}
