package protocol

import (
	"errors"
	"strings"
)

// Suffixes of the keys that accompany a lock key.
const (
	fenceSuffix = ":fence"
	queueSuffix = ":queue"

	// reserved is the suffix of all other keys. They look like the queue of a name
	// ending in ":fence". Every version of the library rejects those names where
	// they could collide, so adding a key invalidates no existing name.
	reserved = fenceSuffix + queueSuffix
)

var suffixes = [...]string{fenceSuffix, queueSuffix, ":leases" + reserved, ":holders" + reserved}

// Keys are the Redis keys of one name.
type Keys struct {
	Lock string
	// Shared reports that requests are for a shared holder, which needs more keys.
	Shared bool

	args [1 + len(suffixes)]any
}

// All returns the keys in the scripts' order: lock, fence, queue, leases, holders.
func (k *Keys) All() []any { return k.args[:] }

// ofHolder returns the keys of a request that concerns only the holder.
func (k *Keys) ofHolder() []any {
	if k.Shared {
		return withoutQueue(k.All())
	}
	return k.args[:2]
}

// While a cluster moves a slot, a script runs only if all of its keys exist on one
// node. The following functions select fewer keys for another attempt, or return
// nil. See [transport.Request.Fallback].

// withoutHolders drops the keys of shared holders.
func withoutHolders(keys []any) []any {
	if len(keys) <= 3 {
		return nil
	}
	return keys[:3]
}

// withoutLast drops one key, unless that is the lock key.
func withoutLast(keys []any) []any {
	if len(keys) == 1 {
		return nil
	}
	return keys[:len(keys)-1]
}

// downToLock drops the keys of shared holders, and then all but the lock key.
func downToLock(keys []any) []any {
	if fewer := withoutHolders(keys); fewer != nil || len(keys) == 1 {
		return fewer
	}
	return keys[:1]
}

// withoutQueue puts the lock key in the place of the queue, which exists only while
// there are waiters. The scripts read a key of the wrong type as an empty queue.
func withoutQueue(keys []any) []any {
	if keys[2] == keys[0] {
		return nil
	}
	return []any{keys[0], keys[1], keys[0], keys[3], keys[4]}
}

// Naming maps names to keys.
type Naming struct {
	Prefix    string
	Clustered bool // all keys of a lock must share a slot
}

// KeyOf returns the lock key of name. The key never shares memory with name,
// which a framework such as Fiber overwrites once its handler has returned.
func (n Naming) KeyOf(name string) string {
	if n.Prefix == "" { // concatenation would not copy
		return strings.Clone(name)
	}
	return n.Prefix + name
}

// NameOf returns the name that a lock key belongs to.
func (n Naming) NameOf(lock string) string { return lock[len(n.Prefix):] }

var (
	errEmpty      = errors.New("it is empty")
	errAmbiguous  = errors.New("the keys that belong to it can be those of another name")
	errUntaggable = errors.New("a '}' without a hash tag before it leaves no way to keep the lock's keys in one slot")
)

// KeysFor returns the keys of name. If the name is invalid, it returns the reason
// and sets only Keys.Lock.
func (n Naming) KeysFor(name string) (Keys, error) {
	keys := Keys{Lock: n.KeyOf(name)}
	tagged := hasHashTag(keys.Lock)
	switch {
	case name == "":
		return keys, errEmpty
	case ambiguous(keys.Lock, n.Prefix):
		return keys, errAmbiguous
	case n.Clustered && !tagged && strings.Contains(keys.Lock, "}"):
		return keys, errUntaggable
	}
	// A key without a hash tag becomes the tag of the others, to share its slot.
	base := keys.Lock
	if !tagged {
		base = "{" + base + "}"
	}
	keys.args[0] = keys.Lock
	all := base + suffixes[0] + base + suffixes[1] + base + suffixes[2] + base + suffixes[3] // one allocation
	for i, suffix := range suffixes {
		n := len(base) + len(suffix)
		keys.args[1+i], all = all[:n], all[n:]
	}
	return keys, nil
}

// ambiguous reports whether a lock key or its companions can collide with the keys
// of another name. That takes a hash tag or an empty prefix.
func ambiguous(key, prefix string) bool {
	isKey := func(s string) bool { return len(s) > len(prefix) && strings.HasPrefix(s, prefix) }
	isBracedKey := func(s string) bool {
		inner, opened := strings.CutPrefix(s, "{")
		inner, closed := strings.CutSuffix(inner, "}")
		return opened && closed && isKey(inner) && !hasHashTag(inner)
	}
	for _, suffix := range suffixes {
		base, found := strings.CutSuffix(key, suffix)
		if found && (isKey(base) && hasHashTag(base) || isBracedKey(base)) {
			return true // "{t}:fence" belongs to "{t}"
		}
	}
	return hasHashTag(key) && isBracedKey(key) // "x" and "{x}" would share "{x}:fence"
}

// hasHashTag reports whether there is text between the first '{' and the next '}'.
func hasHashTag(key string) bool {
	_, rest, found := strings.Cut(key, "{")
	return found && strings.Index(rest, "}") > 0
}
