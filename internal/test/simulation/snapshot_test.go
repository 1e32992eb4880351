package simulation

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"time"
)

// The stored format is decoded here, independently of the library.
const (
	lockPrefix    = "lock:"
	leasesSuffix  = ":leases:fence:queue"
	holdersSuffix = ":holders:fence:queue"

	keptMarker    = "kept:"
	revokedMarker = "revoked:"
	rollMarker    = "roll:"
	sharedMarker  = "shared:"
)

func isMarker(token string) bool { return strings.Contains(token, ":") }

// forever is the lifetime of a key without expiry, such as the record of a tick.
const forever = 100 * 365 * 24 * time.Hour

// An entry is the content of a key.
type entry struct {
	text   string
	scores map[string]float64 // of a sorted set
	fields map[string]string  // of a hash
	until  time.Time          // on the server's clock
}

// A snapshot is a copy of some or all keys of a server.
type snapshot struct {
	at      time.Time // on the server's clock
	prefix  string    // that a hook adds to every key
	entries map[string]entry
}

func companionKey(name, suffix string) string { return "{" + lockPrefix + name + "}" + suffix }

// grants returns the holders of name, or else the marker that keeps it taken. A
// revoked token counts as a holder.
func (s snapshot) grants(name string) (grants []grant) {
	lock, ok := s.entries[s.prefix+lockPrefix+name]
	if !ok || !lock.until.After(s.at) {
		return nil
	}
	value, revoked := strings.CutPrefix(lock.text, revokedMarker)
	token, id, _ := strings.Cut(value, " ")
	if !strings.HasPrefix(token, sharedMarker) {
		return []grant{{token: token, call: id, revoked: revoked, until: lock.until}}
	}
	leases := s.entries[s.prefix+companionKey(name, leasesSuffix)]
	holders := s.entries[s.prefix+companionKey(name, holdersSuffix)].fields
	var longest float64 // ends when the key does, whatever the server's clock says
	for _, end := range leases.scores {
		longest = max(longest, end)
	}
	for _, token := range slices.Sorted(maps.Keys(leases.scores)) {
		until := leases.until.Add(time.Duration(leases.scores[token]-longest) * time.Millisecond).Truncate(time.Millisecond)
		if lock.until.Before(until) {
			until = lock.until
		}
		if _, id, _ := strings.Cut(holders[token], " "); until.After(s.at) {
			grants = append(grants, grant{token: token, call: id, revoked: revoked, until: until})
		}
	}
	if grants == nil {
		return []grant{{token: value, until: lock.until}}
	}
	return grants
}

// tickets returns the metadata of the tickets in all queues of name, by token.
func (s snapshot) tickets(name string) map[string]string {
	tickets := make(map[string]string)
	for key, e := range s.entries {
		if suffix, ok := strings.CutPrefix(key, s.prefix+companionKey(name, "")); ok && suffix != leasesSuffix {
			for ticket := range e.scores {
				words := strings.Fields(ticket)
				tickets[words[0]] = words[len(words)-1]
			}
		}
	}
	return tickets
}

// read copies the given keys. i.running must be held.
func (i *instance) read(keys ...string) snapshot {
	s := snapshot{at: i.clock.now(), entries: make(map[string]entry)}
	if i.plan.Hooks {
		s.prefix = hookPrefix
	}
	for _, key := range keys {
		var e entry
		switch i.mini.Type(key) {
		case "string":
			e.text, _ = i.mini.Get(key)
		case "zset":
			scores, _ := i.mini.SortedSet(key)
			e.scores = maps.Clone(scores) // miniredis returns its own map
		case "hash":
			fields, _ := i.mini.HKeys(key)
			e.fields = make(map[string]string)
			for _, field := range fields {
				e.fields[field] = i.mini.HGet(key, field)
			}
		default:
			continue
		}
		e.until = s.at.Add(cmp.Or(i.mini.TTL(key), forever))
		s.entries[key] = e
	}
	return s
}

// readAll copies all keys. i.running must be held.
func (i *instance) readAll() snapshot {
	i.mini.SetTime(i.clock.now())
	return i.read(i.mini.Keys()...)
}

// restore creates a key, unless it has expired.
func (i *instance) restore(key string, e entry) {
	now := i.clock.now()
	if !e.until.After(now) {
		return
	}
	i.mini.SetTime(now)
	for member, score := range e.scores {
		_, _ = i.mini.ZAdd(key, score, member)
	}
	for field, value := range e.fields {
		i.mini.HSet(key, field, value)
	}
	if e.scores == nil && e.fields == nil {
		_ = i.mini.Set(key, e.text)
	}
	i.mini.SetTTL(key, e.until.Sub(now))
}
