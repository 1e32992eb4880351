package linearizability

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// A violation describes a broken rule.
type violation struct {
	what string
	at   int64 // approximate time
}

// rules check the operations on one name, sorted by start time. Each returns
// nil if it holds.
var rules = []func([]operation) *violation{
	checkExclusion, checkFenceOrder, lockIsLinearizable, registerIsLinearizable, checkQueueOrder, checkPermitsReturn,
}

// check applies all rules to all names.
func (h history) check() (found []string) {
	for _, name := range h.names() {
		ops := h.forName(name)
		for _, rule := range rules {
			if v := rule(ops); v != nil {
				found = append(found, fmt.Sprintf("%q: %s%s", name, v.what, formatAround(ops, v.at)))
			}
		}
	}
	return found
}

func only(ops []operation, kinds ...kind) (some []operation) {
	for _, o := range ops {
		if slices.Contains(kinds, o.kind) {
			some = append(some, o)
		}
	}
	return some
}

// checkExclusion checks that each grant is compatible with the handles that
// were still valid after it. A fencing token is an upper bound on the time of
// its grant, in microseconds.
func checkExclusion(ops []operation) *violation {
	aliveAt := make(map[int64]int64) // last time seen valid, by fence
	for _, o := range only(ops, alive) {
		aliveAt[o.fence] = max(aliveAt[o.fence], o.call)
	}
	grants := only(ops, acquire)
	slices.SortFunc(grants, func(a, b operation) int { return cmp.Compare(a.fence, b.fence) })
	var holders []operation // earlier grants that were valid after this one
	for _, o := range grants {
		holders = slices.DeleteFunc(holders, func(h operation) bool { return aliveAt[h.fence]/1000 <= o.fence })
		for _, h := range holders {
			if at := aliveAt[h.fence]; !h.Shared || !o.admits(len(holders)) {
				return &violation{fmt.Sprintf("the handle with fence %d, one of %d, was alive %s after the lock was given to the one with fence %d",
					h.fence, len(holders), time.Duration(at/1000-o.fence)*time.Microsecond, o.fence), at}
			}
		}
		holders = append(holders, o)
	}
	return nil
}

// checkFenceOrder checks that each fencing token exceeds those of all
// acquisitions that finished before it started.
func checkFenceOrder(ops []operation) *violation {
	begun := only(ops, acquire)
	ended := slices.SortedFunc(slices.Values(begun), func(a, b operation) int { return cmp.Compare(a.end, b.end) })
	var greatest int64 // among finished acquisitions
	for _, o := range begun {
		for ; ended[0].end < o.call; ended = ended[1:] {
			greatest = max(greatest, ended[0].fence)
		}
		if o.fence <= greatest {
			return &violation{fmt.Sprintf("an acquisition got fence %d after one with fence %d had finished", o.fence, greatest), o.call}
		}
	}
	return nil
}
