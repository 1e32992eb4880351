package redisserver

import (
	"sync"
	"time"
)

// joinLimit bounds how many bytes of a pipeline go out in one write.
const joinLimit = 64 << 10

// A packet is a queued request or reply.
type packet struct {
	data []byte
	due  time.Time       // earliest send time, if non-zero
	hold <-chan struct{} // if non-nil, delays sending until closed
	last bool            // close the connection instead of sending data
}

// An outbox is the FIFO queue for one direction of a connection. A delayed
// packet blocks those behind it.
type outbox struct {
	mu      sync.Mutex
	packets []packet
	filled  chan struct{} // holds a token after a push
}

func newOutbox() *outbox { return &outbox{filled: make(chan struct{}, 1)} }

func (o *outbox) push(p packet) {
	o.mu.Lock()
	o.packets = append(o.packets, p)
	o.mu.Unlock()
	select {
	case o.filled <- struct{}{}:
	default:
	}
}

// drain writes packets as they become ready, while the gate is open. It stops
// when write returns false or done is closed.
func (o *outbox) drain(done <-chan struct{}, g *gate, write func(packet) (more bool)) {
	for {
		p, ok := o.next(done)
		if !ok || !p.wait(done) {
			return
		}
		o.join(&p)
		more := false
		g.pass(done, func() { more = write(p) })
		if !more {
			return
		}
	}
}

// next pops the first packet, waiting for one if necessary.
func (o *outbox) next(done <-chan struct{}) (packet, bool) {
	for {
		if p, ok := o.take(func(packet) bool { return true }); ok {
			return p, true
		}
		select {
		case <-o.filled:
		case <-done:
			return packet{}, false
		}
	}
}

// join appends the following ready packets to p, so that a pipeline is not
// split into many writes.
func (o *outbox) join(p *packet) {
	for !p.last && len(p.data) < joinLimit {
		follower, ok := o.take(packet.ready)
		if !ok {
			return
		}
		p.data = append(p.data, follower.data...)
	}
}

func (o *outbox) take(fit func(packet) bool) (packet, bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.packets) == 0 || !fit(o.packets[0]) {
		return packet{}, false
	}
	p := o.packets[0]
	o.packets[0] = packet{} // allow the data to be garbage collected
	o.packets = o.packets[1:]
	return p, true
}

// ready reports whether p is data that can be sent now.
func (p packet) ready() bool {
	if p.last || (!p.due.IsZero() && time.Now().Before(p.due)) {
		return false
	}
	select {
	case <-p.hold:
		return true
	default:
		return p.hold == nil
	}
}

// wait blocks until p can be sent. It returns false if done is closed first.
func (p packet) wait(done <-chan struct{}) bool {
	if p.hold != nil {
		select {
		case <-p.hold:
		case <-done:
			return false
		}
	}
	if p.due.IsZero() {
		return true
	}
	timer := time.NewTimer(time.Until(p.due))
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-done:
		return false
	}
}
