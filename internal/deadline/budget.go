// Package deadline provides time limits for waits, and a heap of due times.
package deadline

import "time"

// A Budget limits the total duration of a series of waits. The zero value waits
// forever. A Budget is not safe for concurrent use.
type Budget struct {
	Limit  time.Duration   // counted from the first wait that blocks; 0 means none
	Cancel <-chan struct{} // once a wait finds it closed, at most Grace remains
	Grace  time.Duration

	start, end time.Time
}

// Wait blocks until done is closed or the budget is spent, and reports whether
// done was closed.
func (b *Budget) Wait(done <-chan struct{}) bool {
	select {
	case <-done:
		return true
	default:
	}
	if b.start.IsZero() {
		b.start = time.Now()
		if b.Limit > 0 {
			b.end = b.start.Add(b.Limit)
		}
	}
	var spent <-chan time.Time
	if !b.end.IsZero() {
		left := time.Until(b.end)
		if left <= 0 {
			return false
		}
		timer := time.NewTimer(left)
		defer timer.Stop()
		spent = timer.C
	}
	select {
	case <-done:
		return true
	case <-spent:
		return false
	case <-b.Cancel:
	}
	b.Cancel = nil
	if end := time.Now().Add(b.Grace); b.end.IsZero() || end.Before(b.end) {
		b.end = end
	}
	return b.Wait(done)
}

// Waited returns how long a spent budget lasted.
func (b *Budget) Waited() time.Duration { return b.end.Sub(b.start) }
