package memnet

import (
	"bytes"
	"io"
	"os"
	"sync"
	"time"
)

// A stream buffers one direction of a connection.
type stream struct {
	net       *Network
	direction Direction

	changed chan struct{} // wakes the reader
	timer   *time.Timer   // owned by the reader

	mu          sync.Mutex
	packets     []packet
	writeClosed bool
	readClosed  bool
	fate        Fate // applies to subsequent replies
	deadline    time.Time
}

// A packet is the data of one write.
type packet struct {
	bytes []byte // empty means EOF
	due   time.Time
	until <-chan struct{} // if non-nil, delays delivery until closed
}

func newStream(n *Network, d Direction) *stream {
	return &stream{net: n, direction: d, changed: make(chan struct{}, 1)}
}

func (s *stream) notify() {
	select {
	case s.changed <- struct{}{}:
	default:
	}
}

func (s *stream) write(b []byte, until <-chan struct{}) (int, error) {
	due := s.net.arrival(time.Now())
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.writeClosed || s.readClosed:
		return 0, errClosed
	case len(b) == 0, s.fate.Kind == LoseReply:
		return len(b), nil
	case s.fate.Kind == CutReply:
		b, s.writeClosed = nil, true
	case s.fate.Kind == LateReply:
		until = s.fate.Until
	}
	s.packets = append(s.packets, packet{bytes.Clone(b), due, until})
	s.notify()
	return len(b), nil
}

func (s *stream) setFate(f Fate) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.fate = f
}

func (s *stream) setDeadline(t time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !t.IsZero() { // use the monotonic clock, as a socket does
		t = time.Now().Add(time.Until(t))
	}
	s.deadline = t
	s.notify()
}

// closeWrite closes the writing side. If discard is set, data in flight is
// lost.
func (s *stream) closeWrite(discard bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.writeClosed = true
	if discard {
		s.packets = nil
	}
	s.notify()
}

// closed reports whether either side has closed the stream.
func (s *stream) closed() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.writeClosed || s.readClosed
}

// closeRead closes the reading side and discards unread data.
func (s *stream) closeRead() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.readClosed, s.packets = true, nil
	s.notify()
}

func (s *stream) read(b []byte) (int, error) {
	for {
		n, w, err := s.tryRead(b)
		if n > 0 || err != nil {
			return n, err
		}
		s.await(w)
	}
}

// A wait describes what should wake a reader, besides stream.changed.
type wait struct {
	until <-chan struct{}
	time  time.Duration // 0 means no limit
}

func (w *wait) limit(d time.Duration) {
	if w.time == 0 || d < w.time {
		w.time = d
	}
}

// tryRead reads available data or, if there is none, returns what to wait for.
func (s *stream) tryRead(b []byte) (n int, w wait, err error) {
	held := s.net.resumed(s.direction)
	s.mu.Lock()
	defer s.mu.Unlock()
	now := time.Now()
	switch {
	case s.readClosed:
		return 0, w, errClosed
	case !s.deadline.IsZero() && !now.Before(s.deadline):
		return 0, w, os.ErrDeadlineExceeded
	case !s.deadline.IsZero():
		w.limit(s.deadline.Sub(now))
	}
	if len(s.packets) == 0 {
		if s.writeClosed {
			return 0, w, io.EOF
		}
		return 0, w, nil
	}
	first := &s.packets[0]
	switch {
	case held != nil:
		w.until = held
		return 0, w, nil
	case first.due.After(now):
		w.limit(first.due.Sub(now))
		return 0, w, nil
	case first.until != nil && !isClosed(first.until):
		w.until = first.until
		return 0, w, nil
	}
	if len(first.bytes) == 0 {
		return 0, w, io.EOF
	}
	n = copy(b, first.bytes)
	if first.bytes = first.bytes[n:]; len(first.bytes) == 0 {
		s.packets[0] = packet{}
		s.packets = s.packets[1:]
	}
	return n, w, nil
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (s *stream) await(w wait) {
	var timeout <-chan time.Time
	if w.time > 0 {
		if s.timer == nil {
			s.timer = time.NewTimer(w.time)
		} else {
			s.timer.Reset(w.time)
		}
		defer s.timer.Stop()
		timeout = s.timer.C
	}
	select {
	case <-s.changed:
	case <-w.until:
	case <-timeout:
	}
}
