package main

import (
	"fmt"
	"os"
	"reflect"
	"strings"
	"time"

	"golang.org/x/term"

	"github.com/redislock/redislock"
)

// watchPause returns how long to wait after a listing that took elapsed. Redis
// cannot have worked for longer than that, so watch uses about 3% of its time
// at most.
func watchPause(elapsed time.Duration) time.Duration { return max(time.Second, 30*elapsed) }

// watch lists locks until the process is interrupted. On a terminal it redraws
// the table in place; elsewhere it prints a new one after each change.
func watch(o *options, args arguments) error {
	locker, err := o.servers.locker()
	if err != nil {
		return err
	}
	pattern := strings.Join(args.all(), "")
	var (
		table liveTable
		log   changeLog
		pause time.Duration
	)
	for first := true; ; first = false {
		start := time.Now()
		infos, err := o.collect(locker, pattern)
		switch {
		case err == nil:
			pause = watchPause(time.Since(start))
		case first:
			return err // only later failures are retried
		}
		if first {
			o.servers.warnOfPartialList()
		}
		if lines := o.listing(infos, pattern); isTerminal(os.Stdout) {
			table.draw(lines, err, pause)
		} else {
			log.print(infos, lines, err)
		}
		time.Sleep(pause)
	}
}

// A liveTable redraws a table in place.
type liveTable struct {
	drawn int // lines to erase
}

func (t *liveTable) draw(lines []string, err error, pause time.Duration) {
	width, height, sizeErr := term.GetSize(int(os.Stdout.Fd()))
	if sizeErr != nil || width <= 0 || height <= 0 {
		width, height = 80, 24
	}
	if err != nil {
		lines = strings.Split(maskQuoted(err.Error()), "\n")
	}
	if room := height - 2; len(lines) > room && room > 0 {
		lines = append(lines[:room-1], fmt.Sprintf("... and %d more", len(lines)-room+1))
	}
	if pause >= 5*time.Second {
		lines = append(lines, "refreshing every "+formatDuration(pause.Round(time.Second))+" to limit the load on Redis")
	}
	for i, line := range lines {
		lines[i] = truncate(line, width)
	}
	var back string
	if t.drawn > 0 {
		back = fmt.Sprintf("\x1b[%dF\x1b[J", t.drawn)
	}
	fmt.Print(back + strings.Join(colorize(lines), "\n") + "\n")
	t.drawn = len(lines)
}

// A changeLog prints a table whenever the locks have changed.
type changeLog struct {
	last    []redislock.Info
	printed bool
}

func (c *changeLog) print(infos []redislock.Info, lines []string, err error) {
	if err != nil {
		warnf("%v", err)
		return
	}
	now := make([]redislock.Info, len(infos))
	for i, info := range infos {
		info.TTL = 0 // differs in every listing
		if info.Shared {
			info.Metadata = "" // is that of the holder who renewed last
		}
		now[i] = info
	}
	if c.printed && reflect.DeepEqual(now, c.last) {
		return
	}
	fmt.Printf("%s\n%s\n\n", time.Now().Format(time.DateTime), strings.Join(lines, "\n"))
	c.last, c.printed = now, true
}
