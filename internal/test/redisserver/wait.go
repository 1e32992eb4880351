package redisserver

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"
)

const (
	readyTimeout = 60 * time.Second // reached only when a test fails
	pollInterval = 10 * time.Millisecond
	tailLines    = 20
)

// eventually polls check until it returns nil. On timeout it fails t with the
// last error and the tail of each server's log.
func eventually(t testing.TB, within time.Duration, what string, servers []*Server, check func() error) {
	t.Helper()
	deadline := time.Now().Add(within)
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for {
		err := check()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("redisserver: %s: not within %v: %v%s", what, within, err, tails(servers))
		}
		<-tick.C
	}
}

// tails returns the end of each server's log.
func tails(servers []*Server) string {
	var all strings.Builder
	for _, s := range servers {
		lines := bytes.Split(s.log(0), []byte("\n"))
		last := bytes.Join(lines[max(0, len(lines)-tailLines):], []byte("\n\t"))
		fmt.Fprintf(&all, "\nend of the log of %s (%s):\n\t%s", s.Addr(), s.state(), last)
	}
	return all.String()
}

// state describes the process for failure messages.
func (s *Server) state() string {
	if s.running() {
		return "running"
	}
	return "paused or dead"
}

// running reports whether the process exists and is not paused.
func (s *Server) running() bool { return s.current().running() }

// running returns the servers that are alive, and neither paused nor cut off.
func running(servers []*Server) (up []*Server) {
	for _, s := range servers {
		if s.running() && !s.host.isCutOff() {
			up = append(up, s)
		}
	}
	return up
}

// agreed queries all running servers concurrently and returns the result if
// they all agree.
func agreed[T any](servers []*Server, query func(*Server) (T, error)) (T, error) {
	var none T
	up := running(servers)
	if len(up) == 0 {
		return none, errors.New("no server is running")
	}
	results := make(map[*Server]*T, len(up))
	for _, s := range up {
		results[s] = new(T)
	}
	err := inParallel(up, func(s *Server) (err error) {
		if *results[s], err = query(s); err != nil {
			err = fmt.Errorf("%s: %w", s.Addr(), err)
		}
		return err
	})
	if err != nil {
		return none, err
	}
	first := *results[up[0]]
	for _, s := range up[1:] {
		if other := *results[s]; !reflect.DeepEqual(first, other) {
			return none, fmt.Errorf("%s says %v, %s says %v", up[0].Addr(), first, s.Addr(), other)
		}
	}
	return first, nil
}
