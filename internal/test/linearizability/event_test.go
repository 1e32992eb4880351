package linearizability

import (
	"encoding/json"
	"io"
	"sync"
	"time"
)

// A kind identifies the type of an operation.
type kind string

const (
	acquire kind = "acquire"
	alive   kind = "alive" // the handle with this fence is still valid
	read    kind = "read"  // register read
	write   kind = "write"
	done    kind = "done" // the client has finished a job

	// These occur only in rounds without faults.
	queued      kind = "queued"      // the acquisition with this value was seen in the queue
	occupy      kind = "occupy"      // the interval during which a call may hold a permit
	holderCount kind = "holderCount" // the value is the number of holders
)

// A mode says how a lock is held. The zero mode is exclusive.
type mode struct {
	Shared bool `json:"shared,omitempty"`
	Limit  int  `json:"limit,omitempty"` // 0 for none
}

var semaphore = mode{Shared: true, Limit: 2}

// admits reports whether m is compatible with that many shared holders.
func (m mode) admits(holders int) bool {
	return holders == 0 || m.Shared && (m.Limit == 0 || holders < m.Limit)
}

// An event records the start or result of an operation. Times are comparable
// because all clients and servers share the machine's clock.
type event struct {
	ID      int64        `json:"id"` // pairs a start with its result
	At      int64        `json:"at"` // Unix nanoseconds
	Kind    kind         `json:"kind"`
	Name    string       `json:"name,omitempty"`
	Mode    mode         `json:"mode,omitzero"` // only if Kind is acquire
	Fence   int64        `json:"fence,omitempty"`
	Value   int64        `json:"value,omitempty"`
	Refused bool         `json:"refused,omitempty"` // by the register or the semaphore
	Usage   *clientUsage `json:"usage,omitempty"`   // only if Kind is done
	Failure string       `json:"failure,omitempty"` // only if Kind is done
}

// A journal streams a client's events to the test.
type journal struct {
	mu   sync.Mutex
	out  *json.Encoder
	last int64
}

func newJournal(out io.Writer) *journal { return &journal{out: json.NewEncoder(out)} }

func now() int64 { return time.Now().UnixNano() }

// begin records the start of an operation and returns the event to pass to end.
func (j *journal) begin(e event) event {
	e.At = now()
	j.mu.Lock()
	defer j.mu.Unlock()
	j.last++
	e.ID = j.last
	j.write(e)
	return e
}

// end records the result of an operation.
func (j *journal) end(e event) {
	e.At = now()
	j.note(e)
}

// note records a standalone event.
func (j *journal) note(e event) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.write(e)
}

// write encodes e. It panics if the test has stopped reading.
func (j *journal) write(e event) {
	if err := j.out.Encode(e); err != nil {
		panic(err)
	}
}
