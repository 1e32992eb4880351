package deadline

import (
	"container/heap"
	"time"
)

// A Heap orders entries by the time at which they are due. The zero value is
// empty. A Heap must not be copied, and is not safe for concurrent use.
type Heap[T any] struct{ entries entries[T] }

// An Entry is a value that can be in one Heap at a time.
type Entry[T any] struct {
	Value T

	due   time.Time
	heap  *Heap[T]
	index int
}

// Len returns the number of entries.
func (h *Heap[T]) Len() int { return len(h.entries) }

// First returns the entry that is due first. h must not be empty.
func (h *Heap[T]) First() *Entry[T] { return h.entries[0] }

// Pop removes the first entry and returns its value.
func (h *Heap[T]) Pop() T {
	e := h.First()
	e.Remove()
	return e.Value
}

// Values returns a copy of all values, in no particular order.
func (h *Heap[T]) Values() []T {
	values := make([]T, len(h.entries))
	for i, e := range h.entries {
		values[i] = e.Value
	}
	return values
}

// Schedule adds e to h, after removing it from any heap that it is in.
func (h *Heap[T]) Schedule(e *Entry[T], due time.Time) {
	e.Remove()
	e.heap, e.due = h, due
	heap.Push(&h.entries, e)
}

// Due returns the time for which e was last scheduled.
func (e *Entry[T]) Due() time.Time { return e.due }

// Heap returns the heap that e is in, or nil.
func (e *Entry[T]) Heap() *Heap[T] { return e.heap }

// Remove takes e out of its heap, and reports whether it was in one.
func (e *Entry[T]) Remove() bool {
	if e.heap == nil {
		return false
	}
	heap.Remove(&e.heap.entries, e.index)
	e.heap = nil
	return true
}

// entries implements [heap.Interface].
type entries[T any] []*Entry[T]

func (s entries[T]) Len() int           { return len(s) }
func (s entries[T]) Less(i, j int) bool { return s[i].due.Before(s[j].due) }

func (s entries[T]) Swap(i, j int) {
	s[i], s[j] = s[j], s[i]
	s[i].index, s[j].index = i, j
}

func (s *entries[T]) Push(x any) {
	e := x.(*Entry[T])
	e.index = len(*s)
	*s = append(*s, e)
}

func (s *entries[T]) Pop() any {
	last := len(*s) - 1
	e := (*s)[last]
	(*s)[last] = nil
	*s = (*s)[:last]
	return e
}
