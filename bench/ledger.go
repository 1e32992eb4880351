package main

import (
	"os"
	"sync/atomic"
	"unsafe"
)

// A ledger is memory shared by the runner and its workers. It tells them when
// the measurement runs, and checks mutual exclusion without clocks or system
// calls.
type ledger struct {
	opened, closed atomic.Bool // the start and end of the measurement
	holders        atomic.Int64
	overlaps       atomic.Int64
}

const ledgerSize = int(unsafe.Sizeof(ledger{}))

// mapLedger maps the ledger stored at path, creating it if necessary.
func mapLedger(path string) (l *ledger, unmap func(), err error) {
	file, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, nil, err
	}
	defer file.Close()
	if err := file.Truncate(int64(ledgerSize)); err != nil {
		return nil, nil, err
	}
	memory, err := mapShared(file, ledgerSize)
	if err != nil {
		return nil, nil, err
	}
	return (*ledger)(unsafe.Pointer(&memory[0])), func() { _ = unmapShared(memory) }, nil
}

func (l *ledger) measuring() bool { return l.opened.Load() && !l.closed.Load() }

// enter records a holder, and an overlap if there are now more than limit.
func (l *ledger) enter(limit int) {
	if l.holders.Add(1) > int64(limit) {
		l.overlaps.Add(1)
	}
}

func (l *ledger) leave() { l.holders.Add(-1) }
