package main

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"time"
)

// A cell is one character of a lane. When several overlap, the highest value
// wins.
type cell int

const (
	cellIdle cell = iota
	cellOtherOrder
	cellWaiting
	cellUnlocked
	cellLocked
	cellExpired
	cellCharged
	cellDoubleCharged
	cellRefused
)

// A symbol describes how a cell is drawn.
type symbol struct {
	glyph, ascii rune
	tone         tone
	meaning      string
}

var symbols = map[cell]symbol{
	cellIdle:          {' ', ' ', plain, ""},
	cellOtherOrder:    {'·', '.', faint, "other orders"},
	cellWaiting:       {'░', '-', warn, "waits"},
	cellUnlocked:      {'█', '#', warn, "works without a lock"},
	cellLocked:        {'█', '#', good, "holds the lock"},
	cellExpired:       {'╌', '~', bad, "lease over"},
	cellCharged:       {'●', '$', success, "charges"},
	cellDoubleCharged: {'✗', 'X', bad, "charges again"},
	cellRefused:       {'✗', 'X', bad, "refused"},
}

// A chart shows the activity on one order, with a lane for each worker.
type chart struct {
	style       style
	order       string
	start, stop time.Time
	width       int
}

func (c chart) draw(out io.Writer, workers []string, jobs []job) {
	used := map[cell]bool{}
	for _, name := range workers {
		lane := c.lane(name, jobs)
		fmt.Fprintf(out, "  %-4s%s\n", name, c.paint(lane))
		for _, cell := range lane {
			used[cell] = true
		}
	}
	fmt.Fprintf(out, "      %s\n", c.style.paint(faint, c.axis()))
	fmt.Fprintf(out, "      %s\n", c.legend(used))
}

func (c chart) lane(worker string, jobs []job) []cell {
	lane := make([]cell, c.width)
	for _, j := range jobs {
		switch {
		case j.worker != worker:
		case j.order != c.order:
			c.fill(lane, cellOtherOrder, j.requested, j.ended)
		default:
			c.fillJob(lane, j)
		}
	}
	return lane
}

func (c chart) fillJob(lane []cell, j job) {
	if j.began.IsZero() {
		c.fill(lane, cellWaiting, j.requested, j.ended)
		return
	}
	c.fill(lane, cellWaiting, j.requested, j.began)
	c.fill(lane, j.workCell(), j.began, j.ended)
	if !j.lost.IsZero() {
		c.fill(lane, cellExpired, j.lost, j.ended)
	}
	if mark, marked := marks[j.outcome]; marked {
		c.fill(lane, mark, j.ended, j.ended)
	}
}

var marks = map[outcome]cell{charged: cellCharged, chargedAgain: cellDoubleCharged, refused: cellRefused}

func (j job) workCell() cell {
	if j.fence == 0 {
		return cellUnlocked
	}
	return cellLocked
}

// fill marks at least one cell, however short the time.
func (c chart) fill(lane []cell, with cell, from, to time.Time) {
	for i := c.column(from); i <= c.column(to); i++ {
		lane[i] = max(lane[i], with)
	}
}

func (c chart) column(at time.Time) int {
	share := float64(at.Sub(c.start)) / float64(max(1, c.stop.Sub(c.start)))
	return min(c.width-1, max(0, int(share*float64(c.width))))
}

// paint colors whole runs rather than single cells.
func (c chart) paint(lane []cell) string {
	var b strings.Builder
	for len(lane) > 0 {
		first := lane[0]
		run := slices.IndexFunc(lane, func(next cell) bool { return next != first })
		if run < 0 {
			run = len(lane)
		}
		symbol := symbols[first]
		b.WriteString(c.style.paint(symbol.tone, strings.Repeat(string(c.style.pick(symbol.glyph, symbol.ascii)), run)))
		lane = lane[run:]
	}
	return strings.TrimRight(b.String(), " ")
}

// axis returns the time axis, labeled at each quarter of its width.
func (c chart) axis() string {
	const quarters = 4
	var b strings.Builder
	for i := range quarters {
		at := c.stop.Sub(c.start).Seconds() * float64(i) / quarters
		fmt.Fprintf(&b, "%-*s", c.width/quarters, fmt.Sprintf("|%.2f s", at))
	}
	return strings.TrimRight(b.String(), " ")
}

func (c chart) legend(used map[cell]bool) string {
	var entries []string
	for cell := cellOtherOrder; cell <= cellRefused; cell++ {
		if symbol := symbols[cell]; used[cell] {
			glyph := c.style.paint(symbol.tone, string(c.style.pick(symbol.glyph, symbol.ascii)))
			entries = append(entries, glyph+" "+symbol.meaning)
		}
	}
	return strings.Join(entries, "   ")
}
