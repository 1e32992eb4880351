package redislocktest

import (
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/redislock/redislock/internal/protocol"
)

// This file reads and edits the stored format, which lua/lib describes.

// lockKeys are the keys of one name as the server sees them, after any hook of
// the client has rewritten them. Those that no request has named are empty.
type lockKeys struct{ lock, fence, queue, leases, holders, waiters string }

// A trackedName is a lock that may be in use.
type trackedName struct {
	lockKeys
	recent bool // requested since the last sweep
}

// minSweep is the least number of requests between sweeps.
const minSweep = 128

// observe records the keys and tokens in the arguments of EVAL or EVALSHA.
func (s *fakeServer) observe(args []string) {
	if len(args) < 2 {
		return
	}
	n, err := strconv.Atoi(args[1])
	if err != nil || n < 3 || n > len(args)-2 || !strings.HasSuffix(args[3], ":fence") {
		return // not a script that can create a holder
	}
	keys, args := args[2:2+n], args[2+n:]

	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.names[keys[0]].lockKeys
	for i, field := range []*string{&k.lock, &k.fence, &k.queue, &k.leases, &k.holders, &k.waiters} {
		if i < n && keys[i] != k.lock { // the lock key can stand in for the queue
			*field = keys[i]
		}
	}
	s.names[k.lock] = trackedName{k, true}
	for _, arg := range args {
		token, _, _ := strings.Cut(arg, " ") // values and tickets start with one
		if _, known := s.tokens[token]; !known && uuid.Validate(token) == nil {
			s.tokens[token] = origin{k.lock, s.ahead}
		}
	}
	s.untilSweep--
	if s.untilSweep <= 0 {
		s.sweep()
		s.untilSweep = max(minSweep, len(s.names))
	}
}

// sweep forgets idle names and deletes their fence records. miniredis sorts all
// keys whenever its clock moves, so a test of many names would take quadratic
// time. A record behind the clock is redundant, since this clock never steps
// back. s.mu must be held.
func (s *fakeServer) sweep() {
	for key, n := range s.names {
		record, _ := s.Get(n.fence)
		fence, _ := strconv.ParseInt(record, 10, 64) // 0 without a record
		if n.recent || fence >= s.now.UnixMicro() || s.Exists(key) || len(s.queued(n.lockKeys)) > 0 {
			s.names[key] = trackedName{n.lockKeys, false}
			continue
		}
		s.Del(n.fence)
		delete(s.names, key)
	}
}

// queued returns the tokens that wait for a name.
func (s *fakeServer) queued(k lockKeys) (tokens []string) {
	for _, key := range []string{k.queue, k.waiters} {
		tickets, _ := s.ZMembers(key) // fails if there are none
		for _, ticket := range tickets {
			token, _, _ := strings.Cut(ticket, " ")
			tokens = append(tokens, token)
		}
	}
	return tokens
}

// waiting returns the tokens that wait for any name.
func (s *fakeServer) waiting() (tokens []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.names {
		tokens = append(tokens, s.queued(n.lockKeys)...)
	}
	return tokens
}

func (s *fakeServer) value(key string) protocol.Value {
	text, _ := s.Get(key) // empty if the lock is free
	return protocol.ParseValue(text)
}

// holders returns the tokens that hold a lock key.
func (s *fakeServer) holders(key string) (tokens []string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if token := s.value(key).Token; token != "" {
		return []string{token}
	}
	shared, _ := s.ZMembers(s.names[key].leases)
	for _, token := range shared {
		if s.lease(key, token) > 0 {
			tokens = append(tokens, token)
		}
	}
	return tokens
}

// lease returns the remaining lease of token, or 0 if it does not hold key. s.mu
// must be held.
func (s *fakeServer) lease(key, token string) time.Duration {
	switch v := s.value(key); {
	case v.Token == token:
		return s.TTL(key)
	case v.Marker == protocol.SharedMarker:
		end, _ := s.ZScore(s.names[key].leases, token) // 0 for other tokens
		return max(time.UnixMilli(int64(end)).Sub(s.now), 0)
	}
	return 0
}

// shiftLease moves the end of token's lease by d, if it holds its lock.
func (s *fakeServer) shiftLease(token string, d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	k := s.names[s.tokens[token].key]
	left := s.lease(k.lock, token)
	if left == 0 || d == 0 {
		return
	}
	left += d
	if s.value(k.lock).Marker == protocol.SharedMarker {
		end := s.now.Add(left)
		if d > 0 { // rounding must not eat into a renewed lease
			end = end.Add(time.Millisecond - 1)
		}
		_, _ = s.ZAdd(k.leases, float64(end.UnixMilli()), token) // the set exists
		ends, _ := s.SortedSet(k.leases)
		for _, end := range ends { // the keys expire with the longest lease
			left = max(left, time.UnixMilli(int64(end)).Sub(s.now))
		}
		s.SetTTL(k.leases, left)
		s.SetTTL(k.holders, left)
	}
	gain := left - s.TTL(k.lock)
	s.SetTTL(k.lock, left)
	for _, key := range []string{k.fence, k.queue, k.waiters} {
		if ttl := s.TTL(key); ttl > 0 && gain > 0 {
			s.SetTTL(key, ttl+gain)
		}
	}
}
