package linearizability

import (
	"fmt"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

// checkTimeout bounds the linearizability check for one name, which usually
// takes less than a second.
const checkTimeout = time.Minute

// lockState is the state of the lock for one name.
type lockState struct {
	writer, newest int64 // the fences of the last exclusive grant and of any grant
	holders        int   // handles that will be seen valid again
}

// lockModel allows a grant only if it is compatible with the current holders.
// Observing a valid handle is a read, which fails after a conflicting grant.
// Concurrent readers may get their fences in either order.
var lockModel = porcupine.Model{
	Init: func() any { return lockState{} },
	Step: func(state, input, _ any) (bool, any) {
		s, o := state.(lockState), input.(operation)
		next := lockState{s.writer, max(s.newest, o.fence), s.holders + o.holders}
		switch {
		case o.kind == alive:
			return o.fence == s.newest || s.writer < o.fence && o.fence < s.newest, next
		case o.Shared:
			return o.admits(s.holders) && o.fence > s.writer && o.fence != s.newest, next
		}
		next.writer = o.fence
		return o.admits(s.holders) && o.fence > s.newest, next
	},
}

// withHolderCounts returns the lock's operations, marked so that a handle counts
// as a holder from its acquisition until it was last seen valid.
func withHolderCounts(ops []operation) []operation {
	ops = only(ops, acquire, alive)
	seen := make(map[int64]bool) // by fence
	for i, o := range slices.Backward(ops) {
		switch {
		case o.kind == alive && !seen[o.fence]:
			ops[i].holders, seen[o.fence] = -1, true
		case o.kind == acquire && seen[o.fence]:
			ops[i].holders = 1
		}
	}
	return ops
}

// registerState is the state of the register for one name.
type registerState struct{ fence, value int64 }

// registerModel is a fenced register in which every write must add one. An
// operation with no result may take effect at any later time, even last.
var registerModel = porcupine.Model{
	Init: func() any { return registerState{} },
	Step: func(state, input, _ any) (bool, any) {
		c, o, pending := state.(registerState), input.(operation), input.(operation).end == never
		if isStale := o.fence < c.fence; isStale || o.refused {
			return isStale && (o.refused || pending), c
		}
		if o.kind == read {
			return o.value == c.value || pending, registerState{o.fence, c.value}
		}
		return o.value == c.value+1 || pending, registerState{o.fence, o.value}
	},
}

func lockIsLinearizable(ops []operation) *violation {
	return linearizable("lock", lockModel, withHolderCounts(ops))
}

func registerIsLinearizable(ops []operation) *violation {
	return linearizable("register", registerModel, only(ops, read, write))
}

func linearizable(what string, model porcupine.Model, ops []operation) *violation {
	var history []porcupine.Operation
	for _, o := range ops {
		history = append(history, porcupine.Operation{Input: o, Call: o.call, Return: o.end})
	}
	switch porcupine.CheckOperationsTimeout(model, history, checkTimeout) {
	case porcupine.Ok:
		return nil
	case porcupine.Unknown:
		return &violation{fmt.Sprintf("timed out after %s checking whether the %s is linearizable", checkTimeout, what), ops[0].call}
	}
	o := firstUnordered(model, history)
	return &violation{fmt.Sprintf("the %s is not linearizable: cannot order %s", what, o), o.call}
}

// firstUnordered returns the first operation missing from the longest partial
// linearization.
func firstUnordered(model porcupine.Model, history []porcupine.Operation) operation {
	_, info := porcupine.CheckOperationsVerbose(model, history, checkTimeout)
	longest := make(map[operation]bool)
	for _, order := range info.PartialLinearizationsOperations()[0] {
		if len(order) > len(longest) {
			clear(longest)
			for _, op := range order {
				longest[op.Input.(operation)] = true
			}
		}
	}
	for _, op := range history {
		if o := op.Input.(operation); !longest[o] {
			return o
		}
	}
	return operation{}
}
