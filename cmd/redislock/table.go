package main

import (
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/mattn/go-runewidth"

	"github.com/redislock/redislock"
)

// Widths are measured in terminal cells.
const (
	// maxMetadataWidth is where a table shortens metadata.
	maxMetadataWidth = 48
	// maxColumnWidth is the widest cell to which other rows are padded. A longer
	// name overflows its column, because users need it whole.
	maxColumnWidth = 80
)

// tableLines formats locks as a table.
func tableLines(infos []redislock.Info, now time.Time) []string {
	rows := [][]string{{"NAME", "HELD BY", "FOR", "LEASE", "WAITING"}}
	for _, info := range infos {
		info.Metadata = truncate(sanitize(info.Metadata), maxMetadataWidth)
		rows = append(rows, []string{sanitize(info.Name), formatHolder(info), formatAge(info, now), formatLease(info), strconv.Itoa(info.Waiters)})
	}
	widths := make([]int, len(rows[0])-1) // the last column needs no padding
	for _, row := range rows {
		for i := range widths {
			if width := runewidth.StringWidth(row[i]); width <= maxColumnWidth {
				widths[i] = max(widths[i], width)
			}
		}
	}
	var lines []string
	for _, row := range rows {
		for i, width := range widths {
			row[i] = runewidth.FillRight(row[i], width)
		}
		lines = append(lines, strings.Join(row, "  "))
	}
	return lines
}

func truncate(text string, width int) string { return runewidth.Truncate(text, width, "…") }

// colorize highlights the header and the revoked locks of a table.
func colorize(lines []string) []string {
	if os.Getenv("NO_COLOR") != "" || os.Getenv("TERM") == "dumb" {
		return lines
	}
	const bold, yellow, plain = "\x1b[1m", "\x1b[33m", "\x1b[0m"
	colored := make([]string, len(lines))
	for i, line := range lines {
		switch {
		case i == 0:
			line = bold + line + plain
		case strings.Contains(line, revokedMark):
			line = yellow + line + plain
		}
		colored[i] = line
	}
	return colored
}
