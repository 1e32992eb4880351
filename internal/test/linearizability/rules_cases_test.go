package linearizability

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// at converts milliseconds in a test history to a timestamp.
func at(ms int64) int64 { return (1_000_000 + ms) * int64(time.Millisecond) }

// fenceAt returns the fencing token of a lock granted at ms.
func fenceAt(ms int64) int64 { return at(ms) / 1000 }

func acquired(call, grant, end int64) operation {
	return operation{kind: acquire, name: "a", fence: fenceAt(grant), call: at(call), end: at(end)}
}

func aliveAt(grant, ms int64) operation {
	return operation{kind: alive, name: "a", fence: fenceAt(grant), call: at(ms), end: at(ms)}
}

func used(k kind, grant, value, call, end int64) operation {
	return operation{kind: k, name: "a", fence: fenceAt(grant), value: value, call: at(call), end: at(end)}
}

func refused(o operation) operation    { o.refused = true; return o }
func unfinished(o operation) operation { o.end = never; return o }

func reader(o operation) operation { o.Shared = true; return o }
func permit(o operation) operation { o.mode = semaphore; return o }

// good is a valid history of three holders. The second outlives its lease and
// has its write rejected. The third is killed during a write.
var good = []operation{
	acquired(0, 1, 2), aliveAt(1, 3), used(read, 1, 0, 4, 5), used(write, 1, 1, 6, 7), aliveAt(1, 8),
	acquired(1, 10, 11), aliveAt(10, 12), used(read, 10, 1, 13, 14), aliveAt(10, 19),
	acquired(15, 20, 21), aliveAt(20, 22), used(read, 20, 1, 22, 24), refused(used(write, 10, 2, 23, 25)),
	unfinished(used(write, 20, 2, 26, 0)),
}

func TestRulesAcceptValidHistory(t *testing.T) {
	assert.Empty(t, history{operations: good}.check())
	executed := append(slices.Clone(good), acquired(30, 31, 32), used(read, 31, 2, 33, 34))
	assert.Empty(t, history{operations: executed}.check(), "the last write was executed")
	notExecuted := append(slices.Clone(good), acquired(30, 31, 32), used(read, 31, 1, 33, 34), used(write, 31, 2, 35, 36))
	assert.Empty(t, history{operations: notExecuted}.check(), "the last write came too late")
}

func TestRulesAcceptSharedHolders(t *testing.T) {
	assert.Empty(t, history{operations: []operation{
		permit(acquired(0, 1, 4)), permit(acquired(0, 2, 3)), aliveAt(1, 5),
		permit(acquired(0, 6, 7)), reader(acquired(7, 8, 9)), aliveAt(2, 10), aliveAt(6, 10), aliveAt(8, 10),
		acquired(8, 11, 12), aliveAt(11, 13),
	}}.check())
}

// Each history violates the given rule, and possibly an equivalent one.
func TestRulesDetectViolations(t *testing.T) {
	for what, test := range map[string]struct {
		rule func([]operation) *violation
		ops  []operation
		want string
	}{
		"a handle outlives the next grant": {
			checkExclusion, []operation{acquired(0, 1, 2), acquired(5, 10, 15), aliveAt(1, 11)}, "was alive 1ms after",
		},
		"a handle outlives a later grant": {
			checkExclusion, []operation{acquired(0, 1, 2), acquired(5, 10, 11), aliveAt(1, 9), acquired(5, 20, 21), aliveAt(10, 23)}, "was alive 3ms after",
		},
		"a reader beside a writer": {
			lockIsLinearizable, []operation{acquired(0, 1, 2), reader(acquired(3, 4, 5)), aliveAt(1, 6)}, "the lock is not linearizable",
		},
		"a writer beside a reader": {
			checkExclusion, []operation{reader(acquired(0, 1, 2)), acquired(3, 4, 9), aliveAt(1, 6)}, "was alive 2ms after",
		},
		"one permit too many": {
			checkExclusion, []operation{
				permit(acquired(0, 1, 4)), permit(acquired(0, 2, 4)), permit(acquired(0, 3, 9)), aliveAt(1, 5), aliveAt(2, 5),
			}, "one of 2",
		},
		"decreasing fence": {
			checkFenceOrder, []operation{acquired(0, 10, 11), acquired(12, 9, 13)}, "after one with",
		},
		"reused fence": {
			checkFenceOrder, []operation{acquired(0, 10, 11), acquired(12, 10, 13)}, "after one with",
		},
		"concurrent acquisitions share a fence": {
			lockIsLinearizable, []operation{acquired(0, 10, 12), acquired(0, 10, 12)}, "the lock is not linearizable",
		},
		"valid handles interleave": {
			lockIsLinearizable, []operation{acquired(0, 1, 4), acquired(0, 2, 4), aliveAt(1, 5), aliveAt(2, 6), aliveAt(1, 7)}, "the lock is not linearizable",
		},
		"a stale write is accepted": {
			registerIsLinearizable, []operation{used(read, 1, 0, 1, 2), used(read, 10, 0, 11, 12), used(write, 1, 1, 13, 14)}, "the register is not linearizable",
		},
		"a valid write is refused": {
			registerIsLinearizable, []operation{used(read, 1, 0, 1, 2), refused(used(write, 1, 1, 3, 4))}, "the register is not linearizable",
		},
		"an increment is lost": {
			registerIsLinearizable, []operation{
				used(read, 1, 0, 1, 2), used(read, 1, 0, 1, 2), used(write, 1, 1, 3, 4), used(write, 1, 1, 3, 4),
			}, "the register is not linearizable",
		},
		"stale read": {
			registerIsLinearizable, []operation{used(write, 1, 1, 1, 2), used(read, 1, 0, 3, 4)}, "the register is not linearizable",
		},
	} {
		t.Run(what, func(t *testing.T) {
			v := test.rule(test.ops)
			require.NotNil(t, v)
			assert.Contains(t, v.what, test.want)
			assert.NotEmpty(t, history{operations: test.ops}.check())
		})
	}
}

// A handle may outlive its lock only if it was held during a possible data
// loss.
func TestRulesExemptLostLocks(t *testing.T) {
	lost := []period{{at(5), at(9)}}
	outlived := []operation{acquired(0, 1, 2), acquired(9, 10, 12), aliveAt(1, 11)}
	assert.Empty(t, history{operations: outlived, losses: lost}.check())
	assert.NotEmpty(t, history{operations: outlived, losses: []period{{at(12), at(13)}}}.check())
	later := []operation{acquired(10, 11, 12), acquired(13, 14, 15), aliveAt(11, 16)}
	assert.NotEmpty(t, history{operations: later, losses: lost}.check())
	smaller := []operation{acquired(0, 10, 4), acquired(10, 9, 12)}
	assert.NotEmpty(t, history{operations: smaller, losses: lost}.check(), "fences must increase even after data loss")
}
